"""How many checks a second stay on time: `check-rate`."""

import time

from msgspec.structs import replace

from bench.fakes.instances import FakeInstances, fake_instances
from bench.load.sockets import RequestFailed
from bench.peers.peer import Peer
from bench.runs.results import Figure, Outcome, figure
from bench.scenarios.health import checking
from bench.scenarios.sides import OURS
from bench.scenarios.stage import Stage

NAME = "check-rate"
WORKLOAD = (
    "Three durable replicas check more and more instances every 2 s, on new "
    "connections, until over 1 % of the checks reach their instance over 0.2 s late, "
    "three times at one size. The replicas share all cores with the instances"
)
# With the usual interval, the steps would take a quarter of an hour.
INTERVAL_S = 2.0
FIRST_INSTANCES = 1_500
# The steps get smaller once the loop or the workers use so much of a core.
GROWTH, BUSY_GROWTH, BUSY = 1.5, 1.15, 0.55
TRIES = 3
# No further step begins after this time.
LONGEST_S = 100.0


def run(stage: Stage) -> Outcome:
    """Find the highest rate."""
    every_s = checking.QUICK_INTERVAL_S if stage.quick else INTERVAL_S
    with (
        fake_instances() as fakes,
        checking.cluster(stage, OURS, checking.settings(every_s)) as peer,
    ):
        found = _highest(stage, peer, fakes, every_s)
        absent = checking.full_tracking()
    return Outcome(NAME, WORKLOAD, figures=(found,), absent=absent)


def _highest(stage: Stage, peer: Peer, fakes: FakeInstances, every_s: float) -> Figure:
    count, size = 0, checking.QUICK_INSTANCES if stage.quick else FIRST_INSTANCES
    best_per_s, note = 0.0, "no limit was reached"
    until_s = time.monotonic() + (every_s if stage.quick else LONGEST_S)
    while time.monotonic() < until_s:
        try:
            checking.register(peer, fakes, range(count, size), every_s)
        except (RequestFailed, OSError) as error:
            note = f"growing to {size:,} instances failed: {error}"
            break
        count = size
        period, late = _step(stage, peer, fakes, count, every_s)
        if late > checking.LATE_SHARE:
            note = f"{late:.1%} were late at {period}"
            break
        best_per_s = period.rate_per_s
        is_busy = max(period.cores.loop, period.cores.workers) > BUSY
        size = round(count * (BUSY_GROWTH if is_busy else GROWTH))
    found = figure(f"{peer.name}: checks on time", [best_per_s], "/s")
    return replace(found, note=note)


def _step(
    stage: Stage, peer: Peer, fakes: FakeInstances, count: int, every_s: float
) -> tuple[checking.Period, float]:
    """Return the last try at one size, and its share of late checks."""
    time.sleep(every_s)  # New instances are checked more often at first.
    meter = checking.Meter(peer, fakes, checking.leader_pid(peer))
    for _ in range(TRIES):
        time.sleep(2 * every_s)
        period = meter.take()
        late = checking.late_share(period.seen, count, every_s)
        stage.tell(f"{peer.name}, {count:,} instances: {late:.1%} late of {period}")
        if late <= checking.LATE_SHARE:
            break
    return period, late
