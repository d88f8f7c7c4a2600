"""What two catalogs do not have in common. Pure.

After disks went back in time, two sides can both have writes that the other one lacks.
"""

from collections.abc import Iterator
from typing import NamedTuple

from registry.addresses import host_port
from registry.catalog.commands import Key
from registry.catalog.policy import Policy
from registry.catalog.views import Catalog
from registry.model import BreakerState, ServiceName

COMPARED = "instances, policies, drains, maintenance and forced breakers"
_FORCED = (BreakerState.FORCED_OPEN, BreakerState.DISABLED)


class Difference(NamedTuple):
    """Something that one of two catalogs lacks, or that differs between them."""

    what: str
    service: ServiceName
    # Empty for a policy.
    address: str
    # What each catalog has there; None: nothing.
    first: object
    second: object


def differences(first: Catalog, second: Catalog) -> Iterator[Difference]:
    """Compare what people and services have set; heartbeats and statuses change."""
    for what, of in _BY_INSTANCE.items():
        ours, theirs = of(first), of(second)
        for key in sorted(ours.keys() | theirs.keys()):
            if ours.get(key) != theirs.get(key):
                name, host, port = key
                at = host_port(host, port)
                yield Difference(what, name, at, ours.get(key), theirs.get(key))
    ours_by_name, theirs_by_name = _policies(first), _policies(second)
    for name in sorted(ours_by_name.keys() | theirs_by_name.keys()):
        one, other = ours_by_name.get(name), theirs_by_name.get(name)
        if one != other:
            yield Difference("policy", name, "", one, other)


def _instances(catalog: Catalog) -> dict[Key, object]:
    counts = {key: len(catalog.slots_at(key)) for key in catalog.keys()}  # noqa: SIM118
    return {key: "yes" if count == 1 else count for key, count in counts.items()}


def _drains(catalog: Catalog) -> dict[Key, object]:
    return {key: drain.reason or "drained" for key, drain in catalog.drains()}


def _maintenance(catalog: Catalog) -> dict[Key, object]:
    found: dict[Key, object] = {}
    for slot in filter(None, map(catalog.slot, catalog.instance_keys())):
        for maintenance in filter(None, map(catalog.maintenance, slot.ids)):
            found[slot.key] = maintenance.reason or "in maintenance"
    return found


def _forced(catalog: Catalog) -> dict[Key, object]:
    found: dict[Key, object] = {}
    for key in catalog.breakers():
        instance = catalog.shown(key)
        breaker = None if instance is None else instance.breaker
        if breaker is not None and breaker.state in _FORCED:
            found[key] = breaker.state.value
    return found


def _policies(catalog: Catalog) -> dict[ServiceName, Policy]:
    records = {name: catalog.policy(name) for name in catalog.policies()}
    return {name: record.policy for name, record in records.items() if record}


_BY_INSTANCE = {
    "instance": _instances,
    "drain": _drains,
    "maintenance": _maintenance,
    "forced breaker": _forced,
}
