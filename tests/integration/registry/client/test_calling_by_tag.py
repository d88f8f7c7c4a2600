"""Calls by tag reach the leader, follow a hand-over, and mean the same as a pick."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from aiohttp import web

from registry.client import InvalidRequest, NoInstance, Registry
from registry.client.watching import feed, polling, view
from tests.integration.registry.client.bed import Bed, bed, canary, three_shops
from tests.support.api.harness import running
from tests.support.api.tokens import TOKENS
from tests.support.fakes.scripted_registry import scripted_registry
from tests.support.services.calling import CALLERS, lists, service
from tests.support.until import until

each_library = pytest.mark.parametrize("library", CALLERS)
long = pytest.mark.before_release
LEADER = "registry://db;tag=leader"
ONLY_V2 = {"subset": {"version": "v2"}}


@pytest.fixture(params=["stream", "polling"])
def each_feed(request, monkeypatch):
    if request.param == "polling":
        monkeypatch.setattr(feed.Feed, "_path", lambda _: "/not-passed-on")
        monkeypatch.setattr(feed, "SPREAD_S", 0.0)
        monkeypatch.setattr(polling, "CHANGED_PAUSE_S", 0.0)


@pytest.fixture
def patient(monkeypatch):
    """A slow machine must not end the wait for a hand-over."""
    for module in ("watching.view", "aio", "blocking", "calling.attempts"):
        monkeypatch.setattr(f"registry.client.{module}.HAND_OVER_S", 600.0)


@pytest.fixture
def no_wait(monkeypatch):
    monkeypatch.setattr(view, "HAND_OVER_S", 0.0)


@asynccontextmanager
async def leading(at, service_id, name="shop"):
    path = f"/locks/leader:{name}/lead-of-{service_id}-0123456789"
    await at.send("PUT", path, {"service_id": service_id, "ttl_seconds": 60})
    yield
    await at.send("DELETE", path)


def leader_in(shop):
    try:
        return shop.pick(tag="leader").service_id
    except NoInstance:
        return None


@pytest.mark.slow
@pytest.mark.usefixtures("each_feed", "patient")
@pytest.mark.parametrize(
    "routes",
    [[ONLY_V2], pytest.param([], marks=long), pytest.param([canary(100)], marks=long)],
)
async def test_calls_follow_the_leader_whatever_the_routes_say(routes):
    async with three_shops() as at:
        await at.put(routes=routes)
        shop = await at.client.calls.view("shop")
        for port in (1, 3, 2, 1):
            # The call begins while the service has no leader.
            first = asyncio.create_task(at.ports(tag="leader"))
            async with leading(at, f"s{port}"):
                assert await first == {port: 1}
                for choice in ({}, {"zone": "a"}, {"zone": "b", "key": "user"}):
                    assert await at.ports(5, tag="leader", **choice) == {port: 5}
                    pick = await at.client.route("shop", tag="leader", **choice)
                    assert pick.instance.port == port
            await until(lambda: leader_in(shop) is None)


@pytest.mark.usefixtures("each_feed")
async def test_routes_hold_for_an_own_tag_leader_until_an_election():
    async with three_shops() as at:
        await at.start(1, version="v1", service_id="s1", tags=["leader"])
        await at.put(routes=[ONLY_V2])
        shop = await at.client.calls.view("shop")
        with pytest.raises(NoInstance):
            await at.client.route("shop", tag="leader")
        with pytest.raises(NoInstance, match="tag 'leader' that its policy allows"):
            await at.ports(tag="leader")

        async with leading(at, "s1"):
            await until(lambda: leader_in(shop) == "s1")


@pytest.mark.usefixtures("each_feed")
async def test_a_leader_is_found_behind_another_instance_at_its_address():
    async with bed() as at:
        for service_id in ("old", "new"):
            await at.start(1, service_id=service_id, separate=True)
        shop = await at.client.watch("shop")
        for service_id in ("old", "new", "old"):
            async with leading(at, service_id):
                await until(lambda one=service_id: leader_in(shop) == one)
            await until(lambda: leader_in(shop) is None)


async def test_the_first_call_finds_the_only_tagged_instance_though_it_is_cut_off():
    async with three_shops() as at:
        await at.start(4, tags=["primary"])
        await at.cut_off("shop", 4)

        assert (await at.client.route("shop", tag="primary")).instance.port == 4
        assert (await at.client.watch("shop")).pick(tag="primary").port == 4
        assert await at.ports(6) == {1: 2, 2: 2, 3: 2}


@pytest.mark.usefixtures("patient")
async def test_the_blocking_client_waits_for_the_leader():
    def call(registry):
        with registry.call("shop", tag="leader") as instance:
            return instance.port, registry.watch("shop").pick(tag=["leader"]).port

    async with three_shops() as at:
        registry = Registry(at.api.url, token=TOKENS["guest"][0])
        try:
            called = asyncio.create_task(asyncio.to_thread(call, registry))
            await until(lambda: registry._inner.calls.known("shop"))
            async with leading(at, "s2"):
                assert await called == (2, 2)
        finally:
            await asyncio.to_thread(registry.close)


@each_library
@pytest.mark.usefixtures("patient")
async def test_urls_follow_the_leader(library):
    async with service() as one, service() as two, running() as api:
        at = Bed(api, None)
        for number, instance in enumerate((one, two)):
            await at.start(instance.port, "db", host=one.host, service_id=f"d{number}")
        async with CALLERS[library](at.api.url, None) as call:
            await call("GET", "registry://db/any")
            waiting = asyncio.create_task(call("GET", f"{LEADER}/w", connect_s=600))
            async with leading(at, "d1", "db"):
                await waiting
                await call("POST", f"{LEADER}/a;tag=b?tag=c")

    assert (one.lines + two.lines).count("GET /any") == 1
    assert two.lines[-2:] == ["GET /w", "POST /a;tag=b?tag=c"]


@each_library
async def test_a_url_with_a_tag_keeps_host_cookies_and_credentials(library):
    def log_in(request):
        if request.path != "/login":
            return web.Response()
        headers = {"Location": "/home", "Set-Cookie": "session=7"}
        return web.Response(status=302, headers=headers)

    async with (
        service() as follower,
        service(log_in) as leader,
        scripted_registry() as registry,
    ):
        listed = [follower.listed(tags=["eu:1"]), leader.listed(tags=["Main", "eu:1"])]
        lists(registry, {"Db": listed})
        async with CALLERS[library](registry.url, None) as call:
            for user in ("", "me:pw@"):
                await call("GET", f"registry://{user}%44b;tag=%4Dain;tag=eu%3A1/login")

    assert (follower.lines, leader.lines) == ([], ["GET /login", "GET /home"] * 2)
    headers = leader.seen[1].headers
    assert (headers["Host"], headers["Cookie"]) == (leader.address, "session=7")
    assert leader.seen[3].headers["Authorization"] == "Basic bWU6cHc="


@each_library
@pytest.mark.usefixtures("no_wait")
async def test_a_tag_is_neither_a_name_nor_ever_dropped(library):
    async with (
        service() as follower,
        service(lambda _: None) as leader,
        service() as other,
        scripted_registry() as registry,
    ):
        db = [follower.listed(tags=["shard"]), leader.listed(tags=["leader"])]
        lists(registry, {"db": db, "leader.db": [other.listed()]})
        async with CALLERS[library](registry.url, None) as call:
            await call("GET", "registry://leader.db/")
            with pytest.raises(Exception, match=r"(?i)disconnect"):
                await call("GET", f"{LEADER}/")
            with pytest.raises(NoInstance, match="with the tag 'shard:1'"):
                await call("GET", "registry://db;tag=shard:1/")
            for wrong in ("leader", "tags=leader", "tag="):
                with pytest.raises(InvalidRequest, match="NAME;tag=TAG"):
                    await call("GET", f"registry://db;{wrong}/")
        async with CALLERS[library](registry.url, None, tag="shard") as call:
            await call("GET", "registry://db/shard")
            with pytest.raises(NoInstance, match="tags 'leader', 'shard'"):
                await call("GET", f"{LEADER}/")

    assert (follower.lines, other.lines) == (["GET /shard"], ["GET /"])
    assert len(leader.seen) == 3
