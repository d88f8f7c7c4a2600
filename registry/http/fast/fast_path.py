"""What all connections share to answer requests without aiohttp.

Everything that has arrived on all connections is handled in one turn of the event loop.
Each answer takes microseconds, but ten thousand of them would make the turn so long
that the followers miss their leader. So after some hundreds a connection keeps what it
receives, and a `TurnQueue` lets it continue in one of the next turns. Below that number
this costs one comparison per chunk.
"""

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from math import inf
from typing import Any, Protocol

from aiohttp import web

from registry.http.access.grants import Grant
from registry.http.connections.turn_queue import Share, TurnQueue
from registry.http.fast.parser import PlainRequest
from registry.http.fast.tokens import KnownTokens

# Answers in a turn: about 10 ms.
SHARE = Share(512, 1, inf)
# What aiohttp does with a request before it can wait in a queue, counted in answers.
AIOHTTP_COSTS = 8


class Caller(Protocol):
    """A connection with a write in progress."""

    # None once it has ended.
    transport: asyncio.Transport | None

    @property
    def peername(self) -> Any:
        """The client's address."""

    def has_given_up(self, since_s: float) -> bool:
        """True if the client left after it had waited for a leader from ``since_s``."""

    def answer_write(self, answer: bytes | None) -> None:
        """Called once for each write. None closes the connection."""


class Gets(Protocol):
    """Answers GETs of one route from memory. ``now_s`` is the event loop's time."""

    def knows(self, target: bytes) -> bool:
        """Return True if ``answer`` will probably have an answer."""

    def answer(
        self, target: bytes, condition: bytes | None, now_s: float
    ) -> bytes | None:
        """Return the whole answer; None: the ordinary handler must answer."""


class Posts(Protocol):
    """Answers requests with a body that need not wait for the log."""

    def knows(self, request: PlainRequest) -> bool:
        """Return True if ``answer`` will probably have an answer."""

    def answer(self, request: PlainRequest, peer: object, now_s: float) -> bytes | None:
        """Return the whole answer; None: nothing was done, and aiohttp must answer."""


class Writes(Protocol):
    """Takes requests that wait for the log."""

    def knows(self, request: PlainRequest) -> bool:
        """Return True if ``begin`` takes this request."""

    def begin(self, request: PlainRequest, caller: Caller) -> None:
        """Begin a write. The caller gets its answer in a later turn."""

    def abandon(self) -> None:
        """Give up all writes in progress: the server stops, and has waited for them."""


@dataclass(slots=True)
class FastPath:
    """The routes that a protocol answers without aiohttp."""

    # They are asked in this order.
    gets: Sequence[Gets]
    posts: Posts
    writes: Writes
    # None: requests need no token.
    tokens: KnownTokens | None
    queue: TurnQueue
    # The number of answers that were given without aiohttp since the start.
    answers: int = 0

    def know_all(self, requests: Iterable[PlainRequest]) -> bool:
        """Return True if all of these will probably be answered here."""
        for request in requests:
            if request.method == b"GET":
                if request.body or not any(g.knows(request.target) for g in self.gets):
                    return False
            elif not (self.writes.knows(request) or self.posts.knows(request)):
                return False
        return True

    def answer(self, request: PlainRequest, now_s: float) -> bytes | None:
        """Return the whole answer to a GET; None: the ordinary handler must answer."""
        for gets in self.gets:
            if answer := gets.answer(request.target, request.condition, now_s):
                return answer
        return None

    def learn_token(self, request: web.Request, grant: Grant) -> None:
        """Remember a read that the guard has permitted."""
        if self.tokens is not None:
            self.tokens.learn(request, grant)
