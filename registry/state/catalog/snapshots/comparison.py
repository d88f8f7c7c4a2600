"""Finds the differences between two catalogs.

After disks were rolled back to an earlier state, each of two catalogs can have writes
that the other lacks.
"""

from collections.abc import Iterator
from typing import NamedTuple

from registry.model import FORCED, ServiceName
from registry.state.catalog.commands import Key
from registry.state.catalog.tokens.store import NO_HOLDER, Holder
from registry.state.catalog.views import Catalog
from registry.support.names.addresses import host_port

COMPARED = "instances, policies, drains, maintenance, forced breakers and expectations"


class Difference(NamedTuple):
    """Something that one of two catalogs lacks, or that differs between them."""

    what: str
    service: ServiceName
    # Empty for a policy, an expectation or a token.
    address: str
    # The value in each catalog, or None if that catalog lacks the item.
    first: object
    second: object


def differences(first: Catalog, second: Catalog) -> Iterator[Difference]:
    """Compare what people and services have set, but not heartbeats or statuses."""
    for what, of in _BY_INSTANCE.items():
        ours, theirs = of(first), of(second)
        for key in sorted(ours.keys() | theirs.keys()):
            if ours.get(key) != theirs.get(key):
                name, host, port = key
                at = host_port(host, port)
                yield Difference(what, name, at, ours.get(key), theirs.get(key))
    for what, by_name in _BY_SERVICE.items():
        ones, others = by_name(first), by_name(second)
        for name in sorted(ones.keys() | others.keys()):
            if ones.get(name) != others.get(name):
                yield Difference(what, name, "", ones.get(name), others.get(name))
    yield from _of_tokens(first.tokens.holders, second.tokens.holders)


def _of_tokens(
    first: dict[str, Holder], second: dict[str, Holder]
) -> Iterator[Difference]:
    """Compare whole token entries, but never output the digest of a secret.

    The token's name goes into ``Difference.service``.
    """
    for name in sorted(first.keys() | second.keys()):
        both = first.get(name, NO_HOLDER), second.get(name, NO_HOLDER)
        if both[0].tokens != both[1].tokens:
            shown = (f"version {h.position}" if h.tokens else None for h in both)
            yield Difference("token", ServiceName(name), "", *shown)


def _instances(catalog: Catalog) -> dict[Key, object]:
    instances = catalog.instances
    counts = {key: len(instances.slots_at(key)) for key in instances.own_keys()}
    return {key: "yes" if count == 1 else count for key, count in counts.items()}


def _drains(catalog: Catalog) -> dict[Key, object]:
    return {key: drain.reason or "drained" for key, drain in catalog.drains.all()}


def _maintenance(catalog: Catalog) -> dict[Key, object]:
    found: dict[Key, object] = {}
    keys = catalog.instance_keys()
    for slot in filter(None, map(catalog.instances.slot, keys)):
        for maintenance in filter(None, map(catalog.maintenance, slot.ids)):
            found[slot.key] = maintenance.reason or "in maintenance"
    return found


def _forced(catalog: Catalog) -> dict[Key, object]:
    found: dict[Key, object] = {}
    for key in catalog.breakers:
        instance = catalog.shown(key)
        breaker = None if instance is None else instance.breaker
        if breaker is not None and breaker.state in FORCED:
            found[key] = breaker.state.value
    return found


def _policies(catalog: Catalog) -> dict[ServiceName, object]:
    records = {name: catalog.policies.get(name) for name in catalog.policies.names()}
    return {name: record.policy for name, record in records.items() if record}


def _expectations(catalog: Catalog) -> dict[ServiceName, object]:
    """Return the expected numbers of instances that operators have set.

    Numbers from metadata are left out: they come back when their instances register.
    """
    declared = catalog.expectations.by_operator
    return {name: one.instances for name, one in declared.items()}


_BY_SERVICE = {"policy": _policies, "expectation": _expectations}
_BY_INSTANCE = {
    "instance": _instances,
    "drain": _drains,
    "maintenance": _maintenance,
    "forced breaker": _forced,
}
