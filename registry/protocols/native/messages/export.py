"""The options and the response of `GET /export`."""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import msgspec
from msgspec import UNSET, UnsetType

from registry.discovery.copies.export import Cursor
from registry.errors import InvalidField
from registry.model import Instance, Registration, Status
from registry.protocols.native.messages.parameters import Option
from registry.protocols.native.messages.syncs import PATTERN
from registry.protocols.registrations import shared_annotations
from registry.protocols.schemes import implied_metadata
from registry.protocols.writes import by_our_rule
from registry.selection.routes import UNROUTED, Split, ordinary_split
from registry.state.catalog import limits
from registry.state.catalog.commands import Key
from registry.state.catalog.instances.name_claims import SPELLING, WHOLE, WITH_PORT
from registry.state.catalog.policies.policy import DEFAULT
from registry.state.catalog.views import Catalog, is_listed
from registry.support.names.labels import labels_of
from registry.support.names.leader_tag import is_leader_tag
from registry.support.names.remote_names import plain_name
from registry.wire.fields import FLAG, Kind, invalid, list_schema, text
from registry.wire.syncs import ExportedAddress, ExportedInstance

# How long a long-polling export request waits for a change before it gets a response
# anyway. The wait is short, so that the link (the client in the other datacenter) soon
# notices if its connection is dead.
WAIT_S = 5.0
_CURSOR = text(2_048)
_CUT_OFF = "cut off by its circuit breaker"
# An instance can be blocked from its service's name or from one of its tags, if another
# service had that name first (see `name_claims`). These values of `Bar.tag` mean that
# it is blocked from the service's name.
_OF_NAME = frozenset((SPELLING, WHOLE, WITH_PORT))


def _patterns(given: list[str], field: str, _: object) -> tuple[str, ...]:
    if len(given) > limits.MAX_LINK_PATTERNS:
        raise invalid(field, f"may be given at most {limits.MAX_LINK_PATTERNS} times")
    return tuple(PATTERN.check(one, field, None) for one in dict.fromkeys(given))


def _cursor(value: object, field: str, _: object) -> Cursor:
    try:
        packed = urlsafe_b64decode(_CURSOR.check(value, field, None))
        return msgspec.json.decode(packed, type=Cursor)
    except ValueError, msgspec.DecodeError, RecursionError:
        raise invalid(field, "must be the `cursor` of an answer") from None


SERVICES = Option(
    "service",
    Kind(_patterns, list_schema(PATTERN.schema, limits.MAX_LINK_PATTERNS)),
    "A name, or a prefix with `*`. Default: all that the token may discover",
)
CURSOR = Option(
    "cursor",
    Kind(_cursor, _CURSOR.schema),
    "From the last answer. Without it, the whole list begins",
)
WAITS = Option("wait", FLAG, f"If nothing has changed, wait up to {WAIT_S:g} s for it")
OPTIONS: tuple[Option[Any], ...] = (SERVICES, CURSOR, WAITS)


def cursor_text(cursor: Cursor) -> str:
    """Encode a cursor for a response."""
    return urlsafe_b64encode(msgspec.json.encode(cursor)).decode()


class AddressRenderer:
    """Serializes the instances at an address for `GET /export`.

    It caches the traffic split of the last service, because addresses arrive grouped by
    service.
    """

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._policy, self._split = DEFAULT, UNROUTED

    def render(self, key: Key) -> bytes:
        """Render the instances at an address, without those of other datacenters."""
        catalog, name = self._catalog, key[0]
        if (policy := catalog.policies.in_force(name)) is not self._policy:
            self._policy, self._split = policy, ordinary_split(policy.routes)
        # If all instances of a service are ejected, they are normally listed anyway
        # (panic mode). While the service has failed over, we do not list them in this
        # datacenter. But the export ignores our own failover, and still treats them as
        # listed. Otherwise two datacenters could keep triggering each other's failover.
        is_panic = catalog.is_all_ejected(name)
        instances = catalog.instances_at(key)
        found = (_instance(one, self._split, is_panic=is_panic) for one in instances)
        return msgspec.json.encode(ExportedAddress(*key, [*filter(None, found)]))


def _instance(
    instance: Instance, split: Split, *, is_panic: bool
) -> ExportedInstance | None:
    """Convert an instance for the export. Return None if it is not exported.

    An instance or a tag is left out if it is blocked, meaning that another service had
    the name first. If we exported such an instance or tag, nothing would block it in
    the other datacenter.
    """
    r = instance.registration
    barred = {bar.tag for bar in r.bars if bar.name == r.name}
    if r.datacenter or barred & _OF_NAME:
        return None
    trouble = ""
    if not is_listed(instance, is_panic=is_panic):
        trouble = _CUT_OFF if instance.status is Status.HEALTHY else instance.cause
    tags = [tag for tag in r.tags if tag.lower() not in barred]
    return ExportedInstance(
        service_id=r.service_id,
        registration=_registration(r, tags),
        status=instance.status,
        trouble=trouble,
        annotations=shared_annotations.exported(instance),
        elected=instance.is_elected if any(map(is_leader_tag, tags)) else UNSET,
        held_back=split.retires(r.version) or UNSET,
    )


def _registration(r: Registration, tags: Sequence[str]) -> dict[str, object]:
    name = plain_name(r.name)
    body = {"name": name, "host": r.host, "port": r.port, "weight": r.weight}
    metadata = r.metadata
    if implied := implied_metadata(r):
        # The instance's checks can reveal its scheme or protocol. A copy has no checks,
        # so we add these facts to the metadata. But skip that if the metadata would
        # then exceed its limits, because the other datacenter would refuse the copy.
        with suppress(InvalidField):
            metadata = by_our_rule("metadata", {**implied, **metadata}, "metadata")
    more = {"tags": tags, "metadata": metadata, **labels_of(r)}
    return body | {name: value for name, value in more.items() if value}


def leader_fields(copy: Registration) -> dict[str, object] | UnsetType:
    """Return what a link needs to write a copy again without the tag ``leader``.

    These are the copy's registration, status and annotations. Return UNSET if the copy
    does not have that tag, or is not from another datacenter.
    """
    if not copy.datacenter or not any(map(is_leader_tag, copy.tags)):
        return UNSET
    return {
        "registration": _registration(copy, copy.tags),
        "status": copy.initial_status,
        "annotations": dict(copy.annotations),
    }
