"""The marks in the charts of a service: new versions, new policies, and outages."""

from collections.abc import Callable, Iterator

from msgspec import Struct
from msgspec.structs import replace

from registry.diagnosis.service_states.verdict import Problem, problem_of, verdict_of
from registry.discovery.reach import policy_matters
from registry.model import ServiceName
from registry.routing.canaries.versions import Versions
from registry.routing.traffic.splits import split_of
from registry.state.catalog.commands import Key
from registry.state.catalog.event_log import CatalogEvent
from registry.state.catalog.machine import Listener
from registry.state.catalog.policies.policy_history import PolicyChange, ReleasePhase
from registry.state.catalog.records import POSITION_BITS
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import plain_name
from registry.wire.states import HealthState, ProblemCode
from registry.wire.times import time_of
from registry.wire.traffic import ChartMark

# At most MAX_OUTAGES outages are kept for each service, and outages are kept for at
# most MAX_SERVICES services.
MAX_OUTAGES, MAX_SERVICES = 30, 20_000

_OUTAGE_TEXTS = {
    ProblemCode.LOST: "down: its last instance was lost",
    ProblemCode.UNHEALTHY: "down: no instance was healthy",
    ProblemCode.MISSED: "down: callers got no instance",
    ProblemCode.CRASHING: "down: it kept crashing",
    ProblemCode.UNROUTED: "down: its policy led to no instance",
    ProblemCode.CALLS_FAIL: "down: nearly all calls failed",
}
# The problem codes of the outages that the catalog stores. These outages end when an
# instance is listed.
_STORED = (ProblemCode.LOST, ProblemCode.UNHEALTHY, ProblemCode.MISSED)


def version_mark(version: str, at_ms: int) -> ChartMark:
    """Return the chart mark for the time when a version's first instance appeared."""
    return ChartMark(time_of(at_ms), "version", f"new version {version}")


def policy_marks(
    catalog: Catalog, name: str, since_ms: int, author: Callable[[str], str]
) -> Iterator[ChartMark]:
    """Yield marks for the manual policy changes that the history still holds."""
    before = None
    for change in catalog.policies.history.entries.get(ServiceName(name), ()):
        if change.at_ms >= since_ms and not change.is_automatic:
            by = f" by {author(change.by)}" if change.by else ""
            yield ChartMark(
                time_of(change.at_ms), "policy", _change_text(change, before) + by
            )
        before = change


def _change_text(change: PolicyChange, before: PolicyChange | None) -> str:
    policy, release = change.policy, change.release
    if release is None or (before is not None and before.release == release):
        return "policy reset" if policy is None else "policy changed"
    if release.phase is ReleasePhase.PROMOTED:
        return f"{release.version} promoted"
    if release.phase is ReleasePhase.ROLLED_BACK:
        return f"{release.version} rolled back"
    split = policy and split_of(policy)
    pct = split.pcts.get(release.version, 0.0) if split else 0.0
    return f"canary {release.version} set to {pct:g} %"


class _Outage(Struct, gc=False):
    since_ms: int
    code: ProblemCode
    # When the outage ended; 0 while it lasts.
    until_ms: int = 0


class PastOutages(Listener):
    """Remembers past outages, because the catalog stores only the current ones.

    If the catalog stores an outage, we record the outage when its log entry is applied.
    So even a short outage is kept. Outages that the catalog does not store are visible
    only when a service's state is evaluated. The method ``judge`` finds those.
    """

    def __init__(self, catalog: Catalog, versions: Versions) -> None:
        self._catalog = catalog
        self._versions = versions
        # Each service's outages, oldest first.
        self._outages: dict[str, list[_Outage]] = {}
        # The services whose latest outage has not ended.
        self.down: set[str] = set()

    def restored(self) -> None:
        """Keep the outages after a restore; the next ``judge`` call corrects them."""

    def applied(self, index: int, events: list[CatalogEvent]) -> None:
        if down := self._catalog.outages.down:
            for name in reversed(down):
                if down[name].renewed_at >> POSITION_BITS < index:
                    return
                if self._is_stored(name):
                    self._begin(name, problem_of(down[name]))

    def changed(self, keys: list[Key]) -> None:
        if self.down:
            for name in self.down.intersection([key[0] for key in keys]):
                is_stored = self._outages[name][-1].code in _STORED
                service = self._catalog.instances.service(name)
                if is_stored and service is not None and service.lists_any:
                    self._end(name, self._changed_ms(name))

    def _is_stored(self, name: str) -> bool:
        """True if the catalog's outage record is enough to know that a service is down.

        The record is not enough if the service is allowed to be empty, or is failed
        over.
        """
        catalog = self._catalog
        is_down = name in catalog.outages.down and not catalog.may_be_empty(name)
        return is_down and catalog.failovers.get(name) is None

    def suspects(self) -> set[str]:
        """Return the services to pass to ``judge`` even if no instance has changed."""
        catalog, calls = self._catalog, self._versions.traffic.failing
        outages = (name for name, one in calls.streaks.items() if one.outage_ms)
        failing = set(map(plain_name, (*outages, *calls.waits)))
        missed = (
            catalog.setbacks.looks.entries.keys() & catalog.failovers.entries.keys()
        )
        return self.down | failing | missed

    def judge(self, name: str, now_ms: int) -> None:
        """Evaluate a service's state, and begin or end its outage accordingly."""
        catalog = self._catalog
        if self._is_stored(name) and name in self.down:
            return
        calls = self._versions.traffic.failing
        is_suspect = name in self.down or name in calls.streaks or name in calls.waits
        if not is_suspect and not _may_be_down(catalog, ServiceName(name)):
            return
        verdict = verdict_of(catalog, self._versions, name, now_ms)
        if verdict.health is HealthState.DOWN:
            self._begin(name, verdict.problems[0])
        elif name in self.down:
            self._end(name, now_ms)

    def _begin(self, name: str, problem: Problem) -> None:
        is_full = len(self._outages) >= MAX_SERVICES and name not in self._outages
        if name not in self.down and not is_full:
            self.down.add(name)
            outages = self._outages.setdefault(name, [])
            outages.append(_next(outages, problem))
            del outages[:-MAX_OUTAGES]

    def _end(self, name: str, at_ms: int) -> None:
        self.down.remove(name)
        last = self._outages[name][-1]
        last.until_ms = max(at_ms, last.since_ms, 1)

    def _changed_ms(self, name: str) -> int:
        last = self._catalog.history.of(name)[-1:]
        return max([line.at_ms for line in last], default=0)

    def names(self) -> list[str]:
        """Return a new list of the services that have had an outage."""
        return list(self._outages)

    def forget(self, name: str, before_ms: int) -> None:
        """Forget the outages that ended before this time."""
        outages = self._outages.pop(name, ())
        if kept := [one for one in outages if not 0 < one.until_ms < before_ms]:
            self._outages[name] = kept

    def marks(self, name: str, since_ms: int, now_ms: int) -> list[ChartMark]:
        """Return marks for the outages since ``since_ms``, including a current one."""
        outages = list(self._outages.get(name, ()))
        verdict = verdict_of(self._catalog, self._versions, name, now_ms)
        if verdict.health is not HealthState.DOWN:
            outages = [replace(o, until_ms=o.until_ms or now_ms) for o in outages]
        elif name not in self.down:
            outages.append(_next(outages, verdict.problems[0]))
        return [
            ChartMark(
                time_of(one.since_ms),
                "outage",
                _OUTAGE_TEXTS.get(one.code, "down"),
                time_of(one.until_ms) if one.until_ms else None,
            )
            for one in outages
            if not 0 < one.until_ms < since_ms
        ]


def _may_be_down(catalog: Catalog, name: ServiceName) -> bool:
    """Return False if the service is certainly not down.

    This is much cheaper than ``verdict_of``, which may visit every instance.
    """
    setbacks = catalog.setbacks
    records = (
        catalog.outages.down,
        setbacks.relapses.entries,
        setbacks.crashes.entries,
        catalog.failovers.entries,
    )
    return policy_matters(catalog, name) or any(name in each for each in records)


def _next(outages: list[_Outage], problem: Problem) -> _Outage:
    """Return a new outage that does not overlap the previous one.

    An overlap is possible because a service that keeps crashing counts as down since
    its first crash.
    """
    last_ms = outages[-1].until_ms if outages else 0
    return _Outage(max(problem.since_ms, last_ms), problem.code)
