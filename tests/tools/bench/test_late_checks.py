"""The share of health checks that came late."""

from bench.fakes.instances import Seen
from bench.scenarios.health.checking import late_share


def test_instances_that_were_never_checked_count_as_late() -> None:
    seen = Seen(10.0, 3, 3, 0, gaps_s=[10.0] * 3, waits_s=[1.0] * 3)

    assert late_share(seen, instances=4, every_s=10.0) == 0.25
