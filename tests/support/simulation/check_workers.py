"""A health check worker without a process: the real repeater behind a slow pipe."""

import asyncio
from math import inf

from registry.health.workers.messages import Instructions
from registry.health.workers.process import SILENT_TICKS, TICK_S
from registry.health.workers.repeater import Repeater
from registry.health.workers.worker import REPORT_EACH_S

PIPE_S = 0.002
SILENT_S = SILENT_TICKS * TICK_S


class SimWorkers:
    """The leader's ``Workers``: one while ``run`` runs. Single probes skip the pipe."""

    def __init__(self, prober, clock):
        self._prober, self._clock = prober, clock
        self.standing = None
        self.room = self.repeating = self.passes = 0
        self.take_orders = False
        # While false, the leader's messages do not arrive, or the worker's.
        self.hears = self.speaks = True
        self._unsent = Instructions()
        # The address of each order, and when a probe last passed at each address.
        self._addresses, self._passed_s = {}, {}
        self.running, self._tasks = 0, {}
        self._send_at_s = self._report_at_s = inf
        self._wake = asyncio.Event()

    async def probe(self, target):
        self.running += 1
        try:
            result = await self._prober.probe(target)
            if result.passed:
                self._passed_s[target.host, target.port] = self._clock.now_s()
            return result
        finally:
            self.running -= 1

    def queue(self, _work, probing):
        task = asyncio.create_task(probing())
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)

    def stand(self, order):
        self._addresses[order.number] = order.target.host, order.target.port
        self._instructions().orders.append(order)

    def recall(self, number, _host, _port):
        self._instructions().recalled.append(number)

    def end_orders(self):
        self._unsent = Instructions()
        self._instructions().ends_all = True
        if self.standing is not None:
            self.standing.all_ended()

    def _instructions(self):
        self._send_at_s = min(self._send_at_s, self._clock.now_s() + PIPE_S)
        self._wake.set()
        return self._unsent

    def report_within(self, wait_s):
        at_s = self._clock.now_s() + wait_s + PIPE_S
        if at_s < self._report_at_s:
            self._report_at_s = at_s
            self._wake.set()

    async def run(self, may_end=lambda: False):
        """Work until cancelled, or until ``may_end`` says so after a report."""
        repeater = Repeater(self, self._clock)
        probing = asyncio.create_task(repeater.scheduler.run())
        self._send_at_s = self._report_at_s = self._clock.now_s()
        try:
            while not (await self._exchange(repeater) and may_end()):
                if probing.done():
                    probing.result()
        finally:
            for task in (probing, *self._tasks):
                task.cancel()
            self.take_orders, self.repeating = False, 0
            self.end_orders()

    async def _exchange(self, repeater):
        """Wait for the next message; True if the worker has reported."""
        self._wake.clear()
        at_s = min(self._send_at_s, self._report_at_s)
        timer = asyncio.get_running_loop().call_at(at_s, self._wake.set)
        await self._wake.wait()
        timer.cancel()
        now_s = self._clock.now_s() + 1e-6
        if now_s >= self._send_at_s:
            self._send_at_s = now_s + TICK_S
            if self.hears:
                instructions, self._unsent = self._unsent, Instructions()
                instructions.room = self.room
                repeater.follow(instructions)
        if now_s < self._report_at_s:
            return False
        self._report_at_s = now_s + REPORT_EACH_S
        if self.speaks and self.standing is not None:
            progress = repeater.take_progress()
            self.repeating, self.take_orders = progress.repeating, progress.has_room
            self.passes += len(progress.passes)
            for number, started_s, _ in progress.passes:
                assert self._passed_s[self._addresses[number]] >= started_s, (
                    "FALSE PASS"
                )
            self.standing.share_room()
            self.standing.take_passes(progress.passes)
            self.standing.take_back(progress.returned)
        return True
