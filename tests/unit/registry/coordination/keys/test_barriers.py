"""Readers share a barrier, but never one that began before they came."""

import asyncio

import pytest

from bench.fakes.catalog import AgreedMachine
from bench.fakes.consensus import FakeConsensus
from registry.coordination.keys.barriers import SharedBarriers
from registry.errors import NoLeader
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import VirtualClock


def without_a_leader():
    clock = VirtualClock()
    consensus = FakeConsensus(AgreedMachine(), clock)
    consensus.has_leader = False
    return consensus, SharedBarriers(consensus), clock.now_s() + 5.0


@virtually
async def test_only_the_readers_of_one_turn_share_a_barrier():
    consensus, barriers, deadline_s = without_a_leader()
    first, second = barriers.barrier(deadline_s), barriers.barrier(deadline_s)
    await asyncio.sleep(0)
    later = barriers.barrier(deadline_s)

    first.cancel()
    await consensus.elect()
    await asyncio.gather(second, later)

    assert consensus.barriers == 2


@virtually
async def test_a_failed_barrier_fails_its_readers_and_no_later_ones():
    consensus, barriers, deadline_s = without_a_leader()
    with pytest.raises(NoLeader):
        await barriers.barrier(deadline_s)

    await consensus.elect()
    await barriers.barrier(deadline_s + 5.0)
