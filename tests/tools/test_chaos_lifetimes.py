"""The chaos run knows how often an instance may leave the list."""

from tests.programs.chaos.checkers.lifetimes import BEATING, lifetimes
from tests.programs.chaos.evidence import DONE, UNKNOWN, Call, Evidence, Life, Run

ID = "beating:0"


def reasons(*calls: tuple[float, str]) -> int:
    """Count the reasons to leave of an instance that is silent from second 10 on."""
    records = [
        Call("client", "a", "register", BEATING, 0.0, 0.1, DONE, service_id=ID),
        *(
            Call(
                "client",
                "a",
                "heartbeat",
                BEATING,
                at_s,
                at_s + 0.1,
                out,
                service_id=ID,
            )
            for at_s, out in calls
        ),
    ]
    lives = [
        Life(0.1, "beats", BEATING, "h:1", ID),
        Life(10.0, "silent", BEATING, "h:1", ID),
    ]
    run = Run("processes", 1, ("a",), ttl_s=3.0, began_s=0.0)
    (life,) = lifetimes(Evidence([run, *records, *lives]), BEATING)
    return len(life.falls)


def test_silent_instance_leaves_once() -> None:
    beats = [(float(second), DONE) for second in range(1, 10)]

    assert reasons(*beats) == 1


def test_heartbeat_without_an_answer_may_arrive_late_and_begin_another_lease() -> None:
    beats = [(float(second), DONE) for second in range(1, 9)]

    assert reasons(*beats, (9.0, UNKNOWN)) == 2
