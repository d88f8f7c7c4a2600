"""A temporary failure is a 500. After other errors, locks and primaries are lost."""

import asyncio
from collections.abc import Callable
from functools import partial

import pytest

from bench.fakes.consensus import FakeConsensus
from registry.errors import DiskFailed, DiskLow, Overloaded, Removed
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.http.connections.request_queue import SHARES, Priority
from registry.http.connections.turn_queue import Share
from registry.state.keys.machine import KeysListener
from tests.support.api.consul import running_consul
from tests.support.api.harness import Answer, Harness
from tests.support.api.key_store import limit, put
from tests.support.api.tokens import bearer
from tests.support.until import until

both_paths = pytest.mark.parametrize("plain", [False, True], ids=["fast", "aiohttp"])
impatient = partial(running_consul, request_deadline_s=0.0)

READS = (
    *("GET kv/a", "GET kv/none", "GET kv/a?consistent", "GET kv/?recurse"),
    *("GET kv?keys", "GET session/list", "GET session/info/x", "GET session/node/x"),
    'PUT txn [{"KV":{"Verb":"get","Key":"a"}}]',
)
WRITES = (
    *("PUT kv/a 1", "PUT kv/a?cas=1 1", "PUT kv/a?acquire=x", "PUT kv/a?release=x"),
    *("DELETE kv/a?cas=1", "DELETE kv/a", "DELETE kv/?recurse"),
    *("PUT session/create", "PUT session/renew/x", "PUT session/destroy/x"),
    'PUT txn [{"KV":{"Verb":"cas","Key":"a","Index":1}}]',
)


async def send(api: Harness, line: str, token: str = "") -> Answer:
    method, path, *body = line.split()
    raw, headers = "".join(body).encode(), bearer(token) if token else None
    return await api.request(method, f"/v1/{path}", raw=raw, headers=headers)


def failure(answer: Answer) -> tuple[int, str]:
    # Patroni takes these words for the end of its session.
    assert not answer.body.lower().startswith(b"invalid session")
    # Spring needs an index. Any higher one would let it miss a change.
    assert answer.headers.get("X-Consul-Index", "1") == "1"
    return answer.status, answer.headers["X-Registry-Code"]


def refusing(error: type[Exception]) -> Callable[[FakeConsensus], None]:
    return lambda consensus: setattr(consensus, "refuses", error)


@pytest.mark.slow
@both_paths
@pytest.mark.parametrize(
    ("code", "begin"),
    [
        ("no_leader", lambda consensus: consensus.silent_leader(5.0)),
        ("no_leader", FakeConsensus.not_caught_up),
        ("no_leader", FakeConsensus.not_recovered),
        ("stopping", FakeConsensus.stop),
        *[(e.code, refusing(e)) for e in (Overloaded, Removed, DiskLow, DiskFailed)],
    ],
)
async def test_a_replica_that_cannot_use_the_log_answers_500(
    plain: bool, code: str, begin: Callable[[FakeConsensus], None]
) -> None:
    async with impatient(plain=plain) as api:
        begin(api.consensus)
        for line in READS + WRITES:
            assert failure(await send(api, line)) == (500, code), line


async def test_an_unknown_outcome_is_neither_true_nor_false() -> None:
    async with running_consul() as api:
        api.consensus.loses_answers = True
        for line in WRITES:
            assert failure(await send(api, line)) == (500, "outcome_unknown"), line


async def test_a_tree_that_is_deleted_in_part_has_an_unknown_outcome() -> None:
    class Stopper(KeysListener):
        def keys_restored(self) -> None:
            pass

        def keys_changed(self, keys: list[str]) -> None:
            api.consensus.refuses = Overloaded

    async with running_consul() as api:
        await put(api, "a", "b", "c")
        limit(api, touched_keys=1)
        api.context.keys.listen(Stopper())

        assert failure(await send(api, "DELETE kv/?recurse")) == (
            500,
            "outcome_unknown",
        )
        assert failure(await send(api, "DELETE kv/?recurse")) == (500, "overloaded")
        assert list(api.context.keys.store.pairs) == ["b", "c"]


@both_paths
@pytest.mark.parametrize("line", ["PUT kv/a 1", "PUT session/create", "PUT txn []"])
async def test_a_write_that_is_shed_from_its_queue_gets_500(
    plain: bool, line: str
) -> None:
    shares = {**SHARES, Priority.REGISTRATION: Share(1, 50, -1.0)}
    async with running_consul(plain=plain, shares=shares) as api:
        answers = await asyncio.gather(*(send(api, line) for _ in range(20)))

    assert {failure(a) for a in answers if a.status != 200} == {(500, "overloaded")}


@both_paths
async def test_a_watcher_too_many_gets_500(plain: bool) -> None:
    async with running_consul(plain=plain) as api:
        api.context.watchers.max_count = 0
        for path in ("kv/a?", "kv/?recurse&", "session/list?"):
            answer = await api.get(f"/v1/{path}index=1")
            assert failure(answer) == (500, "too_many_watchers")


async def test_a_token_beyond_its_rate_gets_500() -> None:
    token, digest = token_file.mint()
    entry = token_file.entry(
        "a", {Permission.READ_KEYS: ["*"]}, admin=False, per_second=1
    )
    async with running_consul(gate=Gate(token_file.read(entry % digest))) as api:
        while (answer := await send(api, "GET kv/a", token)).status == 404:
            pass

    assert failure(answer) == (500, "too_many_requests")
    assert "Retry-After" in answer.headers


@pytest.mark.slow
@both_paths
@pytest.mark.parametrize("path", ["kv/a?consistent&", "kv/?keys&", "session/list?"])
async def test_a_held_read_gets_500_when_the_leader_falls_silent(
    plain: bool, path: str
) -> None:
    async with impatient(plain=plain) as api:
        held = asyncio.create_task(api.get(f"/v1/{path}index=1"))
        await until(lambda: api.context.watchers.count == 1)
        api.consensus.silent_leader(5.0)

        assert failure(await held) == (500, "no_leader")


async def test_a_stale_read_is_held_on_without_a_leader_unless_it_is_too_old() -> None:
    async with impatient() as api:
        stale, young, old = (
            asyncio.create_task(api.get(f"/v1/kv/a?raw&index=1&{option}"))
            for option in ("stale", "max_stale=1m", "stale&max_stale=2s")
        )
        await until(lambda: api.context.watchers.count == 3)
        api.consensus.silent_leader(5.0)
        assert failure(await old) == (500, "no_leader")

        await api.consensus.elect()
        await send(api, "PUT kv/a 1")
        assert (await stale).body == (await young).body == b"1"
