"""Workers and kept TLS connections count as the replica's memory, and give way."""

import pytest

from registry.health.probes.prober import MAX_KEPT
from registry.limits.budgets.cache import Cache
from registry.node.check_memory import CLOSED_AT_ONCE, CheckMemory
from registry.node.memory_keeper import MemoryKeeper
from registry.state.keys.limits import MIB
from tests.unit.registry.routing.traffic.figures_world import World

pytestmark = pytest.mark.usefixtures("own_caches")


class Checks:
    """Stands in for the pool and the connections of a replica with 512 MiB."""

    def __init__(self, replica_mib: int, *workers_mib: int) -> None:
        self.pids = lambda: range(len(workers_mib))
        self.tls_count = MAX_KEPT
        replica = World(replicas="a").a
        self.keeper = MemoryKeeper(
            replica.context,
            512 * MIB,
            replica.traffic,
            (),
            measure=lambda: replica_mib * MIB,
            checks=CheckMemory(
                self, self, self.limit_probes, lambda pid: workers_mib[pid] * MIB
            ),
        )

    def limit_memory(self, spare_bytes: int, max_kept_tls: int) -> None:
        self.spare_mib, self.max_kept_tls = spare_bytes // MIB, max_kept_tls

    def limit_probes(self, count):
        self.spare_probes = count

    def limit_tls(self, count: int) -> None:
        assert self.tls_count - count <= CLOSED_AT_ONCE
        self.tls_count = min(self.tls_count, count)


async def test_all_connections_stay_beside_ten_thousand_instances() -> None:
    checks = Checks(160, 120)
    await checks.keeper.look()

    assert checks.max_kept_tls >= checks.tls_count == MAX_KEPT


async def test_workers_and_connections_go_before_memory_is_low() -> None:
    checks = Checks(400, 40)
    await checks.keeper.look()

    assert checks.spare_mib < 0
    assert (checks.max_kept_tls, checks.tls_count, checks.spare_probes) == (0, 0, 0)
    assert checks.keeper.problems() == ()


async def test_a_starting_worker_counts_in_full() -> None:
    checks = Checks(400, 1)
    await checks.keeper.look()

    assert checks.spare_mib == 3


async def test_workers_count_for_caches_and_for_low_memory() -> None:
    cache, checks = Cache(200 * MIB), Checks(300, 100, 70)
    cache.put("key", "answer", 20 * MIB)
    await Checks(300).keeper.look()
    assert len(cache) == 1

    await checks.keeper.look()
    assert (len(cache), checks.keeper.problems()) == (0, ("memory_low",))


async def test_connections_make_room_for_a_snapshot() -> None:
    checks = Checks(200)
    list(checks.keeper.make_room())

    assert checks.tls_count == 0
