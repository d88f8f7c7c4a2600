"""Services with leases, at replicas that are overloaded from time to time.

An overloaded replica takes no heartbeat. The judge does not count that time against a
lease if the leader must know of it: when all replicas are overloaded, or when one is
and no fault keeps its reports away.
"""

import asyncio
from dataclasses import replace

from registry.limits.overload import LINGERS_S
from tests.programs.simulation.duty_replica import DutyReplica
from tests.programs.simulation.lease_clients import LeaseWorkload

POLL_S = 0.01


class OverloadedReplica(DutyReplica):
    def __init__(self, config, machine, surroundings, **parts):
        def condition():
            is_overloaded = self.context.overload.is_present
            return replace(surroundings.condition(), is_overloaded=is_overloaded)

        reporting = replace(surroundings, condition=condition)
        super().__init__(config, machine, reporting, **parts)


class OverloadWorkload(LeaseWorkload):
    def __init__(self, caller):
        super().__init__(caller)
        self._overloaded = set()
        self._loses_heartbeats = False
        self.scene = replace(self.scene, tasks=(self._follow,))

    async def _follow(self, replica):
        node_id = replica.status().node_id
        while True:
            replica.context.overload.is_present = node_id in self._overloaded
            await asyncio.sleep(POLL_S)

    async def live(self, *, ends_s):
        self._go_on(self._overload(ends_s))
        await super().live(ends_s=ends_s)

    async def _overload(self, ends_s):
        random, conditions = self._random, self.caller.conditions
        ids = [node.node_id for node in self.caller.nodes]
        heard_s = 1.5 * conditions.timing.keep_alive_s
        while True:
            await asyncio.sleep(random.uniform(1.0, 4.0))
            lasts_s = random.uniform(0.5, 5.0)
            if self.caller.now_s() + heard_s + lasts_s + LINGERS_S > ends_s:
                return
            self._overloaded = set(random.choice((ids, [random.choice(ids)])))
            await asyncio.sleep(heard_s)
            is_known = len(self._overloaded) == len(ids) or not conditions.faults
            self.lease_judge.set_overloaded(is_known)
            self._loses_heartbeats = is_known
            self.caller.judge.counts["overloads"] += 1
            await asyncio.sleep(lasts_s)
            self.lease_judge.set_overloaded(False)
            self._loses_heartbeats = False
            await asyncio.sleep(LINGERS_S)
            self._overloaded = set()

    async def heartbeat(self, service_id):
        return None if self._loses_heartbeats else await super().heartbeat(service_id)
