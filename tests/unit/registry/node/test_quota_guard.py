"""The quota falls while the process has no room, whatever the estimate says."""

from dataclasses import replace

import pytest

from registry.limits.quotas.memory_model import MIB
from registry.node.memory_keeper import MemoryKeeper
from registry.node.quota_guard import QuotaGuard
from registry.ports import Condition, MemberView
from registry.state.keys.records import Pair
from tests.unit.registry.routing.traffic.figures_world import World

pytestmark = pytest.mark.usefixtures("own_caches")


async def quotas_mib(*steps, connections_mib=0, of_peer=(), peer_mib=0, step_s=30):
    """Each step has the size of the process, and that of the keys."""
    replica, size_bytes, found = World(replicas="a").a, 0, []
    context, value = replica.context, bytes(MIB * 8 // 9)
    context.quotas.quota_bytes = 256 * MIB
    said = Condition(degraded=of_peer, memory_limit_bytes=peer_mib * MIB)
    peer = MemberView("b", "", True, 1, 0.0, condition=said)
    view = replace(context.view(), members=(peer,))
    context = replace(context, view=lambda: view)
    guard = QuotaGuard(context, 512 * MIB, lambda: connections_mib * MIB)
    keeper = MemoryKeeper(
        context, 512 * MIB, replica.traffic, (), measure=lambda: size_bytes, guard=guard
    )
    for size_mib, keys_mib in steps:
        size_bytes = size_mib * MIB
        for n in range(keys_mib):
            context.keys.store.put(Pair(str(n), value, 0, 0, "", 1, 1))
        context.clock.advance(step_s)
        await keeper.look()
        found.append(context.quotas.quota_bytes // MIB)
    return found


async def test_the_quota_stays_at_the_size_of_the_state_until_there_is_room_again():
    steps = (430, 90), (440, 100), (450, 110), (430, 110), (420, 110)

    assert await quotas_mib(*steps) == [256, 100, 100, 100, 256]


async def test_a_read_replica_accepts_no_more_than_its_feeder_can_hold():
    assert await quotas_mib((200, 1), peer_mib=256) == [85]
    assert await quotas_mib((200, 1), peer_mib=1024) == [256]


async def test_a_short_relief_does_not_restore_the_quota():
    steps = [(size_mib, 100) for size_mib in (440, 420, 420, 430, 420, 420, 420)]

    assert await quotas_mib(*steps, step_s=10) == [100] * 6 + [256]


async def test_a_small_state_keeps_a_quarter_of_the_quota():
    assert await quotas_mib((440, 1)) == [64]


async def test_a_leak_of_connections_does_not_lower_the_quota():
    assert await quotas_mib((475, 100), connections_mib=200) == [256]


async def test_the_quota_falls_while_another_member_is_short_of_memory():
    assert await quotas_mib((200, 100), of_peer=("memory_short",)) == [100]
    assert await quotas_mib((200, 100), of_peer=("memory_low",)) == [256]
