"""The rules of ``state.catalog.failovers``, worked out from the stored instances."""

import json
from fnmatch import fnmatchcase

from msgspec.structs import replace

from registry.model import Bar, BreakerState, Instance, Registration, Status
from registry.state.catalog.commands import EndCopies, EndSync, Key, Register
from registry.state.catalog.outages.caller_handlers import outage_of
from registry.state.catalog.state import State
from registry.state.catalog.syncs.syncs import GONE_S, TAKE_OVER_S
from registry.state.catalog.views import Catalog


def _instances(state: State, name: str) -> list[Instance]:
    service = state.services.get(name)
    found = []
    for key, representative in service.shown.items() if service else ():
        crowd = service.crowds.get(key)
        found += (
            [one for _, one in crowd.members.values()] if crowd else [representative]
        )
    return found


def _lists_any(state: State, name: str) -> bool:
    return any(
        one.status is Status.HEALTHY
        and not (one.breaker and one.breaker.state is BreakerState.FORCED_OPEN)
        for one in _instances(state, name)
    )


def _stays_at_home(state: State, name: str) -> bool:
    if state.rules.schema < 13:
        return _lists_any(state, name)
    healthy = [i for i in _instances(state, name) if i.status is Status.HEALTHY]
    return not all(one.is_ejected for one in healthy)


def _is_barred(state: State, name: str) -> bool:
    return all(
        any((bar.name, bar.tag) == (name, "") for bar in one.registration.bars)
        for one in _instances(state, name)
    )


def _bars(state: State, name: str, copy: Registration) -> tuple[Bar, ...]:
    if not state.syncs.records[copy.copy.sync].report.client:
        return ()
    counts, since = state.claims.counts, state.claims.since
    # Each claim that the copy would want, with the name that its rivals have.
    wanted = {(name, ""): name}
    if name.partition(":")[2].isdigit():
        wanted[name, "PORT"] = name.partition(":")[0]
    said = json.loads(dict(copy.annotations).get("eureka", "{}"))
    for field in ("app", "vip_address", "secure_vip_address"):
        for word in said.get(field, "").lower().split(","):
            wanted[word.strip(), ""] = word.strip()
    bars = []
    for (word, tag), meant in wanted.items():
        have = [n for n in counts if n.lower() == meant.lower() and "" in counts[n]]
        if have and name not in have and tag not in counts.get(word, ()):
            senior = min(have, key=lambda n: (since.get((n, ""), 0), n))
            bars.append(Bar(word, tag, senior))
    return tuple(bars)


def stand_ins(state: State, name: str, datacenter: str) -> dict[Key, list[Instance]]:
    """Return what a service lists, by address, if it is failed over to a datacenter."""
    own = {(i.registration.host, i.registration.port) for i in _instances(state, name)}
    # The naive catalog checks these records.
    own |= {key[1:] for key in state.vacated_addresses.entries if key[0] == name}
    found: dict[Key, list[Instance]] = {}
    for copy in _instances(state, f"{name}@{datacenter}"):
        r = copy.registration
        if copy.status is Status.HEALTHY and (r.host, r.port) not in own:
            tags = tuple(tag for tag in r.tags if tag.lower() != "leader")
            shown = replace(r, name=name, tags=tags, bars=_bars(state, name, r))
            renamed = replace(copy, registration=shown)
            found.setdefault((name, r.host, r.port), []).append(renamed)
    return found


def failovers(state: State) -> dict[str, str]:
    """Return the services that must be failed over, each with its datacenter."""
    records = {n[1:]: one for n, one in state.syncs.records.items() if n[0] == "@"}
    if not records:
        return {}
    reports_ms = [one.at_ms for one in records.values() if one.term]
    links = sorted(
        (
            one.report.source_age_s >= TAKE_OVER_S or not one.term,
            any(at_ms > one.at_ms + GONE_S * 1000 for at_ms in reports_ms),
            one.report.order,
            datacenter,
        )
        for datacenter, one in records.items()
    )
    listing = {name for name in state.services if _lists_any(state, name)}
    spelled = {name for name in listing if not _is_barred(state, name)}
    found: dict[str, str] = {}
    for *_, datacenter in links:
        patterns = records[datacenter].report.failover
        for source in state.services:
            name, _, there = source.partition("@")
            if (
                there == datacenter
                and not _stays_at_home(state, name)
                and name.lower() not in map(str.lower, spelled - {name})
                and any(fnmatchcase(name, pattern) for pattern in patterns)
                and stand_ins(state, name, datacenter)
            ):
                found.setdefault(name, datacenter)
    return found


class Misses:
    """Checks what one command does to the misses of services that fail over."""

    def __init__(self, state: State) -> None:
        self._failovers = {n: f.datacenter for n, f in state.failovers.entries.items()}
        self._looks = dict(state.setbacks.looks.entries)

    def wrong(self, state: State, command: object) -> list[str]:
        """Return the services whose look-ups or outage break the rules now."""
        names = {*self._failovers, *state.failovers.entries}
        return [name for name in names if not self._is_right(state, command, name)]

    def _is_right(self, state: State, command: object, name: str) -> bool:
        failover, outage = state.failovers.get(name), outage_of(state, name)
        before, looks = self._looks.get(name), state.setbacks.looks.get(name)
        if state.rules.schema < 13:
            return looks in (None, before)
        if failover is None:
            is_wanted = name in state.callers.of_service or state.expectation(name)
            return outage is not None or name in state.services or not is_wanted
        is_open = outage is not None and outage.state != "dismissed"
        if failover.datacenter != self._failovers.get(name):
            return looks is None and not (is_open and not outage.address)
        last, count = (before.position >> 8, before.count) if before else (0, 0)
        asked = getattr(command, "looks", ())
        is_missed = any(one == name and index >= last for one, index in asked)
        if asked and len(state.setbacks.looks) >= state.limits.setbacks:
            return True  # A full map drops records.
        if is_missed and is_open:
            return looks is not None and looks.count == count + 1
        return looks in (None, before)


def misread(catalog: Catalog, state: State) -> list[object]:
    """Return the keys at which a look-up differs from the stand-ins."""
    wrong: list[object] = []
    expected = failovers(state)
    for source in catalog.instances.remote_names.all():
        name = source.partition("@")[0]
        right = stand_ins(state, name, expected[name]) if name in expected else {}
        for copy in _instances(state, source):
            r = copy.registration
            if (key := (name, r.host, r.port)) in state.slots:
                continue
            found = right.get(key, [])
            newest = max(found, key=lambda i: i.registration.generation, default=None)
            own = [i for i in found if i.registration.service_id == r.service_id]
            if (
                catalog.instances_at(key) != found
                or catalog.count_at(key) != len(found)
                or catalog.shown(key) != newest
                or catalog.instance_at((*key, r.service_id)) != next(iter(own), None)
            ):
                wrong.append(key)
        view = catalog.service(name)
        if view and catalog.counts(name) != (len(view.instances), len(view.healthy)):
            wrong.append(name)
    return wrong


def remote_copies(state: State) -> dict[str, object]:
    """Return all that is stored of each copy of another datacenter."""
    return {
        one.registration.service_id: (one, state.leases[one.registration.service_id])
        for name in state.services
        if "@" in name
        for one in _instances(state, name)
    }


def changed_by_others(
    before: dict[str, object], after: dict[str, object], command: object
) -> list[str]:
    """Return the remote copies that a command has changed without being their link."""
    link = None
    if isinstance(command, Register) and command.copy is not None:
        link = command.copy.sync
    elif isinstance(command, EndCopies | EndSync):
        link = command.name
    changed = [one for one in before | after if before.get(one) != after.get(one)]
    return [one for one in changed if one[one.index("@") :] != link]
