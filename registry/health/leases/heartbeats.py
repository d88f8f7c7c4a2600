"""Puts heartbeats into the log, several of them in one Renew.

A renewal is not urgent, so it waits for others: until as many ids are there as can be
expected, another command is proposed anyway, or 20 ms are over. Expected are the ids
that were just answered, since busy clients may ask again at once, and at least eight.
Each heartbeat is answered after its commit. 10,000 instances at 30 s then cost 50
entries a second instead of 333.

Not a WorkQueue: each caller waits for an answer, and the answers decide how long to
gather.
"""

import asyncio
from collections.abc import Mapping

from registry.catalog.commands import Renew
from registry.catalog.outcomes import Code
from registry.errors import InternalRefusal, OutcomeUnknown, Overloaded, RegistryError
from registry.model import ServiceId
from registry.replication.context import ReplicaContext
from registry.replication.shared import Shared

GATHER_S = 0.02
# With fewer ids, a Renew is worth an entry of its own only when the time is over.
ENOUGH_IDS = 8
# This share of the expected ids is enough. Waiting for all would delay the rest.
ENOUGH_SHARE = 0.9
# The ids in one command, which is applied in well under a millisecond.
MAX_IDS = 128
# How long to wait beyond the deadline. The consensus answers before that, and knows
# more about the outcome.
GRACE_S = 0.08
# Heartbeats without an answer. More are refused as overloaded.
MAX_WAITING = 16_384

# The log index, and the outcome of each id of a Renew.
Renewed = tuple[int, Mapping[ServiceId, Code]]


class _Gathering:
    """Heartbeats for one Renew, and their answer. Several callers may share an id."""

    __slots__ = ("answer", "callers", "deadline_s", "ids")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.answer: Shared[Renewed] = Shared(loop=loop)
        self.ids: dict[ServiceId, None] = {}
        self.callers = 0
        self.deadline_s = 0.0


class HeartbeatBatcher:
    """Collects the heartbeats that arrive at one replica.

    Invariant: a timer runs exactly while there are heartbeats to send.
    """

    def __init__(self, context: ReplicaContext) -> None:
        # The loop is looked up once: in Python 3.11 each look-up is a system call.
        self._loop = asyncio.get_running_loop()
        self._context = context
        self._gathering = _Gathering(self._loop)
        # With so many ids they are sent at once, if no other Renew is in flight.
        self._enough = ENOUGH_IDS
        self._in_flight = 0
        self._timer: asyncio.Handle | None = None
        self._waiting = 0
        self._tasks: set[asyncio.Task[None]] = set()
        context.proposals.before_each = self.flush

    def renew(
        self, service_id: ServiceId, *, deadline_s: float
    ) -> "asyncio.Future[Renewed]":
        """Renew one lease. Its outcome in the result is OK, REVIVED or a refusal.

        All heartbeats that are sent together get the same future, which cannot be
        cancelled. It is done soon after the latest of their deadlines. It fails with a
        subclass of NotReplicated, or with OutcomeUnknown.
        """
        if self._waiting >= MAX_WAITING:
            refused: Shared[Renewed] = Shared(loop=self._loop)
            message = f"{MAX_WAITING} heartbeats already wait for an answer"
            refused.fail(Overloaded(message))
            return refused
        gathering = self._gathering
        if deadline_s > gathering.deadline_s:
            gathering.deadline_s = deadline_s
        gathering.callers += 1
        self._waiting += 1
        ids = gathering.ids
        if service_id not in ids:
            ids[service_id] = None
            if len(ids) in (1, self._enough, MAX_IDS):
                self._send_when_enough(len(ids))
        return gathering.answer

    def _send_when_enough(self, ids: int) -> None:
        if ids == 1:
            self._timer = self._loop.call_later(GATHER_S, self.flush)
        elif ids == MAX_IDS:
            self.flush()
        elif ids == self._enough and not self._in_flight:
            self._flush_soon()

    def _flush_soon(self) -> None:
        """Send in the next turn of the loop, with what arrives until then."""
        self._stop_timer()
        self._timer = self._loop.call_soon(self.flush)

    def _expect(self, answered: int) -> None:
        """Adjust to this many answers: their clients may be back in a moment."""
        gathered = len(self._gathering.ids)
        self._enough = max(ENOUGH_IDS, int(ENOUGH_SHARE * (answered + gathered)))
        if gathered >= self._enough:
            self._flush_soon()

    def flush(self) -> None:
        """Propose what is gathered now, as another command is proposed anyway."""
        gathering = self._gathering
        if not gathering.ids:
            return
        self._stop_timer()
        self._gathering = _Gathering(self._loop)
        self._in_flight += 1
        gathering.answer.begin(self._propose(gathering), self._tasks)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    async def _propose(self, gathering: _Gathering) -> None:
        try:
            index, codes = await self._renewed(gathering)
        except Exception as error:
            # Callers get an answer at once, whatever the error is.
            known = isinstance(error, RegistryError)
            shown = error if known else InternalRefusal("the renewal failed")
            gathering.answer.fail(shown)
            if not known:
                raise
            return
        finally:
            self._waiting -= gathering.callers
            self._in_flight -= 1
            self._expect(len(gathering.ids))
        self._context.observer.observe_revivals(codes.count(Code.REVIVED))
        outcomes = dict(zip(gathering.ids, codes, strict=True))
        gathering.answer.set_result((index, outcomes))

    async def _renewed(self, gathering: _Gathering) -> tuple[int, tuple[Code, ...]]:
        ids, deadline_s = gathering.ids, gathering.deadline_s
        command = Renew(service_ids=tuple(ids), at_ms=self._context.clock.wall_ms())
        left_s = max(0.0, deadline_s - self._context.clock.now_s())
        try:
            async with asyncio.timeout(left_s + GRACE_S):
                proposed = await self._context.proposals.propose(
                    command, deadline_s=deadline_s, alone=False
                )
        except TimeoutError:
            raise OutcomeUnknown("no answer by the deadline") from None
        codes = proposed.outcome.items
        if len(codes) != len(ids):
            raise InternalRefusal("the renewal was refused")
        return proposed.index, codes
