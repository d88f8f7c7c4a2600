"""The judge of the services' states, and of their callers.

It follows what services, operators and callers did, and what readers get after each
command. From that it knows which states a service may have. It asks the product for the
state, and reads the catalog's callers, only to compare them.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from math import inf
from types import SimpleNamespace

from msgspec import UNSET

from registry.diagnosis.service_states.verdict import verdict_of
from registry.model import Status
from registry.routing.traffic.failing_calls import FailingCalls
from registry.routing.traffic.meter import Calls
from registry.state.catalog.commands import (
    AnyCommand,
    Deregister,
    Dismiss,
    Expect,
    Expire,
    NoteCallers,
    NoteLooks,
    Register,
    Renew,
)
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.records import POSITION_BITS
from registry.state.catalog.views import Catalog
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.lease_judge import Decision, LeaseJudge

NAMES = ("web", "db", "job", "mail", "batch")
TYPO = "wbe"
# These have several ids at one address, but their programs are never restarted.
REPEATER, POOL = "repeater", "pool"
# Its only program is killed again and again, and comes back at another port.
HOPPER = "hopper"
# What all instances of these services declare in their metadata.
DECLARED = {"job": 0, "mail": 1}

# The numbers of docs/reference/service-states.md, with some slack.
WATCH_GRACE_S, WATCH_IS_MISS_S = 9.5, 20.0
LOOKS, CRASHES = 4, 3
# Without faults, two look-ups count as one if they are closer than ONE_LOOK_S, and as
# two if they are TWO_LOOKS_S apart.
ONE_LOOK_S, TWO_LOOKS_S = 3.0, 8.0
CRASHES_STAY_S, CRASHES_LAPSE_S = 150.0, 200.0
# No instance is replaced by one that began so soon after it.
SIBLINGS_S = 1.5

_NO_CALLS = SimpleNamespace(
    traffic=SimpleNamespace(failed=lambda _: Calls(), failing=FailingCalls()),
    comparisons=SimpleNamespace(worse=lambda _: ()),
    slowdowns=SimpleNamespace(of=lambda _: None),
)


def health_of(catalog: Catalog, name: str) -> str:
    """Return the state that the product shows."""
    return verdict_of(catalog, _NO_CALLS, name, now_ms=0).health.value


@dataclass(slots=True)
class Looks:
    """Counts look-ups that are some time apart."""

    count: int = 0
    last_s: float = -inf

    def add(self, now_s: float, apart_s: float) -> None:
        if now_s - self.last_s >= apart_s:
            self.count, self.last_s = self.count + 1, now_s


@dataclass(slots=True)
class Gap:
    """A time in which readers get no instance of a service that has had one."""

    index: int
    since_s: float
    # It has begun under the rules of the last release, or before outages were stored.
    is_old: bool
    is_unstored: bool
    # Reasons for which it may be down.
    has_lost: bool = False
    has_unhealthy: bool = False
    was_missed: bool = False
    # Only a listed instance or an operator may end an outage by a loss, or by a miss.
    stays_lost: bool = False
    stays_missed: bool = False
    is_dismissed: bool = False
    # The most and the fewest look-ups that a replica can have counted.
    most: Looks = field(default_factory=Looks)
    fewest: Looks = field(default_factory=Looks)
    # When it was certain that callers miss it.
    missed_s: float = inf


@dataclass(slots=True)
class Life:
    """One run of a program, as far as its requests have reached the log."""

    name: str
    port: int
    # The positions of its registration, and of its last request.
    began: int
    last: int
    # What readers got at its address before it began.
    found: Status | None
    # The time of its registration, which a revival does not change.
    started_s: float
    is_registered: bool = True
    # The time that the log gives its last heartbeat.
    renewed_s: float = 0.0


@dataclass(slots=True)
class Story:
    """What has happened to one service. Instances go by their ports."""

    name: str
    statuses: dict[int, Status] = field(default_factory=dict)
    gap: Gap | None = None
    by_operator: int | None = None
    # Its last instance has ended at a time when the metadata counted.
    has_declared: bool = False
    # The last registration or revival of each instance, the start of its latest run,
    # and the start of the run with which it appeared.
    registered_s: dict[int, float] = field(default_factory=dict)
    started_s: dict[int, float] = field(default_factory=dict)
    began_s: dict[int, float] = field(default_factory=dict)
    # With fewer instances than this, a loss may not be replaced yet.
    size_before_losses: int = 0
    # The index of the last loss that is certainly not replaced.
    lost_at: int = 0
    losses: int = 0
    # When the hopper has lost a run that had sent heartbeats. A run counts once, even
    # if it is revived and expires again.
    hops_s: dict[int, float] = field(default_factory=dict)
    failures: list[int] = field(default_factory=list)
    # How many outages by a failure may have ended, and when some certainly have.
    relapses: int = 0
    relapses_s: list[float] = field(default_factory=list)
    changed_s: float = 0.0

    def expected(self, *, reads_metadata: bool) -> int | None:
        if self.by_operator is not None:
            return self.by_operator
        is_declared = reads_metadata and (self.statuses or self.has_declared)
        return DECLARED.get(self.name) if is_declared else None

    def count(self, status: Status) -> int:
        return list(self.statuses.values()).count(status)

    def forgive(self) -> None:
        self.size_before_losses = self.lost_at = self.relapses = self.losses = 0
        self.failures, self.relapses_s, self.hops_s = [], [], {}


class OutageJudge(LeaseJudge):
    def __init__(self, judge: Judge, now_s: Callable[[], float]) -> None:
        super().__init__(judge, now_s)
        self.stories = {
            name: Story(name) for name in (*NAMES, TYPO, REPEATER, POOL, HOPPER)
        }
        # By id, also those whose lease has expired.
        self._lives: dict[str, Life] = {}
        # By service and caller: the latest wall time at which a look-up was taken.
        self.taken_ms: dict[tuple[str, str], int] = {}
        # The index at which an operator saw the trouble, by the `at_ms` of the Dismiss.
        self.dismissals: dict[int, int] = {}
        self.has_wrong_clocks = False
        # From then on there are no faults, and all replicas have the same rules.
        self.calm_s = inf
        self._is_new = False

    def asked(self, catalog: Catalog, name: str, watched_s: float | None) -> None:
        """A replica answers a caller now, or has had open watches for so long."""
        story, now_s = self.stories[name], self._now_s()
        if (gap := story.gap) is None or catalog.index < gap.index:
            return
        is_calm, is_late = now_s >= self.calm_s, now_s - gap.since_s >= WATCH_GRACE_S
        if watched_s is None or is_late:
            gap.most.add(now_s, ONE_LOOK_S * is_calm)
            gap.was_missed |= (
                gap.most.count >= LOOKS
                or (watched_s or 0.0) >= WATCH_GRACE_S
                or gap.has_lost
                or not catalog.rules.service_states
            )
            self._judge.counts["outage:look-up that is no miss"] += not gap.was_missed
        if watched_s is not None:
            calm_gap_s = now_s - max(gap.since_s, self.calm_s)
            is_certain = min(watched_s, calm_gap_s) >= WATCH_IS_MISS_S
        else:
            if is_calm:
                gap.fewest.add(now_s, TWO_LOOKS_S)
            is_certain = gap.fewest.count >= (LOOKS if self._is_new else 1)
        if is_certain and self._expected(story) != 0:
            gap.missed_s = min(gap.missed_s, now_s)

    def demand_misses(self, node_id: str, catalog: Catalog, within_s: float) -> None:
        """A service that its callers keep asking for is down at this replica."""
        for name, story in self.stories.items():
            if story.gap and story.gap.missed_s < self._now_s() - within_s:
                self._judge.counts["outage:miss demanded"] += 1
                if (health := health_of(catalog, name)) not in ("down", "dismissed"):
                    self._judge.violated(
                        f"HIDDEN OUTAGE: {name} is {health} at {node_id}; {story}"
                    )

    def demand_states(self, catalog: Catalog, when: object) -> None:
        """Each service has a state that its story allows."""
        for name, story in self.stories.items():
            health = health_of(catalog, name)
            allowed = self._allowed(story, has_outages=catalog.rules.outages)
            if health in allowed:
                continue
            what = "WRONG STATE"
            if health == "down" or allowed == {"down"}:
                what = "FALSE OUTAGE" if health == "down" else "HIDDEN OUTAGE"
            elif health == "degraded" or allowed <= {"degraded", "down"}:
                what = "FALSE TICKET" if health == "degraded" else "HIDDEN TROUBLE"
            self._judge.violated(f"{what}: {name} is {health} after {when}; {story}")

    # -- what has happened

    def _weigh(
        self,
        machine: CatalogMachine,
        command: AnyCommand,
        outcome: Outcome,
        decision: Decision,
    ) -> None:
        catalog = machine.catalog
        self._is_new = catalog.rules.service_states
        if isinstance(command, Expect) and command.was is not UNSET:
            present = self.stories[command.name].by_operator
            is_late = present not in (command.was, command.instances)
            if is_late != (outcome.code is Code.EXPECTATION_CHANGED):
                self._judge.violated(f"{command} found {present}, and got {outcome}")
        if outcome.code is Code.OK:
            self._note(command)
            self._follow_lives(command, outcome)
        for story in self.stories.values():
            self._follow(catalog, story, command)
        self.demand_states(catalog, command)
        for (name, _, caller), stored in catalog.callers.entries.items():
            seen_ms = catalog.callers.seen_ms(stored)
            true_ms = self.taken_ms.get((name, caller), 0)
            if not 0 < seen_ms <= true_ms:
                self._judge.violated(
                    f"INVENTED: {seen_ms} instead of {true_ms}: {stored} by {command}"
                )

    def _expected(self, story: Story) -> int | None:
        return story.expected(reads_metadata=self._is_new)

    def _note(self, command: AnyCommand) -> None:
        if isinstance(command, Register):
            self.stories[command.name].registered_s[command.port] = command.at_ms / 1000
        elif isinstance(command, Dismiss):
            story = self.stories[command.name]
            began = story.gap.index if story.gap else story.lost_at
            if began > self.dismissals[command.at_ms]:
                self._judge.violated(f"{command} hides trouble that no operator saw")
            self._judge.counts["outage:dismissed"] += 1
            story.forgive()
            if story.gap:
                story.gap.is_dismissed = True
        elif isinstance(command, Expect):
            story = self.stories[command.name]
            story.by_operator = command.instances
            if self._expected(story) == 0:
                story.forgive()
                self._excuse(story.gap)

    def _follow_lives(self, command: AnyCommand, outcome: Outcome) -> None:
        lives = self._lives
        if isinstance(command, Register):
            at_s = command.at_ms / 1000
            self._begin(command.service_id, command.name, command.port, at_s)
        elif isinstance(command, Deregister):
            del lives[command.service_id]
        elif isinstance(command, Renew):
            for one, code in zip(command.service_ids, outcome.items, strict=True):
                if code is Code.REVIVED:
                    name, port = lives[one].name, lives[one].port
                    self._begin(one, name, port, lives[one].started_s)
                    self.stories[name].registered_s[port] = command.at_ms / 1000
                elif code is Code.OK:
                    lives[one].last = self._last_position
                    lives[one].renewed_s = command.at_ms / 1000
        elif isinstance(command, Expire):
            for item, code in zip(command.items, outcome.items, strict=True):
                if code is Code.OK:
                    lives[item.service_id].is_registered = False
                    self._follow_kill(lives[item.service_id])

    def _begin(self, service_id: str, name: str, port: int, started_s: float) -> None:
        found, now = self.stories[name].statuses.get(port), self._last_position
        self._lives[service_id] = Life(name, port, now, now, found, started_s)
        self.stories[name].started_s[port] = started_s

    def _follow_kill(self, killed: Life) -> None:
        """Count the end of a program that was restarted before its lease expired."""
        story, counts = self.stories[killed.name], self._judge.counts
        there = [one for one in self._lives.values() if one.is_registered]
        others = [one for one in there if one.port == killed.port]
        if killed.name == HOPPER and self._is_new and not self.has_wrong_clocks:
            is_late = any(o.name == HOPPER and o.port < killed.port for o in there)
            # A paused replica stamps a heartbeat late, so two runs may seem to overlap.
            former = (o for o in self._lives.values() if o.name == HOPPER)
            began_s = story.registered_s[killed.port]
            is_late |= any(
                o.port < killed.port and o.renewed_s >= began_s for o in former
            )
            if killed.last > killed.began and not is_late:
                story.hops_s.setdefault(killed.port, self._now_s())
            else:
                story.hops_s.clear()
            counts["outage:crash at a new address"] += len(story.hops_s) >= CRASHES
        if not others or not self._is_new or self._expected(story) == 0:
            return
        if killed.name in (REPEATER, POOL):
            counts[f"outage:no restart of a {killed.name}"] += 1
            return
        successor = min(others, key=lambda one: one.began)
        if not killed.began < killed.last < successor.began:
            return  # The log does not show that the one came after the other.
        if successor.found in (Status.UNHEALTHY, Status.DRAINING):
            counts["outage:restart after a failure or a drain"] += 1
            return
        counts["outage:hidden kill"] += 1
        story.failures.append(killed.port)
        story.changed_s = self._now_s()
        listed = {p for p, status in story.statuses.items() if status is Status.HEALTHY}
        # The same command may have ended other addresses.
        story.relapses += listed & {one.port for one in there} <= {killed.port}
        if listed == {killed.port}:
            story.relapses_s.append(self._now_s())

    def _excuse(self, gap: Gap | None) -> None:
        """Forget the failures. A miss may still be on its way into the log."""
        if gap is not None:
            gap.is_old = gap.has_lost = gap.has_unhealthy = False
            gap.stays_lost = gap.stays_missed = False
            gap.missed_s = inf

    def _follow(self, catalog: Catalog, story: Story, command: AnyCommand) -> None:
        view, before = catalog.service(story.name), story.statuses
        now = {i.registration.port: i.status for i in view.every()} if view else {}
        if now != before:
            was_failure = self._is_down_by_failure(story)
            story.statuses, story.changed_s = now, self._now_s()
            story.has_declared = self._is_new
            lost = self._follow_instances(story, before, command)
            if view and view.listed:
                self._end_gap(story, was_failure=was_failure)
            else:
                self._follow_gap(
                    story, has_lost=lost, has_outages=catalog.rules.outages
                )
        gap = story.gap
        if gap is None:
            return
        if self._expected(story) != 0 and story.count(Status.UNHEALTHY):
            gap.has_unhealthy = True
        is_by_callers = isinstance(command, NoteCallers | NoteLooks)
        if is_by_callers and not (gap.has_lost or gap.has_unhealthy or gap.is_old):
            gap.stays_missed |= health_of(catalog, story.name) == "down"

    def _follow_instances(
        self, story: Story, before: dict[int, Status], command: AnyCommand
    ) -> bool:
        """Return whether an instance has ended that was not meant to."""
        now = story.statuses
        for port in now.keys() - before.keys():
            story.began_s[port], story.lost_at = story.started_s[port], 0
        is_crash = isinstance(command, Deregister) and bool(command.crashed)
        is_sudden = is_crash or isinstance(command, Expire)
        ended = sorted(before.keys() - now.keys()) if is_sudden else []
        if not self._is_new:
            return bool(ended)
        lost = [port for port in ended if before[port] is not Status.DRAINING]
        self._judge.counts["outage:switched off"] += len(ended) - len(lost)
        changed = now.items() - before.items()
        failed = [port for port, status in changed if status is Status.UNHEALTHY]
        if self._expected(story) == 0:
            lost, failed = lost if is_crash else [], []
        story.failures += lost + sorted(failed)
        story.losses += len(lost)
        if lost:
            story.size_before_losses = max(story.size_before_losses, len(before))
            began_s = min(story.began_s[port] for port in lost)
            newest_s = max([story.registered_s[port] for port in before])
            if newest_s < began_s + SIBLINGS_S and not self.has_wrong_clocks:
                self._judge.counts["outage:lost one of several"] += bool(now)
                story.lost_at = self._last_position >> POSITION_BITS
        if len(now) >= story.size_before_losses:
            story.size_before_losses = 0
        return bool(lost)

    def _follow_gap(self, story: Story, *, has_lost: bool, has_outages: bool) -> None:
        index, is_old = self._last_position >> POSITION_BITS, not self._is_new
        gap = story.gap or Gap(index, self._now_s(), is_old, not has_outages)
        story.gap = gap
        if self._expected(story) == 0:
            self._judge.counts["outage:may be empty"] += 1
            self._excuse(gap)
            return
        gap.has_lost |= has_lost
        others = story.count(Status.UNHEALTHY) if self._is_new else story.statuses
        if has_lost and not others and has_outages:
            self._judge.counts["outage:last instance lost"] += 1
            gap.stays_lost = True
        if story.count(Status.UNHEALTHY):
            gap.stays_missed = False
        elif story.count(Status.DRAINING) == len(story.statuses) and not gap.is_old:
            gap.has_unhealthy = False

    def _end_gap(self, story: Story, *, was_failure: bool) -> None:
        gap, story.gap = story.gap, None
        if gap is None or gap.is_dismissed or not self._is_new:
            return
        story.relapses += gap.has_lost or gap.has_unhealthy
        if was_failure:
            story.relapses_s.append(self._now_s())
        self._judge.counts["outage:keeps crashing"] += self._keeps_crashing(story)

    # -- what follows from it

    def _is_down_by_failure(self, story: Story) -> bool:
        gap = story.gap
        if gap is None or gap.is_dismissed or self._expected(story) == 0:
            return False
        is_unhealthy = story.count(Status.UNHEALTHY) > 0 and not gap.is_unstored
        return gap.stays_lost or is_unhealthy

    def _keeps_crashing(self, story: Story) -> bool:
        if story.gap is not None or self._expected(story) == 0:
            return False
        return any(
            len(times_s) >= CRASHES
            and self._now_s() - times_s[-CRASHES] < CRASHES_STAY_S
            for times_s in (story.relapses_s, [*story.hops_s.values()])
        )

    def _allowed(self, story: Story, *, has_outages: bool) -> set[str]:
        gap, expected = story.gap, self._expected(story)
        if gap is not None and gap.is_dismissed:
            return {"dismissed"}
        if self._is_down_by_failure(story) or self._keeps_crashing(story):
            return {"down"}
        if gap is not None and gap.stays_missed and expected != 0:
            return {"down"}
        is_recent = self._now_s() - story.changed_s < CRASHES_LAPSE_S
        allowed = self._unless_down(story, is_recent=is_recent)
        if gap is None:
            crashes = max(story.relapses, story.losses)
            may_be_down = is_recent and crashes >= CRASHES and expected != 0
        else:
            has_reason = gap.has_lost or gap.has_unhealthy or gap.was_missed
            may_be_down = has_outages and has_reason and (expected != 0 or gap.is_old)
        return allowed | {"down"} if may_be_down else allowed

    def _unless_down(self, story: Story, *, is_recent: bool) -> set[str]:
        listed, expected = story.count(Status.HEALTHY), self._expected(story)
        well = "healthy" if listed else "idle"
        if not story.began_s and expected is None:
            well = "unknown"
        if expected is not None and listed < expected:
            return {"degraded"}
        is_unhealthy = story.count(Status.UNHEALTHY) > 0
        if expected is None and (is_unhealthy or (story.lost_at and story.statuses)):
            return {"degraded"}
        is_short = len(story.statuses) < story.size_before_losses
        crashes = max(map(story.failures.count, story.failures), default=0)
        is_enough = expected is not None and listed > 0
        may_be_degraded = (is_unhealthy or is_short) and not is_enough
        may_be_degraded |= is_recent and max(crashes, story.losses) >= CRASHES
        return {well, "degraded"} if may_be_degraded else {well}
