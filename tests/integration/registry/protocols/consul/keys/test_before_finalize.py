"""Until the upgrade is finalized, the paths of keys answer as in 0.3.0."""

import asyncio
from functools import partial

import pytest

from registry.state.catalog.rules import SchemaOf
from tests.support.api.consul import finalize, running_consul
from tests.support.until import until

unfinalized = partial(running_consul, schema=SchemaOf.outages, request_deadline_s=0.05)
READS = ("kv/a", "kv/?keys", "kv/a?dc=other", "session/list", "session/info/x")
WRITES = ("PUT kv/a", "DELETE kv/a", "PUT txn", "PUT session/create")


async def test_nothing_is_found_and_writes_name_the_remedy() -> None:
    async with unfinalized() as api:
        for path in READS:
            answer = await api.get(f"/v1/{path}")
            assert (answer.status, answer.headers["X-Consul-Index"]) == (404, "1")
        for method, path in map(str.split, WRITES):
            answer = await api.request(method, f"/v1/{path}")
            assert (answer.status, len(answer.body) < 80) == (400, True)
            assert answer.headers["X-Registry-Code"] == "not_offered"
            assert b"registry upgrade finalize" in answer.body


@pytest.mark.parametrize("has_restarted", [False, True])
async def test_that_answer_needs_no_leader(has_restarted: bool) -> None:
    async with unfinalized() as api:
        if has_restarted:
            api.consensus.not_caught_up()
        else:
            api.consensus.silent_leader(5.0)

        assert (await api.get("/v1/kv/a")).status == 404
        assert api.consensus.barriers == 0


@pytest.mark.slow
@pytest.mark.realtime
@pytest.mark.parametrize(
    "view",
    [
        {"recovered": False, "caught_up": False, "leader": None},
        {"may_schema_rise": True, "leader": None},
        {"caught_up": False},
        {"lag_s": 5.0},
    ],
)
async def test_a_replica_that_may_have_missed_the_finalize_says_so(view: dict) -> None:
    async with unfinalized() as api:
        api.consensus.has_leader = False
        api.consensus.see(**view)

        assert (await api.get("/v1/kv/a")).status == 500


async def test_a_watch_from_before_the_finalize_sees_the_first_key() -> None:
    async with unfinalized() as api:
        held = asyncio.create_task(api.get("/v1/kv/a?raw&index=1"))
        await until(lambda: api.context.watchers.count == 1)
        finalize(api)

        assert (await api.request("PUT", "/v1/kv/a", raw=b"1")).body == b"true"
        assert (await held).body == b"1"
