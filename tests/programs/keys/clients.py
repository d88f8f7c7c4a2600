"""Clients that write keys, hold locks and watch, by Consul's API.

Each value is written only once, so a read shows which write it has seen. A name gets a
new key now and then: the search for an order is exponential in a key's unknown writes.
"""

import asyncio
from base64 import b64decode, b64encode
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass
from itertools import count
from random import Random
from typing import Any, NamedTuple

import orjson

from tests.programs.keys.calls import ABSENT, KeyCall

# A name that ends in a slash is a tree with two keys, which only change together.
REGISTERS = ("plain", "deep/er/key", "deep/tree/")
LOCKS = ("locks/one", "locks/two")
WRITERS, HOLDERS, WATCHERS = 3, 3, 3
MAX_CALLS_PER_KEY, MAX_UNKNOWN_PER_KEY = 150, 4
TTL_S, LONG_TTL_S = 1.0, 3600.0
LOCK_DELAYS_S = (0.0, 0.5, 1.0)
WAIT_S = 3.0
PAUSE_S = 0.25


class Response(NamedTuple):
    """The status is 0 if there was no answer."""

    status: int
    index: int = 0
    body: bytes = b""


# Sends method, target and body to a replica. It returns None if nothing was sent.
Send = Callable[[str, str, str, bytes], Awaitable[Response | None]]


@dataclass(slots=True)
class _Epoch:
    number: int = 0
    calls: int = 0
    unknown: int = 0


class KeyClients:
    """All clients of one run."""

    def __init__(
        self,
        replicas: Sequence[str],
        send: Send,
        record: Callable[[KeyCall], None],
        now_s: Callable[[], float],
        random: Random,
    ) -> None:
        self._replicas = replicas
        self._send = send
        self._record = record
        self._now_s = now_s
        self._random = random
        self._values = map("v{}".format, count())
        self._epochs = {name: _Epoch() for name in (*REGISTERS, *LOCKS)}
        self._used: dict[str, None] = {}

    async def run(self, is_over: Callable[[], bool]) -> None:
        """Call until it is over. A blocking read is dropped then."""

        async def repeat(step: Callable[[], Coroutine[Any, Any, None]]) -> None:
            while not is_over():
                await step()
                await self._pause()

        async with asyncio.TaskGroup() as group:
            watchers = [group.create_task(repeat(self._watch)) for _ in range(WATCHERS)]
            steps = [self._write] * WRITERS + [lambda: self._hold(is_over)] * HOLDERS
            await asyncio.wait([group.create_task(repeat(step)) for step in steps])
            for watcher in watchers:
                watcher.cancel()

    async def finish(self, within_s: float) -> None:
        """In a healed cluster: all sessions end, all locks can be taken, and nothing
        is lost.
        """
        overdue = "a session that no client renews does not end"
        try:
            async with asyncio.timeout(within_s):
                while await self._has_sessions():
                    await self._pause()
                overdue = "no session can be made"
                while not (session := await self._open(LONG_TTL_S, 0.0)):
                    await self._pause()
            for key in list(self._used):
                overdue = f"{key} cannot be read or locked"
                async with asyncio.timeout(within_s):
                    while not await self._get(key):
                        await self._pause()
                    while _name_of(key) in LOCKS and not await self._lock(key, session):
                        await self._pause()
        except TimeoutError:
            now_s = self._now_s()
            self._record(KeyCall("", "overdue", now_s, now_s, value=overdue))

    # -- what clients do

    async def _write(self) -> None:
        key = self._key(REGISTERS)
        op = self._random.choices(("get", "set", "cas", "delete"), (5, 2, 2, 1))[0]
        if op == "set":
            await self._set(key, None)
        elif op == "delete":
            target = f"/v1/kv/{key}{'?recurse' if _is_tree(key) else ''}"
            await self._ask("delete", "DELETE", target, key=key)
        elif (seen := await self._get(key)) and op == "cas":
            await self._pause()
            await self._set(key, seen)

    async def _hold(self, is_over: Callable[[], bool]) -> None:
        """Contend for a lock, hold it for a while, and leave in one of three ways."""
        random, key = self._random, self._key(LOCKS)
        if not (session := await self._open(TTL_S, random.choice(LOCK_DELAYS_S))):
            return
        is_held, left = False, random.randrange(1, 8)
        for _ in range(20):
            if is_over() or not left:
                break
            if is_held:
                left -= 1
                await self._get(key)
            else:
                is_held = await self._lock(key, session)
            await self._pause()
            if random.random() < 0.5 and await self._on("renew", session) is False:
                return
        way = "destroy" if is_over() else random.choice(("unlock", "destroy", "die"))
        if way == "die":
            while not is_over() and await self._on("info", session) is not False:
                await self._pause()
            return
        if way == "unlock":
            await self._put("unlock", key, f"?release={session}", session=session)
        await self._on("destroy", session)

    async def _watch(self) -> None:
        name = self._random.choice((*REGISTERS, *LOCKS))
        seen = await self._get(key := self._key((name,)))
        while seen and key == self._key((name,)):
            seen = await self._get(key, seen)

    # -- requests

    async def _get(self, key: str, known: KeyCall | None = None) -> KeyCall | None:
        """Read; with ``known``, wait for another answer than that."""
        options = ["recurse"] if _is_tree(key) else []
        if known is not None:
            options += (f"index={known.index}", f"wait={WAIT_S:g}s")
        target = f"/v1/kv/{key}?{'&'.join(options)}"
        call = await self._ask("get", "GET", target, key=key, **_knowing(known))
        return call if call.result else None

    async def _set(self, key: str, known: KeyCall | None) -> None:
        """Write; with ``known``, only if that answer is still true."""
        op, index = "set", 0
        if known is not None:
            op, index = "cas", known.index if known.value else 0
        if not _is_tree(key):
            await self._put(op, key, f"?cas={index}" * bool(known), **_knowing(known))
            return
        value = next(self._values)
        first = {"Verb": "set", "Key": f"{key}a", "Value": _base64(value)}
        second = first | {"Key": f"{key}in/b"}
        if known is not None:  # A failure must also undo the first operation.
            # The tree must be absent, as its index need not be that of its keys.
            second |= {"Verb": "cas", "Index": 0}
        body = orjson.dumps([{"KV": first}, {"KV": second}])
        await self._ask(op, "PUT", "/v1/txn", body, key=key, value=value)

    async def _lock(self, key: str, session: str) -> bool:
        call = await self._put("lock", key, f"?acquire={session}", session=session)
        return bool(call.result)

    async def _put(self, op: str, key: str, query: str, **fields: Any) -> KeyCall:
        value, target = next(self._values), f"/v1/kv/{key}{query}"
        body = value.encode()
        return await self._ask(op, "PUT", target, body, key=key, value=value, **fields)

    async def _open(self, ttl_s: float, delay_s: float) -> str:
        deletes = self._random.random() < 0.5
        terms = {
            "TTL": f"{ttl_s:g}s",
            "LockDelay": f"{delay_s:g}s",
            "Behavior": "delete" if deletes else "release",
        }
        call = await self._ask(
            *("open", "PUT", "/v1/session/create", orjson.dumps(terms)),
            ttl_s=ttl_s,
            lock_delay_s=delay_s,
            deletes_keys=deletes,
        )
        return call.session

    async def _on(self, op: str, session: str) -> bool | None:
        method, target = "GET" if op == "info" else "PUT", f"/v1/session/{op}/{session}"
        return (await self._ask(op, method, target, session=session)).result

    async def _has_sessions(self) -> bool:
        replica = self._random.choice(self._replicas)
        response = await self._send(replica, "GET", "/v1/session/list", b"")
        return response is None or (response.status, response.body) != (200, b"[]")

    async def _ask(
        self, op: str, method: str, target: str, body: bytes = b"", **fields: Any
    ) -> KeyCall:
        replica, invoked_s = self._random.choice(self._replicas), self._now_s()
        response = await self._send(replica, method, target, body)
        if response is None:
            return KeyCall(replica, op, invoked_s, invoked_s)
        fields |= _understood(op, fields.get("key", ""), response)
        if response.body.startswith(b"invalid session"):
            op, fields = "info", {"session": fields["session"], "result": False}
        call = KeyCall(replica, op, invoked_s, self._now_s(), **fields)
        self._record(call)
        if call.key:
            self._note(call)
        return call

    def _key(self, names: Sequence[str]) -> str:
        name = self._random.choice(names)
        return f"{self._epochs[name].number}/{name}"

    def _note(self, call: KeyCall) -> None:
        self._used[call.key] = None
        epoch = self._epochs[name := _name_of(call.key)]
        epoch.calls += 1
        epoch.unknown += call.result is None and call.op != "get"
        if epoch.calls > MAX_CALLS_PER_KEY or epoch.unknown > MAX_UNKNOWN_PER_KEY:
            self._epochs[name] = _Epoch(epoch.number + 1)

    async def _pause(self) -> None:
        await asyncio.sleep(self._random.uniform(0.0, 2 * PAUSE_S))


def _understood(op: str, key: str, response: Response) -> dict[str, Any]:
    """Return the fields of a call that its answer decides."""
    status, index, body = response
    if status in (0, 500):
        return {}
    if (op, status) in (("renew", 404), ("cas", 409)):
        return {"result": False}
    if (op, status) == ("get", 404):
        return {"result": True, "index": index}
    assert status == 200, f"{op} {key} is answered with {status}: {body!r}"
    document = orjson.loads(body)
    if op == "open":
        return {"result": True, "session": document["ID"]}
    if op != "get":
        return {"result": bool(document)}
    values = [b64decode(pair["Value"]).decode() for pair in document]
    is_whole = values == values[:1] * (2 if _is_tree(key) else 1)
    return {
        "result": True,
        "index": index,
        "value": values[0] if is_whole else f"torn: {values}",
        "session": document[0].get("Session", ABSENT),
    }


def _knowing(known: KeyCall | None) -> dict[str, Any]:
    if known is None:
        return {}
    return {
        "known_index": known.index,
        "known_value": known.value,
        "known_session": known.session,
    }


def _base64(value: str) -> str:
    return b64encode(value.encode()).decode()


def _is_tree(key: str) -> bool:
    return key.endswith("/")


def _name_of(key: str) -> str:
    return key.partition("/")[2]
