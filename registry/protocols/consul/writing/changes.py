"""Computes the new registration when a client re-registers or changes a check.

Each request carries the generation (version) of the registration that it is based on.
The request is refused if another write has changed the registration since then
(compare-and-set).
"""

from collections.abc import Iterable, Sequence

import msgspec
from msgspec.structs import replace

from registry.model import (
    COPY_MARK,
    CheckState,
    NamedCheck,
    Registration,
    RegistrationRequest,
    Status,
    description_of,
)
from registry.protocols.consul import annotations
from registry.protocols.consul.writing.checks import is_made_up
from registry.protocols.consul.writing.definitions import without_definition
from registry.protocols.consul.writing.ids import Chosen, Client
from registry.protocols.consul.writing.services import SentService
from registry.protocols.scope import annotations_for
from registry.state.catalog import limits
from registry.state.catalog.causes.cause_kinds import SAID, kind_of
from registry.state.catalog.records import Slot
from registry.state.catalog.rules import SchemaRules
from registry.support.names.addresses import canonical_host
from registry.support.names.leader_tag import is_leader_tag, without_leader_tag
from registry.wire.fields import invalid

# When a client takes over an id, the registration remembers the addresses of the
# clients that had the id before, up to this many. If a service moves from machine to
# machine, it may still be running on some of its old machines. This number is large
# enough to remember those.
MAX_FORMER_ORIGINS = 8
# For a node without an IP address, `registry import` makes up a client address that has
# this prefix (RFC 6666).
_MADE_UP = "100::"

_OF_NODE = (
    annotations.NODE,
    annotations.NODE_ADDRESS,
    annotations.NODE_META,
    annotations.FOLLOWS_NODE,
    annotations.SPELLING,
)
_OF_CLIENTS = (annotations.ORIGIN, annotations.FORMER_ORIGINS)


class Former(msgspec.Struct, frozen=True):
    """The existing registration that a request replaces, and its instance."""

    registration: Registration
    slot: Slot
    # True if the service's instances elect a leader. Reads then show the tag `leader`
    # according to that election, and hide it if the client merely registered it.
    has_election: bool = False


def registered(
    service: SentService,
    chosen: Chosen,
    client: Client,
    former: Former | None,
    *,
    keeps_checks: bool,
    rules: SchemaRules,
    last_holder: Registration | None = None,
) -> RegistrationRequest:
    """Return the request that registers a service. Raises InvalidField.

    ``former`` is the live registration of the same service that the request replaces,
    if there is one. ``last_holder`` is the most recent registration with this id, even
    if it has ended or belongs to another service.
    """
    request, service_id = service.request, chosen.service_id
    pairs = dict(request.annotations + annotations_for(chosen.wanted, service_id))
    if service_id != service.consul_id:
        pairs[annotations.ID] = service.consul_id
    if client.origin:
        pairs[annotations.ORIGIN] = client.origin
        if last_holder is not None and (others := _other_origins(last_holder, client)):
            pairs[annotations.FORMER_ORIGINS] = others
    is_machine = client.has_own_agent and not client.origin.startswith(_MADE_UP)
    if is_machine and canonical_host(request.host) != client.machine:
        pairs[annotations.NODE] = pairs[annotations.NODE_ADDRESS] = client.machine
    request = replace(
        request, service_id=service_id, annotations=tuple(pairs.items()), expected=0
    )
    if former is not None:
        before = former.registration
        kept = _kept_checks(before, request) if keeps_checks else []
        if client.node:
            checks = with_statuses(kept, request.checks)
        else:
            checks = merged(_not_renamed(kept, service), request.checks)
        request = replace(request, checks=checks)
        if client.node and former.has_election:
            request = replace(request, tags=_tags_written_back(request.tags, before))
        if client.node and not annotations.is_of_catalog(before):
            request = _written_back(request, before)
        request = replace(request, expected=before.generation)
    request = _as_stored(request, rules)
    return bounded(replace(request, initial_status=_first_status(request, former)))


def with_checks(
    former: Former, checks: Sequence[NamedCheck], *, rules: SchemaRules
) -> RegistrationRequest:
    """Return the request that changes nothing but the checks. Raises InvalidField."""
    request = replace(repeating(former.registration), checks=tuple(checks))
    request = _as_stored(request, rules)
    return bounded(replace(request, initial_status=_same_status(request, former)))


def moved(former: Former, host: str) -> RegistrationRequest:
    """Return the request that changes nothing but the host."""
    request = replace(repeating(former.registration), host=host)
    return replace(request, initial_status=_same_status(request, former))


def repeating(before: Registration) -> RegistrationRequest:
    """Return a request that would store an existing registration unchanged."""
    return RegistrationRequest(
        *description_of(before),
        service_id=before.service_id,
        ttl_seconds=before.ttl_seconds,
        expected=before.generation,
    )


def merged(
    former: Iterable[NamedCheck], new: Iterable[NamedCheck]
) -> tuple[NamedCheck, ...]:
    """Return all checks. A new check replaces a former check with the same id."""
    return tuple({check.id: check for check in (*former, *new)}.values())


def with_statuses(
    former: Iterable[NamedCheck], new: Iterable[NamedCheck]
) -> tuple[NamedCheck, ...]:
    """Merge the checks sent to ``catalog/register`` into the existing checks.

    The sent checks have only a status, and neither a TTL nor a probe. If an existing
    check has the same id as a sent check, these rules apply:

    - If the existing check has a TTL or a probe, it is not replaced.
    - If only the status differs, the check stays as it is. The calling code stores the
      new status afterwards.
    - If the sent check has no ``Definition``, it keeps the stored one. The reason is
      that most reads leave the definition out, and clients write back what they have
      read.
    """
    by_id = {check.id: check for check in former}
    for check in new:
        before = by_id.setdefault(check.id, check)
        if before.is_reported and not before.ttl_seconds:
            by_id[check.id] = replace(
                check,
                initial_state=before.initial_state,
                headers=check.headers or before.headers,
            )
    return tuple(by_id.values())


def is_same(request: RegistrationRequest, before: Registration) -> bool:
    """True if a request would leave the registration unchanged."""
    stored = replace(request, host=canonical_host(request.host), origin=before.origin)
    return bool(description_of(stored) == description_of(before))


def _as_stored(request: RegistrationRequest, rules: SchemaRules) -> RegistrationRequest:
    """Adjust a request so that it matches what the catalog will store.

    Schema 9 added several fields to a registration, such as ``is_separate`` and
    ``machine``. If the cluster still uses an older schema, those fields are cleared.
    Otherwise ``is_separate`` and ``machine`` are filled in, except for a service that
    was registered through the native API.
    """
    if not rules.separate_instances:
        pairs = [p for p in request.annotations if p[0] != annotations.FOLLOWS_NODE]
        request = replace(request, annotations=tuple(pairs))
        return replace(request, is_separate=False, shares_address=False, machine=())
    # A request without annotations changes a service that was registered through the
    # native API. Leave that service's fields as they are.
    if not request.annotations:
        return request
    machine = annotations.machine_of(request) or request.machine
    return replace(request, is_separate=True, machine=machine)


def _other_origins(holder: Registration, client: Client) -> str:
    origins = [o for key in _OF_CLIENTS for o in annotations.text(holder, key).split()]
    others = [origin for origin in origins if origin != client.origin]
    return " ".join(others[:MAX_FORMER_ORIGINS])


def _kept_checks(
    before: Registration, request: RegistrationRequest
) -> list[NamedCheck]:
    """Return the existing checks that survive a re-registration.

    If the service's address has changed, probed checks are dropped. If the service
    replaces a copy that `registry import` made, all the copy's checks are dropped,
    because no client would report their results.
    """
    if COPY_MARK in before.metadata and COPY_MARK not in request.metadata:
        return []
    has_moved = not _is_at(before, request)
    return [check for check in before.checks if check.is_reported or not has_moved]


def _not_renamed(kept: list[NamedCheck], service: SentService) -> list[NamedCheck]:
    """Return ``kept`` without the checks whose default id has changed.

    For example, ``service:ID`` becomes ``service:ID:1`` when a second check is added.
    No client would report results for the old id.
    """
    new_ids = {check.id for check in service.request.checks}
    if not new_ids:
        return kept
    return [
        check
        for check in kept
        if check.id in new_ids or not is_made_up(check.id, service.consul_id)
    ]


def _written_back(
    request: RegistrationRequest, before: Registration
) -> RegistrationRequest:
    """Copy some fields from the existing registration into a new request.

    This is used when ``catalog/register`` changes a service that was registered in
    another way. The service keeps its lease, the annotations about its node, and the
    addresses of the clients that registered it. It also keeps its probe, but only if
    its host and port stay the same.
    """
    pairs = [pair for pair in request.annotations if pair[0] not in _OF_NODE]
    pairs += [pair for pair in before.annotations if pair[0] in _OF_CLIENTS + _OF_NODE]
    is_same_host = canonical_host(before.host) == canonical_host(request.host)
    keeps_machine = is_same_host and not annotations.text(before, annotations.ORIGIN)
    request = replace(
        request,
        annotations=tuple(pairs),
        ttl_seconds=before.ttl_seconds,
        is_separate=before.is_separate,
        shares_address=before.shares_address or request.shares_address,
        machine=before.machine if keeps_machine else (),
    )
    if not _is_at(before, request):
        return request
    return replace(request, check=before.check, health_endpoint=before.health_endpoint)


def _tags_written_back(sent: tuple[str, ...], before: Registration) -> tuple[str, ...]:
    """Return the tags to store, undoing what reads did to the tag ``leader``.

    If a service elects a leader, reads add that tag to the winner and hide it on the
    other instances. A client may write back the tags that it has read. So the tag
    ``leader`` in ``sent`` is ignored, and the result has it only if ``before`` has.
    """
    others = without_leader_tag(sent)
    if others == without_leader_tag(before.tags):
        return before.tags
    return (*others, *filter(is_leader_tag, before.tags))[: limits.MAX_TAGS]


def _is_at(before: Registration, request: RegistrationRequest) -> bool:
    is_same_host = canonical_host(before.host) == canonical_host(request.host)
    return is_same_host and before.port == request.port


def _goes_by_results(request: RegistrationRequest) -> bool:
    """True if the instance's status follows from a stored result for each probe.

    That is how Consul works. It requires that the registration is an instance of its
    own, and that it has probes, all of which belong to named checks.
    """
    return request.is_separate and not request.has_single_check and request.is_probed


def _first_status(request: RegistrationRequest, former: Former | None) -> Status:
    """Return the initial status for a registration request.

    An instance that is already healthy stays healthy, whatever this returns.
    """
    if not request.is_probed:
        return Status.HEALTHY
    # If the registration being replaced shared its instance with other registrations,
    # it has no check results of its own that the new registration could take over.
    was_shared = former is not None and not former.registration.is_separate
    if _goes_by_results(request) and not was_shared:
        return Status.STARTING
    # The ``Status`` that a client sends for a check is only the check's initial state.
    # If the instance's probe has failed, that ``Status`` must not make the instance
    # healthy.
    if (
        former is not None
        and former.slot.status is not Status.HEALTHY
        and _is_at(former.registration, request)
    ):
        return Status.STARTING
    probed = (check for check in request.checks if not check.is_reported)
    waits = any(check.initial_state is CheckState.FAILING for check in probed)
    return Status.STARTING if waits else Status.HEALTHY


def _same_status(request: RegistrationRequest, former: Former) -> Status:
    """Return an ``initial_status`` with which a write leaves the status unchanged.

    Each request must have an ``initial_status``, even if it only changes the checks or
    the host of an existing instance.

    The status does change if the request removes the instance's last probe: the
    instance then becomes healthy. With no probe left, nothing could ever clear an
    earlier failure.
    """
    before, slot = former.registration, former.slot
    is_reported = kind_of(slot.cause) in SAID
    if _goes_by_results(request) and before.is_separate and not is_reported:
        return Status.STARTING
    lost_probes = before.is_probed and not request.is_probed
    if lost_probes and not is_reported:
        return Status.HEALTHY
    if slot.status is Status.HEALTHY and before.initial_status is Status.STARTING:
        # The instance was registered as STARTING, and has since become healthy. Send
        # STARTING again, so that the stored `initial_status` does not change. The
        # instance stays healthy despite that.
        return Status.STARTING
    return slot.status


def bounded(request: RegistrationRequest) -> RegistrationRequest:
    """Return the request if it is within the limits. Raises InvalidField."""
    owner = "node" if request.is_machine else "service"
    if len(request.checks) > limits.MAX_CHECKS:
        raise invalid("Checks", f"of one {owner} may be at most {limits.MAX_CHECKS}")
    if len(msgspec.msgpack.encode(request.checks)) > limits.MAX_CHECKS_BYTES:
        # Definitions are only for display, so drop them rather than refuse the service.
        if (bare := tuple(map(without_definition, request.checks))) != request.checks:
            return bounded(replace(request, checks=bare))
        rule = f"of one {owner} may have at most {limits.MAX_CHECKS_BYTES} bytes"
        raise invalid("Checks", rule)
    if len(msgspec.msgpack.encode(request.annotations)) > limits.MAX_ANNOTATIONS_BYTES:
        rule = f"and NodeMeta may have at most {limits.MAX_ANNOTATIONS_BYTES} bytes"
        rule += ", with Ports" if annotations.text(request, annotations.PORTS) else ""
        raise invalid("TaggedAddresses", rule)
    return request
