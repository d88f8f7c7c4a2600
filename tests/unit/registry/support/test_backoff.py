from registry.support.backoff import Backoff


def test_pauses_double_up_to_the_longest_until_a_reset():
    backoff = Backoff(1.0, 5.0, lambda: 1.0)
    assert [backoff.next_s() for _ in range(5)] == [1, 2, 4, 5, 5]
    backoff.reset()
    assert backoff.next_s() == 1


def test_jitter_takes_at_most_half_and_the_longest_pause_also_limits_the_first():
    assert Backoff(8.0, 4.0, lambda: 0.0).next_s() == 2
