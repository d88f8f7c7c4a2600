"""How the clients and operators of the calls workload reach replicas, and what they
tell the judge of it.
"""

import asyncio
import traceback
from collections.abc import Awaitable, Callable, Coroutine, MutableMapping
from typing import Any, NoReturn

import structlog

from cluster.errors import ClusterError
from registry.errors import RegistryError
from registry.model import BreakerState, ServiceId
from registry.routing.outcomes.reports import Report
from registry.routing.picks.request import PickRequest
from registry.state.catalog.commands import AnyCommand, Key, Renew, SetBreaker
from registry.state.catalog.outcomes import Code
from tests.programs.simulation.call_flights import Pick
from tests.programs.simulation.call_judge import CallJudge
from tests.programs.simulation.call_replica import CallReplica, CallScene
from tests.programs.simulation.clients import Caller
from tests.programs.simulation.duty_replica import Scene
from tests.programs.simulation.lease_clients import (
    GIVES_UP_S,
    MAX_OF_A_TRACE,
    REQUEST_S,
    T0_MS,
)
from tests.programs.simulation.spellings import stored
from tests.programs.simulation.told_judge import ToldJudge
from tests.programs.simulation.watch_truth import WatchTruth
from tests.support.simulation.host import NodeDown, ReplicaPort
from tests.support.simulation.node import SimNode
from tests.support.simulation.node_loop import NodeLoop

CANARY = ServiceId("a-canary")


class CallWays:
    """The ways of one run."""

    def __init__(self, caller: Caller, make_routing: Callable[..., Any]) -> None:
        self.caller = caller
        self.judge = caller.judge
        self.call_judge = CallJudge(caller.judge, caller.now_s)
        self.truth = WatchTruth(caller.judge)
        duties = Scene(
            caller.judge,
            self.call_judge,
            caller.net,
            self._wall_ms,
            self.truth,
            ToldJudge(caller.judge),
        )
        self.scene = CallScene(duties, make_routing)
        self._background: set[asyncio.Task[None]] = set()
        structlog.configure(processors=[self._on_log_line])

    # -- picks and reports

    async def pick(self, node: SimNode, name: str, lease_ms: int) -> Pick | None:
        """Pick; None if there was no instance to pick, or no answer."""

        async def ask(replica: CallReplica, deadline_s: float) -> Pick:
            wanted = PickRequest(name=name, lease_ms=lease_ms)
            picked = replica.routing.picker.pick(wanted)
            registration, lease = picked.instance.registration, picked.lease
            pick = Pick(
                node.node_id,
                "" if lease is None else lease.pick,
                (registration.name, registration.host, registration.port),
                0 if lease is None else lease.epoch,
                lease is not None and lease.is_permit,
                picked.is_panic,
                0.0 if lease is None else lease.ends_s - lease.began_s,
            )
            self.call_judge.flights.picked(pick, replica.catalog)
            return pick

        return await self.ask(node, ask)

    async def permit_ahead(self, node: SimNode, name: str, address: str) -> Pick | None:
        """Ask for a trial call as the library does; None if there is no permit."""

        async def ask(replica: CallReplica, deadline_s: float) -> Pick | None:
            lease = replica.routing.picker.permit_ahead(name, (address,))
            if lease is None:
                return None
            lease_s = lease.ends_s - lease.began_s
            pick = Pick(
                node.node_id, lease.pick, lease.key, lease.epoch, True, False, lease_s
            )
            self.call_judge.flights.picked(pick, replica.catalog)
            return pick

        return await self.ask(node, ask)

    async def report(
        self, node: SimNode, report: Report, reporter: str, pick: Pick
    ) -> None:
        """Report once, of calls that were picked like this."""

        async def ask(replica: CallReplica, deadline_s: float) -> None:
            shown = replica.catalog.shown(stored(replica.catalog, pick.key))
            breaker = None if shown is None else shown.breaker
            epoch = 0 if breaker is None else breaker.epoch
            self.call_judge.flights.reported(pick, report, epoch)
            answer = replica.routing.reports.report((report,), reporter=reporter)
            for became in ("accepted", "unknown", "ignored", "forwarded", "duplicates"):
                self.judge.counts[f"reports {became}"] += getattr(answer, became)

        await self.ask(node, ask)

    # -- writes

    async def write(self, node: SimNode, command: AnyCommand) -> Code | None:
        """Propose; None if it was refused, not answered, or the outcome is unknown."""

        async def ask(replica: CallReplica, deadline_s: float) -> Code:
            proposed = await replica.proposals.propose(command, deadline_s=deadline_s)
            return proposed.outcome.code

        return await self.ask(node, ask)

    async def set_breaker(
        self, node: SimNode, key: Key, state: BreakerState, cause: str, limit_ms: int
    ) -> Code | None:
        """Move a breaker, as it is seen there, by an operator's word."""

        async def ask(replica: CallReplica, deadline_s: float) -> Code | None:
            named = stored(replica.catalog, key)
            shown = replica.catalog.shown(named)
            if shown is None:
                return None
            command = SetBreaker(
                key=named,
                generation=shown.registration.generation,
                epoch=0 if shown.breaker is None else shown.breaker.epoch,
                state=state,
                cause=cause,
                limit_ms=limit_ms,
                at_ms=0,
            )
            proposed = await replica.proposals.propose(command, deadline_s=deadline_s)
            return proposed.outcome.code

        return await self.ask(node, ask)

    async def canary(self, node: SimNode) -> bool:
        """Write something that changes nothing."""
        command = Renew(service_ids=(CANARY,), at_ms=0)
        return await self.write(node, command) is not None

    # -- how they ask

    async def ask[T](
        self, node: SimNode, ask: Callable[[CallReplica, float], Awaitable[T]]
    ) -> T | None:
        """Ask once; None if it was refused, not answered, or the outcome is unknown."""
        if not node.serving:
            return None

        async def inside(replica: ReplicaPort) -> T | None:
            assert isinstance(replica, CallReplica)
            try:
                return await ask(replica, node.now_s() + REQUEST_S)
            except (RegistryError, ClusterError) as error:
                self.judge.counts[f"refused:{type(error).__name__}"] += 1
            except Exception as error:
                why = traceback.format_exc()[-MAX_OF_A_TRACE:]
                self.judge.violated(f"{node.node_id} answers {error!r} {why}")
            return None

        try:
            async with asyncio.timeout(GIVES_UP_S):
                return await node.call(inside)
        except ClusterError, NodeDown, TimeoutError:
            return None

    # -- the rest of the world

    def _wall_ms(self, node_id: str) -> int:
        return T0_MS + int(self.caller.now_s() * 1000)

    def go_on(self, story: Coroutine[Any, Any, None]) -> None:
        """Let ``story`` go on beside all else; a mistake in it ends the run."""
        task = asyncio.get_running_loop().create_task(story)
        self._background.add(task)
        task.add_done_callback(self._ended)

    def end_all(self) -> None:
        """End what goes on."""
        for task in self._background:
            task.cancel()

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._background.discard(task)
        if not task.cancelled():
            task.result()

    def _on_log_line(
        self, _: object, level: str, event: MutableMapping[str, Any]
    ) -> NoReturn:
        """A replica logs: an error is a violation, the rest is of no interest."""
        loop = asyncio.get_running_loop()
        is_dead = isinstance(loop, NodeLoop) and loop.dead
        if level in ("error", "exception", "critical") and not is_dead:
            why = traceback.format_exc()[-MAX_OF_A_TRACE:]
            self.judge.violated(f"logged as {level}: {event} {why}")
        raise structlog.DropEvent
