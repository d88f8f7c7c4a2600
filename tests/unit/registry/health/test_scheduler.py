"""Each instance is probed when it is due, and a limited number at once."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import pairwise
from random import Random

import pytest

from registry.health.scheduler import MAX_GROUP, SPARE_BUCKETS, Scheduler
from registry.model import ServiceName
from registry.ports import ProbeResult, ProbeTarget
from registry.state.catalog.commands import Key
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import PASSED, FakeProber, VirtualClock


def _key(port: int) -> Key:
    return (ServiceName("web"), "h", port)


class Checks:
    """An owner that notes results, and enters again after ``again_s``."""

    def __init__(self, *, max_at_once: int = 1_024, again_s: float = 0.0) -> None:
        self.prober = FakeProber()
        self.clock = VirtualClock()
        self.results: list[tuple[float, int, str]] = []
        self.scheduler = Scheduler(
            owner=self,
            prober=self.prober,
            clock=self.clock,
            max_at_once=max_at_once,
        )
        self._again_s = again_s

    def target(self, key: Key) -> ProbeTarget | None:
        """Probe everything."""
        return ProbeTarget("http", key[1], key[2], "/", timeout_s=5.0)

    def probed(self, key: Key, result: ProbeResult, started_s: float) -> None:
        """Note the result."""
        now_s = round(self.clock.now_s(), 2)
        self.results.append((now_s, key[2], result.cause))
        if self._again_s:
            self.enter(key[2], started_s + self._again_s)

    def enter(self, port: int, due_s: float, *, is_ailing: bool = False) -> None:
        """Enter an instance."""
        self.scheduler.enter(_key(port), due_s, is_ailing=is_ailing)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Run the scheduler."""
        task = asyncio.create_task(self.scheduler.run())
        try:
            yield
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


@virtually
async def test_instances_are_probed_when_they_are_due() -> None:
    checks = Checks()
    async with checks.running():
        checks.enter(1, 3.0)
        checks.enter(2, 1.0)
        await asyncio.sleep(0.5)
        checks.enter(3, 0.6)
        await asyncio.sleep(5.0)

    assert [(at_s, port) for at_s, port, _ in checks.results] == [
        (0.6, 3),
        (1.0, 2),
        (3.0, 1),
    ]


@virtually
async def test_repeated_registrations_leave_no_empty_buckets() -> None:
    checks = Checks()
    async with checks.running():
        for n in range(10 * SPARE_BUCKETS):
            checks.enter(1, 3_600.0 + n)

    assert checks.scheduler.buckets <= SPARE_BUCKETS + 2


@virtually
async def test_entering_again_moves_an_instance_and_dropping_removes_it() -> None:
    checks = Checks()
    async with checks.running():
        checks.enter(1, 1.0)
        checks.enter(1, 4.0)
        checks.enter(2, 1.0)
        checks.scheduler.drop(_key(2))
        await asyncio.sleep(10.0)

    assert [(at_s, port) for at_s, port, _ in checks.results] == [(4.0, 1)]


@virtually
async def test_probe_by_never_delays_a_probe() -> None:
    checks = Checks()
    async with checks.running():
        checks.enter(1, 9.0)
        checks.enter(2, 0.5)
        for port in (1, 2, 3):
            checks.scheduler.probe_by(_key(port), 2.0, is_ailing=True)
        await asyncio.sleep(10.0)

    assert [(at_s, port) for at_s, port, _ in checks.results] == [(0.5, 2), (2.0, 1)]


@virtually
async def test_entering_again_cancels_the_probe_in_flight() -> None:
    checks = Checks()
    checks.prober.delays_s[1] = 2.0
    async with checks.running():
        checks.enter(1, 0.0)
        await asyncio.sleep(1.0)
        checks.enter(1, 1.0)
        await asyncio.sleep(1.5)
        assert checks.results == []
        await asyncio.sleep(1.0)

    assert len(checks.results) == 1
    assert len(checks.prober.asked) == 2


@virtually
async def test_number_of_probes_in_flight_is_limited() -> None:
    checks = Checks(max_at_once=10)
    for port in range(100):
        checks.prober.delays_s[port] = 1.0
        checks.enter(port, 0.0)
    async with checks.running():
        await asyncio.sleep(5.5)
        counters = checks.scheduler.counters()
        await asyncio.sleep(10.0)

    assert checks.prober.max_under_way == 10
    assert len(checks.results) == 100
    assert counters["registry_health_checks_under_way"] == 10
    assert counters["registry_health_checks_scheduled"] == 50
    assert 5.4 < counters["registry_health_check_lag_seconds"] < 5.6


@virtually
async def test_ailing_instances_leave_an_eighth_of_the_room_to_others() -> None:
    checks = Checks(max_at_once=16)
    for port in range(100):
        checks.prober.delays_s[port] = 5.0
        checks.enter(port, 0.0, is_ailing=True)
    async with checks.running():
        await asyncio.sleep(1.0)
        assert checks.prober.under_way == 14
        checks.enter(1000, 1.0)
        await asyncio.sleep(0.1)

    assert [port for _, port, _ in checks.results] == [1000]


@virtually
async def test_overload_does_not_starve_an_ailing_instance() -> None:
    checks = Checks(max_at_once=2, again_s=1.0)
    for port in range(6):
        checks.prober.delays_s[port] = 1.0
        checks.enter(port, 0.0)
    checks.enter(1000, 0.5, is_ailing=True)
    async with checks.running():
        await asyncio.sleep(3.5)

    assert checks.prober.times(1000) == [3.0]


@virtually
async def test_many_due_instances_do_not_block_the_loop() -> None:
    checks = Checks()
    for port in range(5_000):
        checks.enter(port, 0.0)
    turns = 0
    async with checks.running():
        while len(checks.results) < 5_000:
            await asyncio.sleep(0)
            turns += 1

    assert turns > 20


@virtually
async def test_random_operations_lose_no_instance() -> None:
    random = Random(7)
    checks = Checks(max_at_once=8)
    due: dict[int, float] = {}
    async with checks.running():
        for _ in range(3_000):
            now_s, port = checks.clock.now_s(), random.randrange(40)
            checks.prober.delays_s[port] = random.choice((0.0, 0.1, 2.0))
            at_s = now_s + random.random() * 5
            if random.random() < 0.3:
                checks.scheduler.drop(_key(port))
                due.pop(port, None)
            elif random.random() < 0.3:
                checks.scheduler.probe_by(_key(port), at_s, is_ailing=True)
            else:
                checks.enter(port, at_s, is_ailing=random.random() < 0.5)
                due[port] = now_s
            await asyncio.sleep(random.choice((0.0, 0.02)))
        await asyncio.sleep(100.0)

    last = {port: at_s for at_s, port, _ in checks.results}
    assert all(last[port] >= round(entered_s, 2) for port, entered_s in due.items())
    assert set(checks.scheduler.counters().values()) == {0.0}
    assert checks.prober.max_under_way <= 8


@virtually
async def test_dropped_probe_makes_room_for_another() -> None:
    checks = Checks(max_at_once=1)
    async with checks.running():
        for port in range(5):
            checks.prober.delays_s[port] = 100.0
            checks.enter(port, 0.0)
            await asyncio.sleep(0)
            checks.scheduler.drop(_key(port))
        await asyncio.sleep(1.0)
        checks.enter(9, 1.0)
        await asyncio.sleep(1.0)

    assert [port for _, port, _ in checks.results] == [9]


async def _starts(dues_s):
    checks, starts_s = Checks(), {}
    checks.probed = lambda key, _, started_s: starts_s.update({key[2]: started_s})
    for port, due_s in enumerate(dues_s):
        checks.enter(port, due_s)
    async with checks.running():
        await asyncio.sleep(max(dues_s) + 1)
    return [starts_s[port] for port in range(len(dues_s))]


@virtually
async def test_group_moves_a_check_by_about_a_hundredth_and_never_back():
    random = Random(1)
    dues_s = [10 ** random.uniform(-2, 3) for _ in range(1_000)]

    for due_s, started_s in zip(dues_s, await _starts(dues_s), strict=True):
        assert -0.001 <= due_s - started_s <= max(0.005, due_s / 90)


@virtually
async def test_checks_begin_in_groups_of_a_limited_size():
    few = [30 + n / 333 for n in range(333)]
    many = [40 + n / 3_000 for n in range(600)]

    starts_s = [round(at_s, 2) for at_s in await _starts(few + many)]

    assert len(set(starts_s[:333])) == 10
    assert max(Counter(starts_s).values()) <= MAX_GROUP


@virtually
async def test_check_in_a_group_keeps_its_interval():
    checks = Checks(again_s=10.0)
    checks.enter(1, 0.077)
    async with checks.running():
        await asyncio.sleep(1_000)

    gaps_s = {round(b[0] - a[0], 2) for a, b in pairwise(checks.results[1:])}
    assert gaps_s == {10.0}


@pytest.mark.parametrize(
    ("path", "turn_s", "most"),
    [("/", 0.0, 2), ("/", 0.01, 16), ("https://h/", 0.01, 4)],
)
def test_turn_starts_few_probes_unless_the_loop_is_busy(path, turn_s, most):
    @virtually
    async def run():
        checks, counts = Checks(), [0]
        checks.target = lambda key: ProbeTarget("http", "h", key[2], path, 5.0)
        for port in range(64):
            checks.enter(port, 0.0)
        async with checks.running():
            while counts[-1] < 64:
                await asyncio.sleep(0)
                asyncio.get_running_loop().advance(turn_s)
                counts.append(len(checks.prober.asked))
        assert max(b - a for a, b in pairwise(counts)) == most

    run()


@virtually
async def test_probe_in_a_worker_needs_no_task_and_ends_with_the_scheduler():
    checks, futures = Checks(), [asyncio.Future() for _ in range(3)]
    checks.prober.probe = lambda target: futures[target.port]
    async with checks.running():
        tasks = asyncio.all_tasks()
        for port in range(3):
            checks.enter(port, 0.0)
        await asyncio.sleep(1.0)
        assert asyncio.all_tasks() == tasks
        futures[0].set_result(PASSED)
        futures[1].set_result(PASSED)
        checks.scheduler.drop(_key(1))
        await asyncio.sleep(1.0)

    assert [port for _, port, _ in checks.results] == [0]
    assert futures[2].cancelled()


@virtually
async def test_exception_of_the_owner_ends_the_scheduler():
    checks = Checks()
    checks.probed = lambda *_: 1 / 0
    checks.enter(1, 0.0)

    with pytest.raises(ZeroDivisionError):
        await asyncio.wait_for(checks.scheduler.run(), 10)
