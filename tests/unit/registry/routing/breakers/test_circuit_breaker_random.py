"""Invariants of the circuit breaker under random calls and times."""

from dataclasses import dataclass

import hypothesis
from hypothesis import strategies as st

from registry.model import Breaker, BreakerState
from registry.routing.breakers.circuit_breaker import UNUSED_ROUNDS, CircuitBreaker
from registry.routing.breakers.transitions import AFTER, Event, Step
from registry.selection.outliers import Peer
from registry.state.catalog.commands import Counts
from registry.state.catalog.policies.policy import (
    BreakerMode,
    BreakerSettings,
    Window,
    WindowType,
)
from tests.support.examples import examples

CLOSED, OPEN, HALF_OPEN = BreakerState.CLOSED, BreakerState.OPEN, BreakerState.HALF_OPEN

SETTINGS = st.builds(
    BreakerSettings,
    mode=st.sampled_from([None, None, BreakerMode.ENFORCE, BreakerMode.MONITOR]),
    window=st.sampled_from(
        [Window(), Window(size=2_000), Window(type=WindowType.COUNT, size=20)]
    ),
    min_calls=st.integers(1, 30),
    failure_rate_pct=st.integers(1, 100),
    slow_rate_pct=st.integers(0, 100),
    consecutive_errors=st.integers(0, 6),
    consecutive_connect_errors=st.integers(0, 4),
    open_ms=st.integers(1, 20_000),
    open_multiplier=st.floats(1.0, 5.0),
    open_max_ms=st.integers(20_000, 100_000),
    jitter_pct=st.integers(0, 100),
    half_open_permits=st.integers(1, 5),
    half_open_successes=st.integers(1, 5),
    half_open_timeout_ms=st.integers(100, 20_000),
    half_open_on_check=st.booleans(),
)
_few = st.integers(0, 6)
COUNTS = st.builds(
    lambda ok, errors, connect, share, expired: Counts(
        ok=ok,
        errors=errors,
        connect_errors=connect,
        slow=min(ok, share),
        expired=expired,
        trailing=min(errors + connect, share),
        trailing_connect=min(connect, share),
    ),
    *[_few] * 5,
)


@dataclass(frozen=True)
class Hear:
    """Calls of the present epoch, or of one before it."""

    counts: Counts
    is_present: bool


@dataclass(frozen=True)
class Wait:
    """Let time pass; None: until the next transition is due."""

    seconds: float | None


@dataclass(frozen=True)
class Check:
    """A health check passes."""


@dataclass(frozen=True)
class Look:
    """Propose the transition that is due; it may be lost."""

    is_taken: bool


@dataclass(frozen=True)
class NewLeader:
    """Another leader starts with the record alone."""


@dataclass(frozen=True)
class Peers:
    """From now on, this share of the other instances' calls fails."""

    failed: float


ACTIONS = st.one_of(
    st.builds(Peers, st.sampled_from([0.0, 0.3, 1.0])),
    st.builds(Hear, COUNTS, st.sampled_from([True, True, True, False])),
    st.builds(Wait, st.one_of(st.none(), st.floats(0.0, 30.0))),
    st.builds(Wait, st.none()),
    st.just(Check()),
    st.builds(Look, st.sampled_from([True, True, False])),
    st.just(NewLeader()),
)


class Model:
    """The breaker, and what an observer notes about its record."""

    def __init__(self, settings: BreakerSettings, random: float) -> None:
        self.settings = settings
        self._random = random
        self.now_s = 500.0
        self.peer = Peer()
        self.record: Breaker | None = None
        self.breaker = CircuitBreaker(settings, None, self.now_s)
        # When the record was made, by any leader.
        self.since_s = self.now_s
        # Trial calls since it is half open, or since this leader began.
        self.passed = self.failed = 0
        self.is_used = False
        self.unused = 0
        # The last deal since it was closed.
        self.dealt_s: float | None = None
        # The edges that were taken.
        self.seen: set[tuple[BreakerState, Event]] = set()

    @property
    def state(self) -> BreakerState:
        """The record's."""
        return CLOSED if self.record is None else self.record.state

    def do(self, action: object) -> None:
        match action:
            case Hear(counts, is_present):
                self._hear(counts, is_present=is_present)
            case Wait(None):
                self._wait_until_due()
            case Wait(float(seconds)):
                self.now_s += seconds
            case Peers(failed):
                self.peer = Peer((failed, failed), (failed, failed))
            case Check():
                self.breaker.check_passed(self.now_s)
            case Look(is_taken):
                step = self._look()
                if step is not None and is_taken:
                    self._take(step)
            case NewLeader():
                self.breaker = CircuitBreaker(self.settings, self.record, self.now_s)
                self.passed = self.failed = self.unused = 0
                self.is_used = False

    def _hear(self, counts: Counts, *, is_present: bool) -> None:
        epoch = self.breaker.epoch if is_present else self.breaker.epoch - 1
        counted = self.breaker.hear("a", epoch, counts, self.now_s)
        assert counted == (is_present and self.state in (CLOSED, HALF_OPEN))
        if counted and self.state is HALF_OPEN:
            self.is_used = True
            self.passed += counts.ok
            self.failed += counts.errors + counts.connect_errors

    def _wait_until_due(self) -> None:
        due_s = self.breaker.due_s()
        if due_s is None:
            assert self.state is CLOSED
            return
        self.now_s = max(self.now_s, due_s)
        step = self._look()
        if step is None:  # Or the judge would spin.
            later_s = self.breaker.due_s()
            assert later_s is None or later_s > self.now_s
        else:
            self._take(step)

    def _look(self) -> Step | None:
        step = self.breaker.next_step(
            self.now_s, lambda: self._random, peers=lambda: [self.peer]
        )
        if step is None:
            due_s = self.breaker.due_s()
            assert due_s is None or due_s > self.now_s
            return None
        settings = self.settings
        assert step.before is self.state
        assert AFTER[self.state, step.event] is step.after
        is_dealt = step.after is HALF_OPEN
        assert step.permits == (settings.half_open_permits if is_dealt else 0)
        if self.state is OPEN:
            assert step.after is HALF_OPEN
            assert self.now_s - self.since_s >= settings.open_ms / 1_000 - 1e-9
        if is_dealt and self.dealt_s is not None:
            lasted_s = self.now_s - self.dealt_s
            assert lasted_s >= settings.half_open_timeout_ms / 1_000 - 1e-9
        if step.event is Event.PASSED:
            assert self.passed >= settings.half_open_successes
            assert not self.failed
        if step.event is Event.CLEARED:
            assert self.is_used
            assert self.peer != Peer()
        if step.event is Event.UNUSED:
            assert not self.is_used
            assert self.unused + 1 >= UNUSED_ROUNDS or step.ejections == 1
        if step.after is OPEN:
            most = settings.open_max_ms * (1 + settings.jitter_pct / 100)
            assert settings.open_ms <= step.open_ms <= most
            assert step.ejections >= 1
        return step

    def _take(self, step: Step) -> None:
        was_half_open = self.state is HALF_OPEN
        self.seen.add((step.before, step.event))
        epoch = self.breaker.epoch + 256
        self.record = Breaker(
            step.after,
            step.cause,
            0,
            epoch,
            step.ejections,
            step.open_ms,
            limit_ms=step.limit_ms,
        )
        assert self.breaker.follow(self.record, self.now_s)
        self.since_s = self.now_s
        if self.state is HALF_OPEN:
            self.dealt_s = self.now_s
        elif self.state is CLOSED:
            self.dealt_s = None
        if was_half_open and self.state is HALF_OPEN:
            self.unused = 0 if self.is_used else self.unused + 1
        else:
            self.passed = self.failed = self.unused = 0
        self.is_used = False


@hypothesis.settings(max_examples=examples(300))
@hypothesis.given(
    SETTINGS,
    st.floats(0.0, 1.0, exclude_max=True),
    st.lists(ACTIONS, max_size=60),
)
def test_invariants_hold_for_random_calls_and_times(
    settings: BreakerSettings, random: float, actions: list[object]
) -> None:
    """It is never open for less than ``open_ms``. Only passed trial calls, failing
    peers or unused rounds close it. A round deals exactly its permits, and rounds never
    overlap. Each time that is due leads to a step or to a later time.
    """
    model = Model(settings, random)
    for action in actions:
        model.do(action)


def test_the_model_reaches_every_transition_of_the_leader() -> None:
    seen: set[tuple[BreakerState, Event]] = set()
    trip = (Hear(Counts(errors=6, trailing=6), True), Look(True))
    lives = (
        (*trip, Wait(None), Hear(Counts(ok=5), True), Look(True)),
        (*trip, Wait(None), *trip),
        (*trip, Wait(None), Peers(1.0), *trip),
        (*trip, Wait(None), *trip, *[Wait(None)] * 4),
        (*trip, Wait(6.0), Check(), Look(True)),
    )
    for mode in (BreakerMode.ENFORCE, BreakerMode.MONITOR):
        for life in lives:
            model = Model(BreakerSettings(mode=mode, jitter_pct=100), 0.99)
            for action in life:
                model.do(action)
            seen |= model.seen

    by_policy = {key for key in AFTER if key[1] is Event.SWITCHED_OFF}
    by_limit = {key for key in AFTER if key[0] in ("forced_open", "disabled")}
    assert seen == set(AFTER) - by_policy - by_limit
