"""The rules of ``registry.catalog.failovers``, worked out from the stored instances."""

from fnmatch import fnmatchcase

from msgspec.structs import replace

from registry.catalog.commands import Key
from registry.catalog.state import State
from registry.catalog.syncs import TAKE_OVER_S
from registry.model import BreakerState, Instance, Status


def _instances(state: State, name: str) -> list[Instance]:
    service = state.services.get(name)
    found = []
    for key, speaker in service.shown.items() if service else ():
        crowd = service.crowds.get(key)
        found += [one for _, one in crowd.members.values()] if crowd else [speaker]
    return found


def _lists_any(state: State, name: str) -> bool:
    return any(
        one.status is Status.HEALTHY
        and not (one.breaker and one.breaker.state is BreakerState.FORCED_OPEN)
        for one in _instances(state, name)
    )


def stand_ins(state: State, name: str, datacenter: str) -> dict[Key, list[Instance]]:
    """Return what a service lists, by address, if it is failed over to a datacenter."""
    own = {(i.registration.host, i.registration.port) for i in _instances(state, name)}
    found: dict[Key, list[Instance]] = {}
    for copy in _instances(state, f"{name}@{datacenter}"):
        r = copy.registration
        if copy.status is Status.HEALTHY and (r.host, r.port) not in own:
            tags = tuple(tag for tag in r.tags if tag.lower() != "leader")
            renamed = replace(copy, registration=replace(r, name=name, tags=tags))
            found.setdefault((name, r.host, r.port), []).append(renamed)
    return found


def failovers(state: State) -> dict[str, str]:
    """Return the services that must be failed over, each with its datacenter."""
    links = sorted(
        (one.report.source_age_s >= TAKE_OVER_S, one.report.order, sync[1:])
        for sync, one in state.syncs.records.items()
        if sync.startswith("@")
    )
    if not links:
        return {}
    listing = {name.lower() for name in state.services if _lists_any(state, name)}
    found: dict[str, str] = {}
    for _, _, datacenter in links:
        patterns = state.syncs.records[f"@{datacenter}"].report.failover
        for source in state.services:
            name, _, there = source.partition("@")
            if (
                there == datacenter
                and name.lower() not in listing
                and any(fnmatchcase(name, pattern) for pattern in patterns)
                and stand_ins(state, name, datacenter)
            ):
                found.setdefault(name, datacenter)
    return found
