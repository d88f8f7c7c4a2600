"""The same bytes to a server that is aiohttp alone and to one with the fast path.

Each side is one replica without sockets: a connection's protocol stands on a transport
that only records, so every piece that is sent arrives as a chunk of its own, after as
many turns of the loop as the case says. Both sides hold the same catalog, give the same
ids, and have a wall clock that stands; what they answered, and what came of it, is
compared byte for byte.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace

from registry.protocols.frontend import Frontend
from tests.support.api.http_bytes import WARM, get
from tests.support.api.surface import context_of, server_of
from tests.support.api.use_cases import UseCases
from tests.support.fakes.recording_wire import Wire
from tests.support.oracles.alike import SteadyClock, Told, effects, fill, masked, writes
from tests.support.oracles.connection_states import checking_states

# So many turns of the loop without anything new: nothing is under way.
QUIET = 24


@dataclass(frozen=True, slots=True)
class Manner:
    """How the pieces are sent."""

    # Of the loop after each piece; ``QUIET``: until nothing is under way.
    turns: int = QUIET
    # Let each write hang until all is sent, then one after the other.
    holds_writes: bool = False
    # Let the client take its answers only when nothing else happens.
    is_read_slowly: bool = False


CALM = Manner()


@dataclass(frozen=True, slots=True)
class Settings:
    """What sides may be told otherwise."""

    # Whether heartbeats wait for company, as they do in the product.
    gathers: bool = False
    keep_alive_s: float = 75.0
    body_within_s: float = 10.0
    stop_within_s: float = 4.0
    # With more, a request whose body never comes is answered later than by aiohttp.
    body_follows_s: float = 0.0
    # The protocols beside our own.
    frontends: Sequence[type[Frontend]] = ()


USUAL = Settings()


class Side:
    """One replica's HTTP surface without sockets."""

    def __init__(self, *, is_plain: bool, settings: Settings) -> None:
        self.clock = SteadyClock()
        self.cases = UseCases(clock=self.clock, gathers=settings.gathers)
        self.context = context_of(
            self.cases,
            body_within_s=settings.body_within_s,
            body_follows_s=settings.body_follows_s,
            keep_alive_s=settings.keep_alive_s,
        )
        others = [make(self.context) for make in settings.frontends]
        self._tasks = [asyncio.create_task(other.run()) for other in others]
        self._server = server_of(
            self.context,
            others,
            host="",
            port=0,
            stop_within_s=settings.stop_within_s,
            plain=is_plain,
            max_connections=10_000,
        )
        # What the transport of a new connection tells.
        self.peer: dict[str, object] = {}
        self._open: list[Wire] = []
        self.illegal_states: list[str] = []

    async def start(self) -> None:
        """Make ready for connections, over a small catalog that is known already."""
        with checking_states(self.illegal_states):
            self._make = await self._server.protocols()
        await fill(self.cases)
        for target in WARM:
            told = await self.exchange([get(target)])
            assert told.answers.startswith(b"HTTP/1.1 200 "), target

    async def stop(self) -> None:
        """End all connections at once."""
        for wire in self._open:
            wire.abort()
        for task in self._tasks:
            task.cancel()
        await asyncio.sleep(0)
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self.stop_gently()
        assert not self.illegal_states, self.illegal_states

    async def stop_gently(self) -> None:
        """Answer what is under way, then end all connections."""
        await self._server.end_connections()

    @property
    def fast_answers(self) -> int:
        """How many answers were given without aiohttp."""
        return self.cases.fast_answers

    def connect(self) -> Wire:
        """Open a connection."""
        wire = Wire(**self.peer)
        wire.connect(self._make())
        self._open.append(wire)
        return wire

    async def exchange(self, pieces: Sequence[bytes], manner: Manner = CALM) -> Told:
        """Send pieces on a new connection; return once nothing is under way."""
        wire, waiting = self.connect(), deque(pieces)
        if manner.is_read_slowly:
            wire.stall(high_water_bytes=0)
        if manner.holds_writes:
            self.cases.consensus.hold()
        await self._deliver(wire, waiting, manner.turns)
        seen = None
        while manner.holds_writes and seen != (now := self._state(wire, waiting)):
            seen = now
            self.cases.consensus.release()  # a waiting request goes on
            self.cases.consensus.hold()
            await self.settled(wire)
            await self._deliver(wire, waiting, manner.turns)
        self.cases.consensus.release()
        await self._deliver(wire, waiting, QUIET)
        while wire.unsent_bytes:
            wire.drain()
            await self._deliver(wire, waiting, QUIET)
        told = Told(masked(bytes(wire.sent)), is_closed=wire.is_closing())
        wire.abort()
        await self.settled(wire)
        return told

    def effects(self) -> list[object]:
        """Return all that requests have changed: commands, refusals, and metrics."""
        return effects(self.cases)

    async def _deliver(self, wire: Wire, waiting: deque[bytes], turns: int) -> None:
        """Feed what is read; return once nothing is under way."""
        while waiting and not wire.is_closing():
            if wire.is_reading_paused:
                await self.settled(wire)
                if wire.is_reading_paused:
                    return
            wire.feed(waiting.popleft())
            if turns >= QUIET:
                await self.settled(wire)
            for _ in range(0 if turns >= QUIET else turns):
                await asyncio.sleep(0)
        await self.settled(wire)

    async def settled(self, wire: Wire) -> None:
        """Wait until nothing is under way."""
        ready = getattr(asyncio.get_running_loop(), "_ready", ("unknown",))
        seen, turns = None, 0
        while turns < QUIET:
            await asyncio.sleep(0)
            if not ready:  # No other callback is scheduled.
                return
            now = self._state(wire, ())
            turns = turns + 1 if now == seen else 0
            seen = now

    def _state(self, wire: Wire, waiting: Sequence[bytes]) -> tuple[int, ...]:
        proposed = len(self.cases.consensus.proposed)
        return len(wire.sent), wire.is_closing(), proposed, len(waiting)


@dataclass(slots=True)
class Both:
    """A plain side and a fast one that were told the same so far."""

    plain: Side
    fast: Side
    # Whether only ``agree`` was used, so that metrics must be equal, too.
    are_equal: bool = False

    async def agree(
        self, pieces: Sequence[bytes], manner: Manner = CALM, *, fast: int | None = None
    ) -> Told:
        """Send the same to both; AssertionError unless they tell and do the same.

        ``fast``: so many of the answers must be the fast path's.
        """
        self.are_equal = True
        before = self.fast.fast_answers
        told = await self.plain.exchange(pieces, manner)
        got = await self.fast.exchange(pieces, manner)
        assert got == told, difference(pieces, told, got)
        assert writes(self.fast.cases) == writes(self.plain.cases)
        answered = self.fast.fast_answers - before
        assert fast is None or answered == fast, f"{answered} fast answers, not {fast}"
        return told

    async def each(self, change: Callable[[Side], Awaitable[object]]) -> None:
        """Change both in the same way."""
        await change(self.plain)
        await change(self.fast)


@asynccontextmanager
async def both(settings: Settings = USUAL) -> AsyncIterator[Both]:
    """Make two sides. After the last ``agree`` their metrics are compared, too."""
    async with AsyncExitStack() as stack:
        sides = []
        for is_plain in (True, False):
            side = Side(is_plain=is_plain, settings=settings)
            await side.start()
            stack.push_async_callback(side.stop)
            sides.append(side)
        pair = Both(*sides)
        yield pair
        if pair.are_equal:
            assert pair.fast.effects() == pair.plain.effects()


def difference(pieces: Sequence[bytes], plain: Told, fast: Told) -> str:
    """Say what was sent and what came, for people."""
    told = "\n  ".join(map(repr, pieces))
    same = 0
    for a, b in zip(plain.answers, fast.answers, strict=False):
        if a != b:
            break
        same += 1
    start = max(0, same - 60)
    return (
        f"sent\n  {told}\nplain {replace(plain, answers=plain.answers[start:])}\n"
        f"fast  {replace(fast, answers=fast.answers[start:])}\n(from byte {start} on)"
    )
