"""The judge of breakers: checks each transition when the first replica applies it.

It keeps a mirror of each breaker with the time at which the log had it, and of what was
heard of calls in its epochs. Which replica proposed a transition, and by which policy,
may be a moment behind: what was in force ``LATELY_S`` ago excuses it.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from registry.model import BreakerState, ServiceName, Status
from registry.routing.outcomes.counting import fails
from registry.routing.picks.permit_exchange import is_transfer
from registry.state.catalog.causes.cause_texts import BreakerCause
from registry.state.catalog.commands import (
    AnyCommand,
    Deregister,
    Key,
    Outcomes,
    Register,
    Respell,
    SetBreaker,
    SetPolicy,
)
from registry.state.catalog.instances.merging import canonical
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.policies.policy import BreakerMode, BreakerSettings
from tests.programs.simulation.call_flights import Flights
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.lease_judge import Decision, LeaseJudge
from tests.programs.simulation.release_judge import ReleaseJudge
from tests.programs.simulation.spellings import stored

# What the causes of operators begin with.
BY_HAND = "by hand"
LATELY_S = 1.0
ROUNDING_S = 0.002
UNUSED_DEALS = 3

CLOSED, OPEN, HALF_OPEN = BreakerState.CLOSED, BreakerState.OPEN, BreakerState.HALF_OPEN
# Cut off by how calls went, not by an operator.
EJECTED = (OPEN, HALF_OPEN)
LIMITED = (BreakerState.FORCED_OPEN, BreakerState.DISABLED)


@dataclass(slots=True)
class Mirror:
    """One breaker as the log has it."""

    state: BreakerState = CLOSED
    epoch: int = 0
    since_s: float = 0.0
    open_ms: int = 0
    limit_ms: int = 0
    ejections: int = 0
    # Whether a check has passed since it was opened.
    passed_check: bool = False
    # The epochs of this half-open time.
    deals: list[int] = field(default_factory=list)
    # Successes heard in them.
    ok: int = 0
    # Failed or slow calls heard in them.
    bad: int = 0
    # When the first call of each was heard of.
    heard: dict[int, float] = field(default_factory=dict)


class CallJudge(LeaseJudge):
    """Judges each transition of a breaker; ``flights`` judges the picks."""

    def __init__(self, judge: Judge, now_s: Callable[[], float]) -> None:
        super().__init__(judge, now_s)
        self.flights = Flights(judge, now_s)
        self._releases = ReleaseJudge(judge)
        # When something of calls or breakers was applied, and what.
        self._written: list[tuple[float, str]] = []
        # Called when permits were dealt.
        self.on_deal: Callable[[SetBreaker], None] = lambda _: None
        self._mirrors: dict[Key, Mirror] = {}
        # The instances for which a failed or slow call was reported.
        self._troubled: set[Key] = set()
        # When the log last got a failure of an instance, and a replica's counts for it.
        self._failed_s: dict[Key, float] = {}
        self._sent_s: dict[tuple[str, Key], float] = {}
        # Each with the time at which the next one replaced it; inf: it stands.
        self._policies: dict[ServiceName, list[tuple[float, BreakerSettings]]] = {}

    def check_passed(self, key: Key) -> None:
        """A leader heard that a health check passed."""
        self._mirror(key).passed_check = True

    def demand_quiet(self, since_s: float) -> None:
        """No call has failed for long, so the log must have had no write since then."""
        for at_s, what in self._written:
            if at_s > since_s:
                self._judge.violated(f"NOT QUIET: no call fails, but {what}")
                return

    def _weigh(
        self,
        machine: CatalogMachine,
        command: AnyCommand,
        outcome: Outcome,
        decision: Decision,
    ) -> None:
        match command:
            case SetBreaker():
                self._judge.counts[f"set breaker:{outcome.code.name}"] += 1
                self._written.append((self._now_s(), f"{decision.node_id}: {command}"))
                if outcome.code is Code.OK:
                    self._moved(machine, command, outcome.generation, decision)
            case SetPolicy() if outcome.code is Code.OK:
                self._note_policy(machine, command.name)
                self._releases.changed(command)
            case Deregister() | Register() | Respell():
                self._forget_gone(machine)
            case Outcomes():
                if not self._has_only_first_successes(command):
                    what = f"{decision.node_id}: {command}"
                    self._written.append((self._now_s(), what))
                self._heard(command)

    # -- what it remembers

    def _mirror(self, key: Key) -> Mirror:
        return self._mirrors.setdefault(canonical(key), Mirror())

    def _forget_gone(self, machine: CatalogMachine) -> None:
        """A breaker ends with its instance.

        Before the upgrade, one that registers in another spelling is another instance.
        """
        for key, mirror in list(self._mirrors.items()):
            shown = machine.catalog.shown(stored(machine.catalog, key))
            breaker = None if shown is None else shown.breaker
            epoch = 0 if breaker is None else breaker.epoch
            if shown is None or epoch != mirror.epoch:
                del self._mirrors[key]
                self.flights.restart(key)

    def _note_policy(self, machine: CatalogMachine, name: ServiceName) -> None:
        now_s, known = self._now_s(), self._policies.setdefault(name, [])
        # The first was in force before: the defaults.
        former = known.pop()[1] if known else BreakerSettings()
        kept = [(at_s, s) for at_s, s in known if now_s - at_s < 60]
        new = _settings_of(machine, name)
        self._policies[name] = [*kept, (now_s, former), (float("inf"), new)]

    def _settings(self, name: ServiceName, since_s: float) -> list[BreakerSettings]:
        """Return all that were in force at some time since then."""
        known = self._policies.get(name, [(float("inf"), BreakerSettings())])
        return [settings for until_s, settings in known if until_s >= since_s]

    def _has_only_first_successes(self, command: Outcomes) -> bool:
        """A replica sends its first success after a failure, however late that comes.

        A success that follows the failure closely in the log may have come before it.
        """
        return not command.picks and all(
            not fails(item.counts)
            and (failed_s := self._failed_s.get(item.key)) is not None
            and self._sent_s.get((command.replica, item.key), 0) < failed_s + LATELY_S
            for item in command.items
        )

    def _heard(self, command: Outcomes) -> None:
        for item in command.items:
            self._judge.counts["permits passed on"] += (
                item.counts.expired if is_transfer(item) else 0
            )
            self.flights.heard(item)
            self._sent_s[command.replica, item.key] = self._now_s()
            if fails(item.counts):
                self._failed_s[item.key] = self._now_s()
            mirror = self._mirror(item.key)
            if (
                bad := item.counts.errors
                + item.counts.connect_errors
                + item.counts.slow
            ):
                self._troubled.add(canonical(item.key))
            if mirror.state is HALF_OPEN and item.epoch == mirror.epoch:
                mirror.bad += bad
                mirror.ok += item.counts.ok
                mirror.heard.setdefault(item.epoch, self._now_s())

    # -- what it thinks of it

    def _moved(
        self,
        machine: CatalogMachine,
        command: SetBreaker,
        epoch: int,
        decision: Decision,
    ) -> None:
        mirror, key = self._mirror(command.key), command.key
        self._judge.say(
            f"{decision.node_id} moves {key[1]} {mirror.state.value} -> "
            f"{command.state.value} ({command.cause})"
        )
        self._judge.counts[f"moved:{mirror.state.value}->{command.state.value}"] += 1
        if not command.cause.startswith(BY_HAND):
            self._demand_edge(mirror, command, decision)
            self._demand_duration(mirror, command, decision)
        if command.state is OPEN and mirror.state not in EJECTED:
            self._demand_room(machine, key)
        if mirror.state is HALF_OPEN and command.state is CLOSED:
            self._demand_proof(mirror, command, decision)
        if command.state is HALF_OPEN:
            self._demand_deal(command, decision)
        self._follow(machine, mirror, command, epoch)

    def _follow(
        self, machine: CatalogMachine, mirror: Mirror, command: SetBreaker, epoch: int
    ) -> None:
        state, was = command.state, mirror.state
        if state is not HALF_OPEN:
            mirror.deals, mirror.ok, mirror.bad, mirror.heard = [], 0, 0, {}
        else:
            mirror.deals.append(epoch)
            dealt = sum(count for _, count in command.permits)
            self.flights.dealt(command.key, epoch, dealt, command.limit_ms)
            self.on_deal(command)
        if state not in EJECTED or was not in EJECTED:
            self.flights.restart(command.key)
        mirror.state, mirror.epoch, mirror.since_s = state, epoch, self._now_s()
        mirror.open_ms, mirror.limit_ms = command.open_ms, command.limit_ms
        mirror.passed_check, mirror.ejections = False, command.ejections

    def _wrong(self, command: SetBreaker, decision: Decision, what: str) -> None:
        self._judge.violated(
            f"BREAKER: {decision.node_id} moves {command.key[1]} to "
            f"{command.state.value} ({command.cause}): {what}"
        )

    def _demand_edge(
        self, mirror: Mirror, command: SetBreaker, decision: Decision
    ) -> None:
        """Nothing that was open is closed without a trial, if the policy judges."""
        settings = self._settings(command.key[0], decision.at_s - LATELY_S)
        modes = {s.mode or BreakerMode.ENFORCE for s in settings}
        before, after = mirror.state, command.state
        if before is OPEN and after is CLOSED and modes == {BreakerMode.ENFORCE}:
            self._wrong(command, decision, "it was open, and it was not tried")
        if after is OPEN and BreakerMode.ENFORCE not in modes:
            self._wrong(command, decision, f"the mode is {modes}")
        if before in LIMITED and after is not CLOSED:
            self._wrong(
                command, decision, f"it was {before.value} by an operator's word"
            )

    def _demand_duration(
        self, mirror: Mirror, command: SetBreaker, decision: Decision
    ) -> None:
        lasted_s = self._now_s() - mirror.since_s + ROUNDING_S
        known = self._settings(
            command.key[0], min(decision.at_s, mirror.since_s) - LATELY_S
        )
        is_judged = not any(
            s.mode in (BreakerMode.DISABLED, BreakerMode.MONITOR) for s in known
        )
        before, after = mirror.state, command.state
        least_ms = 0
        if before is OPEN and is_judged:
            least_ms = mirror.open_ms
            if mirror.passed_check and any(s.half_open_on_check for s in known):
                least_ms = min(least_ms, *(s.open_ms for s in known))
        elif before is HALF_OPEN and after is HALF_OPEN:
            least_ms = min(s.half_open_timeout_ms for s in known)
        elif before is BreakerState.MONITOR and is_judged:
            least_ms = mirror.open_ms
        elif before in LIMITED:
            least_ms = mirror.limit_ms
            if not least_ms:
                self._wrong(command, decision, f"it was {before.value} without a limit")
        if lasted_s < least_ms / 1000:
            self._wrong(
                command,
                decision,
                f"it was {before.value} for {lasted_s:.3f} s, not {least_ms / 1000} s",
            )
        if after is OPEN and command.open_ms < min(s.open_ms for s in known):
            self._wrong(
                command, decision, f"for {command.open_ms} ms, too short a time"
            )

    def _demand_room(self, machine: CatalogMachine, key: Key) -> None:
        """Never are more cut off than the policy of this moment allows."""
        catalog = machine.catalog
        settings = _settings_of(machine, key[0])
        view = catalog.service(key[0])
        shown = () if view is None else view.instances
        healthy = [i for i in shown if i.status is Status.HEALTHY]
        ejected = [i for i in healthy if i.breaker and i.breaker.state in EJECTED]
        share = len(healthy) * settings.max_ejection_pct / 100
        most = min(max(1, int(share)), len(healthy) - settings.min_healthy)
        this = catalog.shown(stored(catalog, key))
        is_counted = this is not None and this.status is Status.HEALTHY
        self._judge.counts["ejections"] += 1
        if is_counted and len(ejected) > max(0, most):
            self._judge.violated(
                f"TOO MANY EJECTED: {len(ejected)} of {len(healthy)} healthy instances "
                f"of {key[0]}, with {settings.max_ejection_pct} % and at least "
                f"{settings.min_healthy} in"
            )

    def _demand_proof(
        self, mirror: Mirror, command: SetBreaker, decision: Decision
    ) -> None:
        if command.cause.startswith(BY_HAND):
            return
        known = self._settings(command.key[0], mirror.since_s - LATELY_S)
        if any(s.mode in (BreakerMode.DISABLED, BreakerMode.MONITOR) for s in known):
            return
        if command.cause == BreakerCause.CLEARED:
            peers = self._troubled - {canonical(command.key)}
            if not (mirror.bad and any(key[0] == command.key[0] for key in peers)):
                self._wrong(command, decision, "it or its peers had no bad call")
            if not any(s.compare for s in known):
                self._wrong(command, decision, "the policy does not compare")
            self._judge.counts["closed:cleared"] += 1
            return
        rounds = 1 if mirror.ejections == 1 else UNUSED_DEALS
        last = mirror.deals[-rounds:]
        # A report may be applied between the leader's decision and its entry.
        heard = {epoch for epoch, at_s in mirror.heard.items() if at_s < decision.at_s}
        is_unused = len(last) == rounds and heard.isdisjoint(last)
        needed = min(s.half_open_successes for s in known)
        if mirror.ok < needed and not is_unused:
            self._wrong(
                command,
                decision,
                f"after {mirror.ok} successes of {needed}; of {len(mirror.deals)} "
                f"deals {len(mirror.heard)} were heard of",
            )
        self._judge.counts["closed:unused" if is_unused else "closed:passed"] += 1

    def _demand_deal(self, command: SetBreaker, decision: Decision) -> None:
        known = self._settings(command.key[0], decision.at_s - LATELY_S)
        if command.limit_ms not in {s.half_open_timeout_ms for s in known}:
            self._wrong(command, decision, f"the round lasts {command.limit_ms} ms")
        dealt = sum(count for _, count in command.permits)
        if dealt not in {s.half_open_permits for s in known}:
            self._wrong(
                command, decision, f"{dealt} permits are dealt: {command.permits}"
            )


def _settings_of(machine: CatalogMachine, name: ServiceName) -> BreakerSettings:
    """Return what is in force now."""
    record = machine.catalog.policies.get(name)
    return BreakerSettings() if record is None else record.policy.breaker
