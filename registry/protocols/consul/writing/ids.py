"""Finds the registration that a Consul client means by an id. No I/O.

In Consul, an id is unique only on one agent, so a fleet may use the same id on every
machine. Our ids are unique in the whole cluster. So a Consul id is stored under one of
two ids of ours:

- The *plain id* is the same text, provided that this is a valid id of ours. The first
  client that registers the Consul id gets it.
- A *private id* is derived from the Consul id and the client's address or node. It is
  used if the plain id is taken.

When a client sends an id, we first look for its own registration with that id. If it
has none, the client may be an operator. Or it may be the real owner, which now connects
through another proxy and so has another address. We therefore use another client's
registration, provided that only one fits. There are two exceptions:

- If the client's own registration was replaced, we never use the registration that
  replaced it. Otherwise an old process that stops would deregister its successor.
- Some clients never use or replace another client's registration (``is_alone``). These
  are the clients that name a node, or that have their own agent (the setting
  ``consul.agent_per_machine``).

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
        """A text that tells this client apart from others: its node or its address.

        ``private_id`` hashes this text, so that different clients get different ids.
        """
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
    """The id that was chosen for a new registration.

    ``wanted`` is the plain or private id that we derived from the Consul id.
    ``service_id`` is the id under which the registration is really stored. The two
    differ if the wanted id is not available to this token, because a service of another
    token has it (see `scope.py`).
    """

    service_id: ServiceId
    wanted: ServiceId


def plain_id(consul_id: str) -> ServiceId:
    """Return the ``service_id`` that a Consul id gets if it is not taken yet.

    That is the Consul id itself. If it is not valid as a ``service_id``, a valid one is
    derived from it.
    """
    if SERVICE_ID.fullmatch(consul_id):
        return ServiceId(consul_id)
    return _derived(consul_id, "")


def private_id(consul_id: str, client: Client) -> ServiceId:
    """Return a ``service_id`` that is specific to both the Consul id and the client.

    It is used if another client already has the id from ``plain_id``.
    """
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
    # `gone` is the tombstone of the plain id, if its last registration has ended. The
    # id can be reused if that registration was deregistered, or belonged to this
    # client. Otherwise the tombstone must stay: the other client may come back, and
    # must then learn that its registration has ended.
    if gone and (
        kind_of(gone.cause) is CauseKind.DEREGISTERED or client.owns(gone.registration)
    ):
        holder = None
    if holder is None or _is_earlier_run(holder, service, client):
        # Take the plain id. If a service of another token has it, take the client's
        # private id. `id_for` would otherwise make up a substitute id (see `scope.py`).
        # Replicas of release 0.2.0 do not support substitute ids, but they do find a
        # registration under its private id.
        return Chosen(scope.id_for(plain, private), plain)
    return Chosen(scope.id_for(private), private)


def _at_its_address(
    scope: Scope, service: SentService, client: Client
) -> Registration | None:
    """Find an existing registration of the service by its host and port.

    The registration must be on the client's node, and have the same Consul id. A lookup
    by id can miss it: if another client registered it, it may be stored under an id
    that was derived from that other client (see ``private_id``).
    """
    catalog, request = scope.catalog, service.request
    for key in catalog.instances.keys_of(request.name, request.host, request.port):
        is_taken = scope.last_holder(plain_id(service.consul_id)) is not None
        # One address may have thousands of registrations, such as monitoring targets.
        # So if no registration is known to have had this id, limit the search.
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
    """Return the client's own registrations that have this Consul id, newest first.

    Usually there is at most one. There can be several, with different values of
    ``service_id``, in two cases:

    - A replica that was behind chose the ``service_id`` of one of them.
    - The client registered them with earlier tokens, which covered fewer services than
      its current token does.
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
    # Shortcut: exactly one registration has this check, and it is the client's own
    # service. That is true for nearly all results of TTL checks, and saves computing
    # `private_id`.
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
    """Return the client's own registration that has the check ``check_id``.

    If there are several, return the newest, as Consul would.

    We could search all registrations that have this check id, or all registrations of
    this client. One complete search is enough, but either list can be very long. So we
    step through both lists together, and stop when the shorter one ends.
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
    """Yield the service registrations that have the check ``check_id``, newest first.

    A machine record can also have the check, and so can a service that the client's
    token does not cover. For each of those, yield None.
    """
    for owner in map(scope.exact, scope.catalog.results.owners(check_id)):
        yield owner if owner is not None and not owner.is_machine else None


def has_check(owner: Registration, check_id: str) -> bool:
    """True if a registration, or the record of a machine, has a check with this id."""
    return place_of(owner, check_id) is not None


def find_displaced(scope: Scope, check_id: str, client: Client) -> IdLookup:
    """Find an ended registration with this TTL check that could be restored.

    This searches the registrations that ended because another service registered at
    their host and port. In the result, ``is_certain`` is true if the registration
    belongs to this client.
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
    """Return the client's registrations that another service has displaced.

    Such a registration has ended because the other service registered at the same host
    and port. But a late result for one of its TTL checks could still bring it back.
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
    """Return the Consul service ids that a default check id may refer to.

    Default check ids have the form ``service:ID`` or ``service:ID:n``. So
    ``service:web:1`` may belong to the service id ``web:1``, or to ``web``.
    """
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

    Different services may use the same Consul id. Only one service is considered: the
    one whose registration most recently had the id from ``plain_id``.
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
    """Choose one of several registrations, if the choice is unambiguous.

    If ``candidates`` has exactly one registration, choose it. If it has several, try
    ``at_its_host``, the candidates that run on the client's host. If there is exactly
    one of those, choose it.
    """
    found = _only(candidates)
    if found.is_ambiguous and (near := _only(at_its_host)).registration:
        return near
    return found


def _only(candidates: Iterable[Registration]) -> IdLookup:
    some = list(islice(candidates, 2))
    return IdLookup(some[0]) if len(some) == 1 else IdLookup(is_ambiguous=bool(some))
