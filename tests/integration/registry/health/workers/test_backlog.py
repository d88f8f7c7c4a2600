"""Costly probes start in small bursts, so that trials still end in time."""

import asyncio
from itertools import pairwise

from registry.health.workers import backlog


async def test_bursts_shrink_for_costly_probes_and_grow_for_cheap_ones(monkeypatch):
    monkeypatch.setattr(backlog, "BUSY_S", 60.0)
    costs_s, seen = [], []

    def cpu_s():
        seen.append(len(costs_s))
        return sum(costs_s)

    waiting = backlog.Backlog(16, cpu_s)

    async def last_bursts(count, cost_s):
        async def probe():
            costs_s.append(cost_s)

        for number in range(count):
            waiting.add(number, 1, probe)
        async with asyncio.timeout(30):
            while len(waiting):
                await asyncio.sleep(0.01)
        return [b - a for a, b in pairwise(seen) if b > a][-5:]

    assert max(await last_bursts(60, 0.005)) <= 2
    assert max(await last_bursts(200, 0.0)) == 16
