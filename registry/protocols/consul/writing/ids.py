"""Finds the registration that a Consul client means by an id. No I/O.

In Consul, an id is unique only on one agent, so a fleet may use the same id on every
machine. Our ids are unique in the whole cluster. Each Consul id therefore maps to two
ids of ours:

    plain     the same text, if it is a valid id of ours; the first client gets it
    private   derived from the id and the client; used if the plain id is taken

A lookup tries the client's own registration first. A client that has no registration
under the id may be an operator, or may be the registration's owner, connecting through
another proxy. Such a client gets another client's registration, if there is only one
candidate. There are two exceptions:

- A client whose registration was replaced never gets the replacement. Otherwise it
  would deregister its successor when it stops.
- A client that has its own agent or names a node (``is_alone``) never gets or replaces
  another client's registration.

Only registrations that the client's token covers are considered (see ``Scope``).
"""

import hashlib
import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import chain, islice

from msgspec import Struct

from registry.model import Registration, ServiceId
from registry.protocols.consul import annotations, nodes
from registry.protocols.consul.writing.checks import ID_PREFIX
from registry.protocols.consul.writing.services import SentService
from registry.protocols.scope import Scope, wanted_id
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.instances.named_checks import place_of
from registry.state.catalog.limits import MAX_REGISTRATIONS_PER_INSTANCE
from registry.state.catalog.views import Catalog
from registry.support.names.addresses import canonical_host
from registry.wire.fields import SERVICE_ID

# These values go into the derived ids. They must never change, or clients would no
# longer find their existing registrations.
_READABLE_CHARS = 100
_DIGEST_BYTES = 8
_NOT_ALLOWED = re.compile(r"^[^A-Za-z0-9_]|[^A-Za-z0-9._:-]")


class Client(Struct, frozen=True, gc=False):
    """Identifies a client. In Consul, the client's local agent would identify it.

    A client is identified by its address, or by the node name in its request.
    """

    origin: str = ""
    node: str = ""
    # True if the setting `consul.agent_per_machine` is on, and the client uses the
    # `agent/` paths.
    has_own_agent: bool = False

    @property
    def is_alone(self) -> bool:
        """True if the client never acts on another client's registration."""
        return self.has_own_agent or bool(self.node)

    @property
    def scope(self) -> str:
        """The text from which the client's private ids are derived."""
        return f"node {self.node.lower()}" if self.node else self.origin

    @property
    def machine(self) -> str:
        """The name of the client's machine."""
        return self.node or annotations.machine_at(self.origin)

    def owns(self, registration: Registration) -> bool:
        """True if a registration belongs to this client's address or node."""
        if self.node:
            return annotations.node_name(registration).lower() == self.node.lower()
        return annotations.text(registration, annotations.ORIGIN) == self.origin

    def registrations(self, catalog: Catalog) -> Iterator[Registration]:
        """Yield all the client's registrations. Do not await while iterating."""
        if self.node:
            return nodes.services_on(catalog, self.node)
        return nodes.annotated(catalog, annotations.ORIGIN, self.origin)


class IdLookup(Struct, frozen=True, gc=False):
    """The result of a lookup."""

    registration: Registration | None = None
    # False if this replica may be behind, and so may have missed a better match.
    is_certain: bool = False
    # True if nothing was found because several registrations could be meant.
    is_ambiguous: bool = False


class Chosen(Struct, frozen=True, gc=False):
    """The id under which to store a registration, and the id that was wanted.

    They differ if the wanted id is not available to this token (see `scope.py`).
    """

    service_id: ServiceId
    wanted: ServiceId


def plain_id(consul_id: str) -> ServiceId:
    """Return our id for the first client that registers this Consul id."""
    if SERVICE_ID.fullmatch(consul_id):
        return ServiceId(consul_id)
    return _derived(consul_id, "")


def private_id(consul_id: str, client: Client) -> ServiceId:
    """Return our id for a client that registers a Consul id which is already taken."""
    return _derived(consul_id, client.scope)


# Cached, because a registration needs its id both before and after the write.
@lru_cache(1_024)
def _derived(consul_id: str, scope: str) -> ServiceId:
    both = f"{consul_id}\n{scope}".encode("utf-8", "surrogatepass")
    digest = hashlib.sha256(both).digest()[:_DIGEST_BYTES].hex()
    readable = _NOT_ALLOWED.sub("_", consul_id[:_READABLE_CHARS])
    return ServiceId(f"{readable}~{digest}")


def id_to_register(scope: Scope, service: SentService, client: Client) -> Chosen:
    """Choose the id under which to register a service.

    The new registration replaces any existing registration with that id.
    """
    consul_id = service.consul_id
    known = next(iter(own_registrations(scope, consul_id, client)), None)
    if known is None and client.node:
        known = _at_its_address(scope, service, client)
    if known is not None:
        return Chosen(known.service_id, wanted_id(known))
    plain, private = plain_id(consul_id), private_id(consul_id, client)
    holder = scope.last_holder(plain)
    gone = None if holder is None else scope.catalog.tombstones.get(holder.service_id)
    # The plain id can be reused if the registration that last had it was deregistered,
    # or belonged to this client. Otherwise keep the tombstone: the other client may
    # come back, and must then learn that its registration has ended.
    if gone and (
        kind_of(gone.cause) is CauseKind.DEREGISTERED or client.owns(gone.registration)
    ):
        holder = None
    if holder is None or _is_earlier_run(holder, service, client):
        # If the client's token may not use the plain id, fall back to the private id.
        # Replicas of release 0.2.0 do not support the alternative, a substitute id (see
        # `scope.py`), but they do look up the private id.
        return Chosen(scope.id_for(plain, private), plain)
    return Chosen(scope.id_for(private), private)


def _at_its_address(
    scope: Scope, service: SentService, client: Client
) -> Registration | None:
    """Find a service's registration on the client's node, searching by address.

    A lookup by id can miss the registration, because it may be stored under another
    client's private id.
    """
    catalog, request = scope.catalog, service.request
    for key in catalog.instances.keys_of(request.name, request.host, request.port):
        is_taken = scope.last_holder(plain_id(service.consul_id)) is not None
        # If the id is new, limit the search, because one address may have thousands of
        # registrations, such as monitoring targets.
        limit = None if is_taken else MAX_REGISTRATIONS_PER_INSTANCE
        for found in islice(nodes.registrations_at(catalog, key), limit):
            if annotations.consul_id(found) == service.consul_id and client.owns(found):
                return found
    return None


def _is_earlier_run(holder: Registration, service: SentService, client: Client) -> bool:
    """True if another client's registration is an earlier run of the same service.

    The new registration then replaces it, instead of getting a private id.
    """
    request = service.request
    if holder.name != request.name or client.is_alone:
        return False
    if annotations.is_of_catalog(holder):
        return False
    is_same_host = canonical_host(holder.host) == canonical_host(request.host)
    is_of_our_api = not annotations.text(holder, annotations.ORIGIN)
    # Also replace a registration that has no checks. Otherwise nothing would ever
    # remove it after the service has moved to another host.
    return is_same_host or is_of_our_api or not holder.checks


def own_registrations(
    scope: Scope, consul_id: str, client: Client
) -> list[Registration]:
    """Return a client's registrations of a Consul id, newest first.

    Usually there is at most one. There can be several if one of them got its
    ``service_id`` from a replica that was behind, or if the client registered them with
    earlier tokens, which covered fewer services than its current token does.
    """
    own = scope.registrations(private_id(consul_id, client))
    own += filter(client.owns, scope.registrations(plain_id(consul_id)))
    if len(own) > 1:
        own.sort(key=lambda found: found.generation, reverse=True)
    return own


def find_service(scope: Scope, consul_id: str, client: Client) -> IdLookup:
    """Find the registration for a service id that the client sent."""
    if own := own_registrations(scope, consul_id, client):
        return IdLookup(own[0], is_certain=True)
    plain = scope.exact(plain_id(consul_id))
    if client.node:
        is_derived = scope.catalog.instances.annotated.of(annotations.ID, consul_id)
        return _only(
            each
            for each in (client.registrations(scope.catalog) if is_derived else ())
            if annotations.consul_id(each) == consul_id and scope.covers(each.name)
        )
    if client.has_own_agent or has_ended(scope, consul_id, client):
        return IdLookup()
    if plain is not None and annotations.consul_id(plain) != consul_id:
        # The client sent our derived id, not the Consul id.
        return IdLookup(plain, is_certain=True)
    named = nodes.annotated(scope.catalog, annotations.ID, consul_id)
    derived = (each for each in named if each is not plain)
    return _choose_candidate(
        _namesakes(scope, consul_id, chain(filter(None, (plain,)), derived)),
        _namesakes(scope, consul_id, nodes.at_host(scope.catalog, client.origin)),
    )


def find_check(scope: Scope, check_id: str, client: Client) -> IdLookup:
    """Find the registration for a check id that the client sent."""
    owners = iter(scope.catalog.results.owners(check_id))
    only = scope.exact(next(owners, ""))
    # A fast path for nearly all reports, which avoids computing a private id.
    if only and only.name and client.owns(only) and next(owners, None) is None:
        return IdLookup(only, is_certain=True)
    for consul_id in _services_named_in(check_id):
        for own in own_registrations(scope, consul_id, client):
            if has_check(own, check_id):
                return IdLookup(own, is_certain=True)
    if (newest := own_with_check(scope, check_id, client)) is not None:
        return IdLookup(newest, is_certain=True)
    if client.is_alone:
        return IdLookup()
    here = nodes.at_host(scope.catalog, client.origin)
    found = _choose_candidate(
        filter(None, _owners(scope, check_id)),
        (r for r in here if scope.covers(r.name) and has_check(r, check_id)),
    )
    if found.registration is not None:
        consul_id = annotations.consul_id(found.registration)
        has_own = own_registrations(scope, consul_id, client)
        if has_own or has_ended(scope, consul_id, client):
            return IdLookup()
    return found


def own_with_check(scope: Scope, check_id: str, client: Client) -> Registration | None:
    """Return the client's newest registration that has this check, as Consul would.

    Either of two lists can be very long: the registrations that have this check id, and
    the registrations of this client. We iterate over both in parallel, and stop at the
    end of the shorter list.
    """
    registrations = client.registrations(scope.catalog)
    found: list[Registration] = []
    for owner in _owners(scope, check_id):
        if owner is not None and client.owns(owner):
            return owner
        if (own := next(registrations, None)) is None:
            break
        if scope.covers(own.name) and has_check(own, check_id):
            found.append(own)
    return max(found, key=lambda each: each.generation, default=None)


def _owners(scope: Scope, check_id: str) -> Iterator[Registration | None]:
    """Yield the registrations that have the check ``check_id``, newest first.

    Yield None in place of a machine record, or of a registration outside the scope.
    """
    for owner in map(scope.exact, scope.catalog.results.owners(check_id)):
        yield owner if owner is not None and not owner.is_machine else None


def has_check(owner: Registration, check_id: str) -> bool:
    """True if a registration, or the record of a machine, has a check with this id."""
    return place_of(owner, check_id) is not None


def find_displaced(scope: Scope, check_id: str, client: Client) -> IdLookup:
    """Find a TTL check's registration if another service has taken its address.

    ``is_certain`` is true in the result if the registration belongs to this client.
    """
    replaced = scope.catalog.tombstones.replaced_with(check_id)
    owners = [r for r in replaced if scope.covers(r.name)]
    if owned := [owner for owner in owners if client.owns(owner)]:
        return IdLookup(max(owned, key=lambda owner: owner.generation), is_certain=True)
    if client.is_alone:
        return IdLookup()
    here = (r for r in owners if canonical_host(r.host) == client.origin)
    return _choose_candidate(owners, here)


def own_displaced(scope: Scope, consul_id: str, client: Client) -> list[Registration]:
    """Return a client's registrations whose address another service has taken.

    A late TTL report could still revive these registrations.
    """
    return [
        gone.registration
        for wanted in (plain_id(consul_id), private_id(consul_id, client))
        for gone in scope.tombstones(wanted)
        if kind_of(gone.cause) is CauseKind.REPLACED
        and client.owns(gone.registration)
        and scope.catalog.holder(gone.registration.service_id)
    ]


def was_replaced(scope: Scope, consul_id: str, client: Client) -> bool:
    """True if another client took the id, and this client has not registered since."""
    holder = scope.last_holder(plain_id(consul_id))
    if holder is None:
        return False
    if (
        client.origin
        not in annotations.text(holder, annotations.FORMER_ORIGINS).split()
    ):
        return False
    return not own_registrations(scope, consul_id, client)


def _services_named_in(check_id: str) -> tuple[str, ...]:
    """Return the possible values of ID in ``service:ID`` and ``service:ID:n``."""
    if not check_id.startswith(ID_PREFIX):
        return ()
    rest = check_id.removeprefix(ID_PREFIX)
    consul_id, _, number = rest.rpartition(":")
    return (rest, consul_id) if consul_id and number.isdigit() else (rest,)


def has_ended(scope: Scope, consul_id: str, client: Client) -> bool:
    """True if a client must register again because its registration has ended."""
    if scope.tombstones(private_id(consul_id, client)):
        return True
    ended = scope.tombstones(plain_id(consul_id))
    return any(client.owns(gone.registration) for gone in ended)


def _namesakes(
    scope: Scope, consul_id: str, among: Iterable[Registration]
) -> Iterator[Registration]:
    """Yield the registrations in ``among`` that have this Consul id.

    Only the service that last held the plain id is considered.
    """
    first = scope.last_holder(plain_id(consul_id))
    if first is None:
        return
    for found in among:
        if found.name == first.name and annotations.consul_id(found) == consul_id:
            yield found


def _choose_candidate(
    candidates: Iterable[Registration], at_its_host: Iterable[Registration]
) -> IdLookup:
    """Choose the only candidate, or the only candidate at the client's host."""
    found = _only(candidates)
    if found.is_ambiguous and (near := _only(at_its_host)).registration:
        return near
    return found


def _only(candidates: Iterable[Registration]) -> IdLookup:
    some = list(islice(candidates, 2))
    return IdLookup(some[0]) if len(some) == 1 else IdLookup(is_ambiguous=bool(some))
