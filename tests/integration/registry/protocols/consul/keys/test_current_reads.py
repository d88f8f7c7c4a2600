"""How current a read of keys or sessions is, and how long it is held."""

import asyncio
from functools import partial

import pytest

from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from tests.support.api.consul import running_consul
from tests.support.api.harness import Answer, Harness
from tests.support.api.tokens import bearer
from tests.support.until import until

impatient = partial(running_consul, request_deadline_s=0.0)
PATHS = (
    *("kv/a?", "kv/a?raw&", "kv/none?", "kv/?recurse&", "kv/?keys&"),
    *("session/list?", "session/info/x?", "session/node/x?", "txn?"),
)
TOKEN, DIGEST = token_file.mint()


async def read(api: Harness, path: str) -> Answer:
    if not path.startswith("txn"):
        return await api.get(f"/v1/{path}")
    body = [{"KV": {"Verb": "get", "Key": "a"}}]
    return await api.request("PUT", f"/v1/{path}", body=body)


async def put(api: Harness, key: str, value: bytes = b"1") -> None:
    assert (await api.request("PUT", f"/v1/kv/{key}", raw=value)).body == b"true"


def reading(*keys: str) -> token_file.Tokens:
    entry = token_file.entry("reader", {Permission.READ_KEYS: keys}, admin=False)
    return token_file.read(entry % DIGEST)


@pytest.mark.parametrize(
    ("option", "barriers"),
    [("", 1), ("consistent", 1), ("cached", 1), ("stale", 0), ("max_stale=1s", 0)],
)
async def test_each_read_takes_a_barrier_unless_it_may_be_stale(
    option: str, barriers: int
) -> None:
    async with running_consul() as api:
        await put(api, "a")
        proposed = len(api.consensus.proposed)
        for path in PATHS * 3:
            before = api.consensus.barriers
            assert (await read(api, path + option)).status in (200, 404)
            assert api.consensus.barriers == before + barriers, path

        assert len(api.consensus.proposed) == proposed


async def test_a_stale_read_needs_no_leader_and_tells_its_age() -> None:
    async with impatient() as api:
        await put(api, "a")
        api.consensus.silent_leader(5.0)
        for path in PATHS:
            for option in ("stale", "max_stale=6s"):
                headers = (await read(api, path + option)).headers
                assert headers["X-Consul-KnownLeader"] == "false"
                assert headers["X-Consul-LastContact"] == "5000"
            too_old = await read(api, path + "stale&max_stale=4s")
            assert (too_old.status, b"than max_stale" in too_old.body) == (500, True)


async def test_a_replica_that_has_not_caught_up_answers_no_stale_read() -> None:
    async with impatient() as api:
        api.consensus.not_caught_up()
        for path in PATHS:
            for option in ("stale", "max_stale=1h"):
                assert (await read(api, path + option)).status == 500, path


async def test_an_index_beyond_the_clusters_is_answered_at_once() -> None:
    async with running_consul() as api:
        await put(api, "a")
        beyond = (api.consensus.index + 1) * 256
        for path in PATHS[:-1]:
            true_index = (await read(api, path)).headers["X-Consul-Index"]
            for index in (beyond, 2**64 - 1):
                answer = await read(api, f"{path}index={index}")
                assert answer.headers["X-Consul-Index"] == true_index


@pytest.mark.parametrize("option", ["", "&stale"])
async def test_a_read_is_held_until_its_own_key_changes(option: str) -> None:
    async with running_consul() as api:
        await put(api, "a")
        await put(api, "b")
        # Clients also send the index of a list, which is higher than the key's.
        index = (await read(api, "kv/?recurse")).headers["X-Consul-Index"]
        held = asyncio.create_task(read(api, f"kv/a?raw&index={index}{option}"))
        await until(lambda: api.context.watchers.count == 1)
        await put(api, "a")
        await put(api, "a/b")
        await api.request("DELETE", "/v1/kv/b")
        await put(api, "a", b"2")

        assert (await held).body == b"2"


async def test_cached_answers_follow_each_change() -> None:
    async def assert_current(api: Harness) -> None:
        for query in ("", "raw", "pretty") * 3:
            wanted = await read(api, f"kv/a?{query}")
            got = await read(api, f"kv/a?{query}&stale")
            assert (got.status, got.body) == (wanted.status, wanted.body)
            assert got.headers["X-Consul-Index"] == wanted.headers["X-Consul-Index"]

    async with running_consul() as api:
        session = (await api.request("PUT", "/v1/session/create")).json["ID"]
        for line in (
            *("PUT kv/a", "PUT kv/a?flags=1", f"PUT kv/a?acquire={session}"),
            *(f"PUT session/destroy/{session}", "DELETE kv/a", "PUT kv/a"),
            "DELETE kv/?recurse",
        ):
            method, path = line.split()
            await api.request(method, f"/v1/{path}", raw=line.encode())
            await assert_current(api)


async def test_a_cached_answer_is_only_for_a_token_that_may_still_read_it() -> None:
    gate = Gate()
    async with running_consul(gate=gate) as api:

        async def statuses(headers: dict[str, str]) -> set[int]:
            path = "/v1/kv/a?stale"
            return {(await api.get(path, headers)).status for _ in range(3)}

        await put(api, "a")
        assert await statuses({}) == {200}
        for headers in (bearer(TOKEN), {"X-Consul-Token": TOKEN}):
            gate.renew(reading("a"))
            assert await statuses(headers) == {200}
            assert await statuses({}) == {404}
            gate.renew(reading("b"))
            assert await statuses(headers) == {403}
