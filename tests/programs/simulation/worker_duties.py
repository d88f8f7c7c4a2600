"""Duties whose leader has a health check worker, which retires, dies and hangs."""

import asyncio

from registry.node.leader_duties import Duties
from tests.support.simulation.check_workers import SILENT_S, SimWorkers

LIVES_S, RESTART_S = 20.0, 0.5


class WorkerDuties(Duties):
    """Without ``fails``, a worker ends only between probes, so none is made twice."""

    def __init__(self, context, prober, settings, *, fails=True):
        self._random, self._fails = context.random, fails
        self._workers = SimWorkers(prober, context.clock)
        # Every second replica has so few files that orders run out of room.
        max_probes = 1_024 if ord(context.view().node_id[-1]) % 2 else 4
        super().__init__(context, prober, settings, max_probes, self._workers)

    def add_to(self, add_duty):
        super().add_to(add_duty)
        add_duty("health workers", self._employ)

    async def _employ(self):
        while True:
            await asyncio.sleep(RESTART_S)
            lives_s = LIVES_S * self._random()
            await (self._fail if self._fails else self._retire)(lives_s)

    async def _retire(self, lives_s):
        workers, ends_s = self._workers, self._clock.now_s() + lives_s
        await workers.run(
            lambda: self._clock.now_s() > ends_s and not workers.repeating
        )

    async def _fail(self, lives_s):
        self._workers.speaks = True
        running = asyncio.create_task(self._workers.run())
        try:
            await asyncio.sleep(lives_s)
            if self._random() < 0.5:
                self._workers.speaks = False
                await asyncio.sleep(SILENT_S)
            if running.done():
                running.result()
        finally:
            running.cancel()
