"""Which replica a client uses, how often it retries, and its own writes."""

from registry.client.asking.replicas import OwnWrites, Replicas, RetryBudget

A, B, C = "http://a", "http://b", "http://c"


def replicas(*urls: str, first: int = 0) -> Replicas:
    """Return replicas of which a given one is asked first; nothing is drawn after."""
    draws = iter([first / len(urls)])
    return Replicas(urls, lambda: next(draws, 1.0))


def test_client_stays_with_a_replica_that_answers() -> None:
    some = replicas(A, B, C, first=1)

    assert [some.choose(now_s) for now_s in (0.0, 5.0, 900.0)] == [(B, 0.0)] * 3


def test_client_changes_to_another_replica_after_a_failure() -> None:
    some = replicas(A, B, C)
    some.failed(A, 0.0)

    assert some.choose(0.0) == (B, 0.0)
    assert some.choose(60.0) == (B, 0.0)


def test_if_all_replicas_are_paused_the_first_one_back_is_used() -> None:
    some = replicas(A, B)
    some.failed(A, 0.0)
    some.failed(B, 0.05)

    assert some.choose(0.05) == (A, 0.05)


def test_single_replica_is_used_again_after_its_pause() -> None:
    one = replicas(A)
    rests = []
    now_s = 0.0
    for _ in range(6):
        one.failed(A, now_s)
        rests.append(one.choose(now_s)[1])
        now_s += rests[-1]

    assert [round(rest_s, 3) for rest_s in rests] == [0.1, 0.2, 0.4, 0.8, 1.0, 1.0]


def test_simultaneous_failures_count_once() -> None:
    one = replicas(A)
    for _ in range(100):
        one.failed(A, 0.0)

    assert one.choose(0.0) == (A, 0.1)


def test_overloaded_replica_is_paused_for_longer() -> None:
    one = replicas(A)
    one.failed(A, 0.0, busy_with="services")
    assert one.choose(0.0, "services") == (A, 1.0)


def test_replica_that_refuses_lists_still_gets_heartbeats() -> None:
    one = replicas(A)
    one.failed(A, 0.0, busy_with="services")
    assert one.choose(0.0, "heartbeat") == (A, 0.0)
    one.worked(A, "heartbeat")
    assert one.choose(0.0, "services") == (A, 1.0)
    one.worked(A, "services")
    assert one.choose(0.0, "services") == (A, 0.0)


def test_replica_without_a_leader_is_the_last_choice() -> None:
    some = replicas(A, B)

    assert some.mark_stale(A, 0.0)
    assert some.choose(0.0) == (B, 0.0)
    assert not some.mark_stale(B, 0.0)
    assert some.choose(0.0)[1] == 0.0


def test_retry_budget_runs_out_and_refills() -> None:
    budget = RetryBudget()
    at_once = sum(budget.spend(0.0, within_s=0.0) == 0.0 for _ in range(100))
    later = sum(budget.spend(10.0 + i / 100, within_s=0.0) == 0.0 for i in range(200))

    assert at_once == 10
    assert later == 10 + 2 * RetryBudget.PER_S - 1


def test_retry_waits_for_the_budget_if_the_call_has_time() -> None:
    budget = RetryBudget()
    for _ in range(10):
        budget.spend(0.0, within_s=0.0)

    assert budget.spend(0.0, within_s=1.0) == 0.25
    assert budget.spend(0.0, within_s=1.0) == 0.5
    assert budget.spend(0.0, within_s=0.1) is None


def test_reads_include_the_newest_own_write() -> None:
    writes = OwnWrites()
    writes.wrote(12, before=0)
    writes.wrote(10, before=0)

    assert writes.min_index == 12


def test_smaller_index_of_a_later_write_means_a_new_cluster() -> None:
    writes = OwnWrites()
    writes.wrote(5000, before=0)
    writes.renewed(5100, before=5000)
    assert writes.min_index == 5000
    writes.renewed(7, before=5000)

    assert writes.min_index == 7
