"""The circuit breaker of one instance: when it opens, and how it closes again."""

import pytest

from registry.model import Breaker, BreakerState
from registry.routing.breakers.circuit_breaker import LATE_S, CircuitBreaker
from registry.routing.breakers.transitions import AFTER, TRANSITIONS, Event, Step
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.commands import Counts
from registry.state.catalog.limits import MAX_CAUSE_LENGTH
from registry.state.catalog.policies.policy import BreakerMode, BreakerSettings, Window

SETTINGS = BreakerSettings()
CLOSED, OPEN, HALF_OPEN = BreakerState.CLOSED, BreakerState.OPEN, BreakerState.HALF_OPEN
FORCED_OPEN, DISABLED = BreakerState.FORCED_OPEN, BreakerState.DISABLED
MONITOR = BreakerState.MONITOR
FIRST = "; before: 5 errors in a row"


class Followed:
    """A breaker with a catalog that accepts all its transitions."""

    def __init__(
        self,
        settings: BreakerSettings = SETTINGS,
        record: Breaker | None = None,
        *,
        random: float = 0.0,
    ) -> None:
        self.now_s = 1_000.0
        self.breaker = CircuitBreaker(settings, record, self.now_s)
        self._random = random

    def hear(self, counts: Counts, *, epoch: int | None = None) -> bool:
        """Report calls of the present epoch, or of another."""
        breaker = self.breaker
        epoch = breaker.epoch if epoch is None else epoch
        return breaker.hear("a", epoch, counts, self.now_s)

    def look(self) -> Step | None:
        return self.breaker.next_step(self.now_s, lambda: self._random)

    def step(self) -> Step:
        """Make the transition that is due now."""
        step = self.look()
        assert step is not None
        self.follow(
            step.after,
            cause=step.cause,
            open_ms=step.open_ms,
            ejections=step.ejections,
            limit_ms=step.limit_ms,
        )
        return step

    def follow(
        self,
        state: BreakerState,
        *,
        cause: str = "as told",
        ejections: int = 0,
        open_ms: int = 0,
        limit_ms: int = 0,
    ) -> None:
        """Follow a record with a new epoch."""
        epoch = self.breaker.epoch + 256
        record = Breaker(state, cause, 0, epoch, ejections, open_ms, limit_ms=limit_ms)
        assert self.breaker.follow(record, self.now_s)

    def due_step(self) -> Step:
        """Make the next transition at the time when it is due."""
        due_s = self.breaker.due_s()
        assert due_s is not None
        self.now_s = due_s
        return self.step()

    def is_blank(self) -> bool:
        assert self.look() is None
        return self.breaker.is_blank

    def trip(self) -> Step:
        """Open it by errors in a row."""
        self.hear(Counts(errors=5, trailing=5))
        return self.step()

    def half_open(self) -> None:
        """Open it, and wait until its time is over."""
        self.trip()
        assert self.due_step().after is HALF_OPEN


@pytest.mark.parametrize(
    ("counts", "cause"),
    [
        (Counts(errors=5, trailing=5), "5 errors in a row"),
        (
            Counts(connect_errors=3, trailing=3, trailing_connect=3),
            "3 connect errors in a row",
        ),
        (
            Counts(ok=46, errors=74, trailing=1),
            "61 % of 120 calls failed; the limit is 50 %",
        ),
        (Counts(ok=20, slow=19), "95 % of 20 calls were slow; the limit is 90 %"),
    ],
)
def test_each_threshold_opens_the_breaker(counts: Counts, cause: str) -> None:
    followed = Followed()
    followed.hear(counts)

    step = followed.look()

    assert step is not None
    assert (step.before, step.after, step.cause) == (CLOSED, OPEN, cause)
    assert (step.ejections, step.open_ms, step.permits) == (1, 5_000, 0)


@pytest.mark.parametrize(
    "counts",
    [
        Counts(errors=4, trailing=4),
        Counts(connect_errors=2, trailing=2, trailing_connect=2),
        Counts(ok=10, errors=9, trailing=1),
        Counts(ok=51, errors=49, trailing=1),
        Counts(ok=100, slow=89),
        Counts(ok=19, slow=19),
        Counts(expired=1_000),
    ],
)
def test_below_the_thresholds_it_stays_closed(counts: Counts) -> None:
    followed = Followed()
    followed.hear(counts)

    assert followed.look() is None
    followed.now_s = followed.breaker.due_s() or followed.now_s
    assert followed.look() is None
    assert followed.breaker.due_s() is None


def test_it_can_be_dropped_once_it_knows_no_more_than_a_new_one() -> None:
    followed = Followed()
    assert followed.is_blank()
    followed.hear(Counts(ok=5, errors=1))
    assert not followed.is_blank()
    followed.now_s += 31.0
    assert followed.is_blank()

    followed.hear(Counts(errors=1, trailing=1))
    followed.now_s += 31.0
    assert not followed.is_blank()
    followed.follow(CLOSED, ejections=1, open_ms=5_000)
    assert not followed.is_blank()
    followed.follow(OPEN, open_ms=5_000)
    assert not followed.is_blank()


def test_a_threshold_of_0_is_switched_off() -> None:
    settings = BreakerSettings(
        consecutive_errors=0,
        consecutive_connect_errors=0,
        failure_rate_pct=0,
        slow_rate_pct=0,
    )
    followed = Followed(settings)
    followed.hear(Counts(ok=10, slow=10, connect_errors=1_000, trailing=1_000))

    assert followed.look() is None


def test_slow_calls_are_not_failures() -> None:
    followed = Followed(BreakerSettings(slow_rate_pct=0))
    followed.hear(Counts(ok=100, slow=100))

    assert followed.look() is None


def test_mode_monitor_reports_without_cutting_off() -> None:
    followed = Followed(BreakerSettings(mode=BreakerMode.MONITOR))
    step = followed.trip()
    assert (step.event, step.after, step.open_ms) == (Event.WATCHED, MONITOR, 5_000)

    assert followed.due_step().after is CLOSED
    assert followed.now_s == 1_005.0


def test_mode_disabled_ignores_all_calls() -> None:
    followed = Followed(BreakerSettings(mode=BreakerMode.DISABLED))

    assert not followed.hear(Counts(errors=100, trailing=100))
    assert followed.look() is None


@pytest.mark.parametrize("state", [OPEN, HALF_OPEN, MONITOR])
def test_disabling_it_closes_it_at_once(state: BreakerState) -> None:
    followed = Followed()
    followed.follow(state, open_ms=5_000)
    followed.breaker.change_settings(BreakerSettings(mode=BreakerMode.DISABLED))

    assert followed.breaker.due_s() == followed.now_s
    step = followed.step()
    assert (step.event, step.after) == (Event.SWITCHED_OFF, CLOSED)
    assert step.cause == "the policy's mode is disabled"


@pytest.mark.parametrize("state", [OPEN, HALF_OPEN])
def test_mode_monitor_closes_an_open_breaker(
    state: BreakerState,
) -> None:
    followed = Followed()
    followed.follow(state, open_ms=5_000)
    followed.breaker.change_settings(BreakerSettings(mode=BreakerMode.MONITOR))

    assert followed.step().after is CLOSED


def test_mode_enforce_ends_the_state_monitor() -> None:
    followed = Followed(BreakerSettings(mode=BreakerMode.MONITOR))
    followed.follow(MONITOR, ejections=6, open_ms=300_000)
    followed.breaker.change_settings(BreakerSettings())

    assert followed.breaker.due_s() == followed.now_s
    assert followed.step().cause == "the policy's mode is enforce"
    assert followed.trip().after is OPEN


@pytest.mark.parametrize("state", [FORCED_OPEN, DISABLED])
def test_a_forced_state_holds_until_its_time_limit(state: BreakerState) -> None:
    followed = Followed()
    followed.follow(state, limit_ms=60_000)
    followed.hear(Counts(ok=1_000))
    followed.breaker.check_passed(followed.now_s + 30.0)
    followed.now_s += 59.9
    assert followed.look() is None

    step = followed.due_step()
    assert (step.event, step.after) == (Event.OVER, CLOSED)
    assert step.cause == "the time limit ended after 60.0 s"
    followed.follow(state)
    assert followed.breaker.due_s() is None


def test_a_known_epoch_changes_nothing() -> None:
    followed = Followed()
    followed.trip()
    record = Breaker(OPEN, "other words", 0, followed.breaker.epoch, open_ms=5_000)

    assert not followed.breaker.follow(record, followed.now_s + 3.0)
    assert followed.breaker.due_s() == 1_005.0


def test_a_new_epoch_resets_the_counts() -> None:
    followed = Followed()
    followed.hear(Counts(errors=4, trailing=4))
    followed.follow(CLOSED)
    followed.hear(Counts(errors=1, trailing=1))

    assert followed.look() is None


def test_changed_thresholds_apply_to_earlier_calls() -> None:
    followed = Followed()
    followed.hear(Counts(errors=4, trailing=4))
    followed.breaker.change_settings(BreakerSettings(consecutive_errors=4))
    assert followed.step().cause == "4 errors in a row"

    other = Followed()
    other.hear(Counts(errors=5, trailing=5))
    other.breaker.change_settings(BreakerSettings(window=Window(size=10_000)))
    assert other.look() is None


def test_causes_have_a_maximum_length() -> None:
    followed = Followed()
    followed.hear(Counts(errors=10**300, trailing=10**300))
    step = followed.look()

    assert step is not None
    assert len(step.cause) <= MAX_CAUSE_LENGTH


def test_it_stays_open_for_its_full_time() -> None:
    followed = Followed()
    followed.trip()
    followed.now_s += 4.999
    assert followed.look() is None

    step = followed.due_step()
    assert (step.after, step.cause) == (
        HALF_OPEN,
        f"the waiting time ended after 5.0 s{FIRST}",
    )
    assert step.permits == 3


def test_calls_do_not_count_while_it_is_open() -> None:
    followed = Followed()
    followed.trip()

    assert not followed.hear(Counts(ok=1_000))
    assert followed.look() is None


def test_each_opening_lasts_longer_up_to_the_maximum() -> None:
    followed = Followed(BreakerSettings(open_max_ms=60_000))
    lasted = [followed.trip().open_ms]
    for _ in range(5):
        assert followed.due_step().after is HALF_OPEN
        followed.hear(Counts(errors=1, trailing=1))
        lasted.append(followed.step().open_ms)
    assert lasted == [5_000, 10_000, 20_000, 40_000, 60_000, 60_000]

    followed.follow(HALF_OPEN, ejections=100_000, open_ms=60_000)
    followed.hear(Counts(errors=1, trailing=1))
    assert followed.step().open_ms == 60_000


def test_jitter_is_only_added() -> None:
    assert Followed(random=0.0).trip().open_ms == 5_000
    assert Followed(random=0.5).trip().open_ms == 5_250


def test_a_quiet_time_shortens_the_next_opening() -> None:
    followed = Followed()
    followed.follow(CLOSED, ejections=3, open_ms=20_000)
    followed.now_s += 40.0

    step = followed.trip()
    assert (step.ejections, step.open_ms) == (2, 10_000)


def test_it_stays_open_longer_if_it_opens_again_soon() -> None:
    followed = Followed()
    followed.half_open()
    followed.hear(Counts(ok=3))
    closing = followed.step()
    assert (closing.after, closing.ejections) == (CLOSED, 1)
    followed.now_s += 4.9

    assert followed.trip().open_ms == 10_000


def test_a_passed_check_ends_the_back_off_but_not_open_ms() -> None:
    followed = Followed()
    followed.follow(OPEN, ejections=4, open_ms=40_000)
    followed.now_s += 4.9
    followed.breaker.check_passed(followed.now_s)
    assert followed.look() is None
    followed.now_s += 0.2
    followed.breaker.check_passed(followed.now_s)

    assert followed.breaker.due_s() == followed.now_s
    step = followed.step()
    assert (step.event, step.after) == (Event.CHECKED, HALF_OPEN)
    assert step.cause == "a health check passed after 5.1 s; before: as told"
    assert step.ejections == 4


def test_a_policy_can_ignore_passed_checks() -> None:
    followed = Followed(BreakerSettings(half_open_on_check=False))
    followed.follow(OPEN, open_ms=40_000)
    followed.now_s += 20.0
    followed.breaker.check_passed(followed.now_s)

    assert followed.look() is None


def test_enough_passed_trial_calls_close_it() -> None:
    followed = Followed()
    followed.half_open()
    followed.hear(Counts(ok=2))
    assert followed.look() is None
    followed.hear(Counts(ok=1))

    step = followed.step()
    assert (step.after, step.cause) == (CLOSED, "3 of 3 trial calls passed")


def test_one_failed_trial_call_opens_it_again() -> None:
    followed = Followed()
    followed.half_open()
    followed.hear(Counts(ok=2, errors=1))

    step = followed.step()
    assert (step.event, step.after) == (Event.FAILED, OPEN)
    assert (step.ejections, step.open_ms) == (2, 10_000)
    assert step.cause == f"1 of 3 trial calls failed{FIRST}"


def test_the_first_cause_stays_until_it_closes() -> None:
    followed = Followed()
    followed.half_open()
    for _ in range(10):
        followed.hear(Counts(ok=1))
        steps = [followed.due_step()]
        followed.hear(Counts(errors=1))
        steps += [followed.step(), followed.due_step()]

        assert [step.after for step in steps] == [HALF_OPEN, OPEN, HALF_OPEN]
        for step in steps:
            assert step.cause.endswith(FIRST)
            assert step.cause.count("before") == 1
            assert kind_of(step.cause) is CauseKind.BREAKER

    followed.hear(Counts(ok=3))
    assert followed.step().cause == "3 of 3 trial calls passed"


def test_slow_trial_calls_open_it_again() -> None:
    followed = Followed()
    followed.half_open()
    followed.hear(Counts(ok=3, slow=3))

    step = followed.step()
    assert step.after is OPEN
    assert step.cause == f"100 % of 3 trial calls were slow; the limit is 90 %{FIRST}"


def test_calls_of_another_epoch_do_not_count() -> None:
    followed = Followed()
    followed.half_open()

    assert not followed.hear(Counts(ok=3), epoch=0)
    assert followed.look() is None


def test_a_new_round_of_trial_calls_follows_a_timeout() -> None:
    followed = Followed()
    followed.half_open()
    followed.hear(Counts(ok=2, expired=1))
    began_s = followed.now_s

    step = followed.due_step()
    assert (step.event, step.after, step.permits) == (Event.OVER, HALF_OPEN, 3)
    assert step.cause == f"2 of 3 trial calls passed; waiting for more{FIRST}"
    assert followed.now_s == began_s + 10.0 + LATE_S
    followed.hear(Counts(ok=1))
    assert followed.step().after is CLOSED


def test_one_unused_round_closes_it_and_later_only_three() -> None:
    followed = Followed()
    followed.half_open()
    assert followed.due_step().event is Event.UNUSED
    followed.half_open()

    assert followed.due_step().after is HALF_OPEN
    assert followed.due_step().after is HALF_OPEN
    step = followed.due_step()
    assert (step.event, step.after) == (Event.UNUSED, CLOSED)


@pytest.mark.parametrize("counts", [Counts(expired=1), Counts(ok=1), Counts()])
def test_any_trial_call_counts_as_use(counts: Counts) -> None:
    followed = Followed()
    followed.follow(HALF_OPEN, ejections=2)
    followed.due_step()
    followed.due_step()
    followed.hear(counts)

    states = [followed.due_step().after for _ in range(4)]
    assert states == [HALF_OPEN, HALF_OPEN, HALF_OPEN, CLOSED]


def test_after_a_failed_trial_call_it_waits_for_the_others() -> None:
    followed = Followed(BreakerSettings(open_ms=500))
    followed.half_open()
    dealt_s = followed.now_s
    followed.now_s += 1.0
    followed.hear(Counts(errors=1, trailing=1))
    assert followed.step().open_ms == 1_000
    followed.now_s += 5.0
    followed.breaker.check_passed(followed.now_s)
    assert followed.look() is None

    assert followed.due_step().after is HALF_OPEN
    assert followed.now_s == dealt_s + 10.0 + LATE_S


def test_a_new_leader_waits_for_all_trial_calls_to_end() -> None:
    record = Breaker(
        OPEN, "1 of 1 trial calls failed", 0, 512, 2, open_ms=500, limit_ms=10_000
    )
    followed = Followed(record=record)

    assert followed.breaker.due_s() == followed.now_s + 10.0 + LATE_S


def test_a_shorter_timeout_applies_from_the_next_round() -> None:
    followed = Followed()
    followed.half_open()
    dealt_s = followed.now_s
    followed.hear(Counts(ok=1))
    followed.breaker.change_settings(BreakerSettings(half_open_timeout_ms=1_000))
    assert followed.due_step().limit_ms == 1_000
    assert followed.now_s == dealt_s + 10.0 + LATE_S

    followed.due_step()
    assert followed.now_s == dealt_s + 10.0 + LATE_S + 1.0 + LATE_S


def test_a_new_leader_keeps_the_timeout_of_the_round() -> None:
    permits = (("a", 2),)
    record = Breaker(
        HALF_OPEN, "open for 5.0 s", 0, 512, permits=permits, limit_ms=8_000
    )
    shorter = BreakerSettings(half_open_timeout_ms=2_000)
    breaker = CircuitBreaker(shorter, record, 100.0)

    assert breaker.next_step(100.0 + 8.0 + LATE_S - 0.01, lambda: 0.0) is None
    next_round = breaker.next_step(100.0 + 8.0 + LATE_S, lambda: 0.0)
    assert next_round is not None
    assert (next_round.after, next_round.limit_ms) == (HALF_OPEN, 2_000)

    breaker.hear("ann", 512, Counts(errors=1, trailing=1), 101.0)
    failed = breaker.next_step(101.0, lambda: 0.0)
    assert failed is not None
    assert (failed.after, failed.limit_ms) == (OPEN, 8_000), "others may be under way"


def test_a_new_leader_counts_the_time_in_full() -> None:
    record = Breaker(OPEN, "5 errors in a row", 0, 512, ejections=1, open_ms=5_000)
    followed = Followed(record=record)

    assert followed.breaker.due_s() == followed.now_s + 5.0
    followed.now_s += 4.9
    assert followed.look() is None


def test_a_transition_leads_to_every_state() -> None:
    assert {transition.after for transition in TRANSITIONS} == set(BreakerState)


def test_an_open_breaker_closes_only_after_trials_or_by_its_policy() -> None:
    closing = {key for key, after in AFTER.items() if after is CLOSED}

    assert closing == {
        (HALF_OPEN, Event.PASSED),
        (HALF_OPEN, Event.CLEARED),
        (HALF_OPEN, Event.UNUSED),
        (MONITOR, Event.OVER),
        (FORCED_OPEN, Event.OVER),
        (DISABLED, Event.OVER),
        (OPEN, Event.SWITCHED_OFF),
        (HALF_OPEN, Event.SWITCHED_OFF),
        (MONITOR, Event.SWITCHED_OFF),
    }


@pytest.mark.parametrize("ok", [0, 1])
def test_after_closing_untried_a_failed_first_call_opens_it_for_longer(ok) -> None:
    followed = Followed()
    followed.half_open()
    assert followed.due_step().event is Event.UNUSED
    followed.now_s += 30
    followed.hear(Counts(ok=ok, errors=1, trailing=1))

    step = followed.look()
    assert (step and step.open_ms) == (None if ok else 10_000)


def test_older_successes_of_other_replicas_do_not_end_a_complete_row() -> None:
    followed = Followed()
    followed.hear(Counts(errors=4, trailing=4))
    followed.breaker.window.add("second", Counts(errors=1, trailing=1), followed.now_s)
    followed.hear(Counts(ok=1))

    assert followed.step().cause == "5 errors in a row"


def test_a_new_leader_closes_it_untried_only_after_a_round_of_its_own() -> None:
    followed = Followed(record=Breaker(HALF_OPEN, "", 0, 512, 1, limit_ms=10_000))

    assert [followed.due_step().after for _ in range(2)] == [HALF_OPEN, CLOSED]
