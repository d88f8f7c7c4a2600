"""Administrators who manage tokens, and clients who use them at every replica.

    create -> change the rights -> rotate -> let expire -> renew -> remove

A token skips some of these steps. Only its removal is repeated until it is answered.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import count
from math import inf
from random import Random
from typing import Literal, Protocol

from registry.http.access.entries import CLUSTER_PREFIX, TOKEN_PREFIX
from registry.http.access.token_file import digest_of
from tests.programs.tokens.judge import (
    NOTICED_S,
    OPS,
    Answer,
    Op,
    Result,
    Token,
    TokenJudge,
)

ADMIN, SERVICE, KEY = "ops", "shop", "config"
FILE = "".join(
    f'[[token]]\nname = "{name}"\nsha256 = "{digest_of(name).hex()}"\n{right} = true\n'
    for name, right in ((ADMIN, "admin"), ("backup", "backup"))
)
KINDS = ("minted", "imported", "certificate")
ADMINISTRATORS = 3
# Clients go on using this many of the newest tokens, whether or not they have ended.
IN_USE = 12
USE_EACH_S = 0.03
LIFE_S = 0.5
# Times in the log are rounded.
ROUNDING_S = 0.01


@dataclass(frozen=True)
class Order:
    """A request of an administrator."""

    verb: Literal["create", "import", "change", "expire", "rotate", "remove"]
    token: Token
    has_keys: bool = False
    # The new lifetime, or the overlap of a rotation.
    seconds: float = 0.0

    @property
    def rights(self) -> dict[str, tuple[str, ...]]:
        """The fields of a new or changed entry."""
        keys = (KEY,) if self.has_keys else ()
        return {"discover": (SERVICE,), "register": (SERVICE,), "read_keys": keys}


def _creation(token: Token, kind: str, *, has_keys: bool) -> Order:
    return Order("import" if kind == "imported" else "create", token, has_keys)


class Cluster(Protocol):
    """The simulated or the real replicas."""

    node_ids: Sequence[str]

    async def manage(self, replica: str, order: Order) -> list[str] | None:
        """Return the members that have confirmed it; None: it is not acknowledged."""

    async def use(self, replica: str, token: Token, op: Op) -> Answer | None:
        """Return None if no answer says anything about the token."""


class TokenClients:
    """All clients of one run. ``with_expiry`` needs wall clocks that are right."""

    def __init__(
        self,
        cluster: Cluster,
        judge: TokenJudge,
        random: Random,
        *,
        kinds: Sequence[str] = KINDS,
        with_expiry: bool = True,
    ) -> None:
        self._cluster, self._judge, self._random = cluster, judge, random
        self._kinds, self._with_expiry = kinds, with_expiry
        self._now_s = judge.now_s
        self._numbers = count(1)
        self._in_use: deque[Token] = deque(maxlen=IN_USE)

    async def run(self, is_over: Callable[[], bool]) -> None:
        """Manage and use tokens, and wait for the last answers."""
        self._is_over = is_over
        async with asyncio.TaskGroup() as self._tasks:
            for _ in range(ADMINISTRATORS):
                self._tasks.create_task(self._administer())
            for replica in self._cluster.node_ids:
                self._tasks.create_task(self._keep_using(replica))

    async def use(self, replica: str, token: Token, op: Op) -> None:
        """Send one request, and have it judged."""
        sent_s = self._now_s()
        if answer := await self._cluster.use(replica, token, op):
            self._judge.used(token, replica, op, sent_s, answer)

    async def flood(self, replica: str, requests: int) -> None:
        """Send wrong tokens one by one, so that they could not share a log entry."""
        for _ in range(requests):
            wrong = self._new("wrong", self._random.choice(self._kinds))
            wrong.ended.note([replica], -inf)
            await self.use(replica, wrong, self._random.choice(OPS))

    async def try_new_tokens(self) -> None:
        """Demand that no client of a healthy cluster has to try again."""
        for kind in self._kinds:
            token = self._new(f"last-{kind}", kind)
            await self._order(_creation(token, kind, has_keys=True))
            uses = (self._cluster.use(n, token, "key") for n in self._cluster.node_ids)
            results = [one and one.result for one in await asyncio.gather(*uses)]
            if set(results) != {Result.ADMITTED}:
                self._judge.violated(f"NOT AT ONCE: {token.name} gets {results}")

    async def _keep_using(self, replica: str) -> None:
        choice = self._random.choice
        while not self._is_over():
            await asyncio.sleep(USE_EACH_S)
            if self._in_use:
                use = self.use(replica, choice(self._in_use), choice(OPS))
                # A write that waits for a leader must not hold up the reads.
                await asyncio.wait([self._tasks.create_task(use)], timeout=0.1)

    async def _use_everywhere(self, *tokens: Token) -> None:
        for token in tokens:
            for replica in self._cluster.node_ids:
                for op in OPS:
                    self._tasks.create_task(self.use(replica, token, op))
        await self._pause()

    async def _pause(self) -> None:
        await asyncio.sleep(self._random.uniform(0.05, 0.5))

    async def _administer(self) -> None:
        while not self._is_over():
            kind = self._random.choice(self._kinds)
            tokens = [self._new(f"{kind}-{next(self._numbers)}", kind)]
            has_keys = self._random.random() < 0.6
            if await self._order(_creation(tokens[0], kind, has_keys=has_keys)) is None:
                await self._pause()
                continue
            await self._begin(tokens[0], has_keys=has_keys)
            if self._random.random() < 0.4:
                has_keys = await self._change(tokens[0], has_keys=not has_keys)
            if self._random.random() < 0.4 and tokens[0].secret:
                tokens.append(await self._rotate(tokens[0], has_keys=has_keys))
            elif self._random.random() < 0.4 and self._with_expiry:
                await self._expire(tokens[0])
            if self._random.random() < 0.8:
                await self._remove(tokens)

    def _new(self, name: str, kind: str) -> Token:
        if kind == "certificate":
            return Token(name, certificate=f"{name}.example")
        prefix = CLUSTER_PREFIX if kind == "minted" else TOKEN_PREFIX
        return Token(name, prefix + self._random.randbytes(32).hex()[:43])

    async def _order(self, order: Order) -> list[str] | None:
        replicas = self._cluster.node_ids
        done = await self._cluster.manage(self._random.choice(replicas), order)
        fate = "failed" if done is None else "acknowledged"
        self._judge.counts[f"tokens:{order.verb}:{fate}"] += 1
        return done

    async def _begin(self, token: Token, *, has_keys: bool) -> None:
        token.valid_from_s = self._now_s()
        if has_keys:
            token.got_keys.note(self._cluster.node_ids, self._now_s())
        self._in_use.append(token)
        await self._use_everywhere(token)

    async def _change(self, token: Token, *, has_keys: bool) -> bool:
        """Return True if it certainly has rights for keys now."""
        done = await self._order(Order("change", token, has_keys))
        since = token.got_keys if has_keys else token.lost_keys
        since.note(done or (), self._now_s())
        await self._use_everywhere(token)
        return has_keys and done is not None

    async def _rotate(self, old: Token, *, has_keys: bool) -> Token:
        new = self._new(old.name, "minted")
        overlap_s = self._random.choice((0.0, LIFE_S)) * self._with_expiry
        old.may_end(self._now_s() + overlap_s - ROUNDING_S)
        done = await self._order(Order("rotate", new, seconds=overlap_s))
        if done is not None:
            since = old.expired if overlap_s else old.ended
            since.note(done, self._now_s() + overlap_s)
            await asyncio.gather(
                self._begin(new, has_keys=has_keys), self._use_everywhere(old)
            )
        return new

    async def _expire(self, token: Token) -> None:
        token.may_end(self._now_s() + LIFE_S - ROUNDING_S)
        done = await self._order(Order("expire", token, seconds=LIFE_S))
        if done is None:
            return
        token.expired.note(done, self._now_s() + LIFE_S)
        for wait_s in (0.0, LIFE_S + NOTICED_S, NOTICED_S):
            await asyncio.sleep(wait_s)
            await self._use_everywhere(token)
        if self._random.random() < 0.5:
            await self._renew(token)

    async def _renew(self, token: Token) -> None:
        token.expired.clear()
        token.ended.clear()
        if await self._order(Order("expire", token)) is not None:
            token.valid_from_s, token.valid_until_s = self._now_s(), inf
            token.is_renewed = True
            await self._use_everywhere(token)

    async def _remove(self, tokens: list[Token]) -> None:
        for token in tokens:
            token.may_end(self._now_s())
        done = None
        while done is None and not self._is_over():
            done = await self._order(Order("remove", tokens[-1]))
            for token in tokens:
                token.ended.note(done or (), self._now_s())
            await self._use_everywhere(*tokens)
