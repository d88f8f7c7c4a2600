"""What reads say of policies, for clients that pick by themselves."""

import asyncio

import pytest

from tests.support.api.harness import running
from tests.support.until import until

FAILOVER = {"failover": ["spare"]}
FOLLOWS = {"X-Registry-Policies": "1"}
both_paths = pytest.mark.parametrize("plain", [False, True], ids=["fast", "aiohttp"])


async def set_policy(api, policy):
    answer = await api.request("PUT", "/services/web/policy", body=policy)
    return str(answer.json["position"])


@both_paths
@pytest.mark.parametrize("has_instances", [False, True])
async def test_each_list_announces_a_policy_for_callers(plain, has_instances):
    async def announced():
        return {
            (await api.get(path, headers)).headers.get("X-Registry-Policy")
            for path in ("/services/web", "/services/web?tag=a&index=0")
            for headers in ({}, {}, {"If-None-Match": "*"})
        }

    async with running(plain=plain) as api:
        if has_instances:
            await api.register()
        assert await announced() == {None}
        position = await set_policy(api, FAILOVER)
        assert await announced() == {position}
        position = await set_policy(api, {"breaker": {"min_calls": 5}})
        assert await announced() == {position}
        await set_policy(api, {})
        assert await announced() == {None}


@both_paths
async def test_a_policy_for_a_dead_service_ends_one_blocking_query(plain):
    async with running(plain=plain) as api:
        await api.cases.register("spare")
        index = api.context.catalog.index
        for failover in ("spare", "other"):
            query = asyncio.create_task(api.get(f"/services/web?index={index}&wait=5m"))
            await until(lambda: any(api.context.lookups.watches()))
            position = await set_policy(api, {"failover": [failover]})

            headers = (await query).headers
            index = int(headers["X-Registry-Index"])
            assert headers["X-Registry-Policy"] == position
            assert index == api.context.catalog.index


@both_paths
async def test_a_read_is_no_miss_if_its_client_fails_over(plain):
    async with running(plain=plain) as api:
        await api.register()
        for policy, way in (({}, "read"), (FAILOVER, "found:read"), ({}, "read")):
            await set_policy(api, policy)
            for headers, noted in (({}, "read"), (FOLLOWS, way)) * 2:
                await api.get("/services/web", headers)
                assert [what[1] for what, _ in api.context.lookups.take()] == [noted]


async def test_routing_answers_for_unknown_names_and_notes_no_caller():
    async with running() as api:
        await api.register()
        answer = await api.get("/services/db/routing?min_index=1")

        assert answer.json == {
            "service_name": "db",
            "policy": None,
            "starting": {},
            "instances": [],
        }
        assert answer.headers["X-Registry-Index"] == "1"
        assert not api.context.lookups.take()


async def test_starting_has_the_instances_that_came_under_a_slow_start():
    async with running() as api:
        await api.cases.register("web", 1)
        await set_policy(api, {"balancing": {"slow_start_ms": 600_000}})
        assert (await api.get("/services/web/routing")).json["starting"] == {}
        await api.register()
        answer = await api.get("/services/web/routing")
        assert list(answer.json["starting"]) == ["10.0.0.1:80"]
