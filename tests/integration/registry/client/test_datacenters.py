"""The library calls another datacenter, by name or through a failover."""

import pytest
from aiohttp import web
from yarl import URL

from registry.client import NoInstance, Refused
from registry.client.asking import misses
from registry.client.integrations.aiohttp import ServiceSession
from registry.client.watching import feed, polling, view
from registry.model import BreakerState
from registry.routing.callers.lookups import READ, UNMATCHED, with_tags
from registry.state.catalog.commands import Deregister
from tests.integration.registry.client.bed import HOST, bed
from tests.support.api.harness import running
from tests.support.api.links import Link
from tests.support.api.tokens import by
from tests.support.services.calling import CALLERS, service
from tests.support.until import until


@pytest.fixture(autouse=True)
def no_wait(monkeypatch):
    monkeypatch.setattr(view, "HAND_OVER_S", 0.0)


@pytest.fixture(params=["stream", "stream without names", "polling"])
def each_feed(request, monkeypatch):
    monkeypatch.setattr(feed, "SPREAD_S", 0.0)
    if request.param == "stream without names":
        monkeypatch.setattr(feed, "MAX_NAMED", 0)
    if request.param == "polling":
        monkeypatch.setattr(feed.Feed, "_path", lambda _: "/not-passed-on")
        monkeypatch.setattr(polling, "CHANGED_PAUSE_S", 0.0)


async def west_of(at, **report):
    return await Link(at.api, headers=by("ops")).report(**report)


def places(watched):
    return [(one.port, one.datacenter) for one in watched.instances]


@pytest.mark.usefixtures("each_feed")
@pytest.mark.parametrize("policy", [None, {"balancing": {"policy": "weighted"}}])
@pytest.mark.slow
async def test_held_back_instance_gets_calls_only_if_nothing_else_is_there(policy):
    async with bed() as at:
        west, names = await west_of(at, failover=["*"]), ("shop", "shop@west")
        good = await west.put(HOST, 1)
        await west.put(HOST, 2)
        if policy:
            path = "/services/shop/policy"
            answer = await at.api.request("PUT", path, body=policy, headers=by("ops"))
            assert answer.status == 200
        views = [await at.client.watch(name) for name in names]

        async def called(marks):
            await until(
                lambda: all(
                    {i.port: i.held_back for i in v.instances} == marks for v in views
                )
            )
            return [{one.pick().port for _ in range(64)} for one in views]

        await west.put(HOST, 2, held_back=True)
        assert await called({1: False, 2: True}) == [{1}, {1}]
        await west.remove(good)
        assert await called({2: True}) == [{2}, {2}]
        assert (await at.client.route("shop")).instance.held_back
        await west.put(HOST, 1)
        await west.put(HOST, 2)
        assert await called({1: False, 2: False}) == [{1, 2}, {1, 2}]
        # It does not hide another instance at its address.
        await west.put(HOST, 2, id="beside", held_back=True)
        assert await called({1: False, 2: True}) == [{1, 2}, {1, 2}]


@pytest.mark.usefixtures("each_feed")
async def test_callers_reach_the_west_and_come_back():
    async with bed() as at:
        west, own = await west_of(at, failover=["*"]), await at.start(1)
        first = await west.put(HOST, 2)
        shop, remote = [await at.client.watch(name) for name in ("shop", "shop@west")]
        assert (await at.ports(), await at.ports(name="shop@west")) == ({1: 1}, {2: 1})

        await at.send("DELETE", f"/deregister/{own}")
        await until(lambda: places(shop) == [(2, "west")])
        await west.put(HOST, 3)
        await west.remove(first)
        await until(lambda: places(shop) == places(remote) == [(3, "west")])
        assert await at.ports() == {3: 1}
        for name in ("shop", "shop@west"):
            (listed,) = await at.client.discover(name)
            picked = (await at.client.route(name)).instance
            assert listed.datacenter == picked.datacenter == "west"

        await at.start(1)
        await until(lambda: places(shop) == [(1, "")])
        assert await at.ports() == {1: 1}
        await at.api.set_breakers("shop", BreakerState.HALF_OPEN)
        await until(lambda: places(shop) == [(3, "west")])


@pytest.mark.usefixtures("each_feed")
async def test_a_policy_does_not_fail_over_to_a_vacated_address():
    async with bed() as at:
        west, own = await west_of(at), await at.start(1)
        for port in (1, 2):
            await west.put(HOST, port)
        await at.put(failover=["shop@west"])
        assert await at.ports() == {1: 1}
        shop = at.client.calls.known("shop")

        crash = Deregister(service_id=own, crashed="killed", at_ms=1)
        await at.api.cases.context.propose(crash)
        await until(lambda: not shop.instances)

        assert await at.ports(20) == {2: 20}
        assert {(await at.client.route("shop")).instance.port for _ in range(2)} == {2}


@pytest.mark.parametrize("name", ["shop", "shop@west"])
async def test_an_unreachable_remote_instance_is_avoided_and_reported_by_id(name):
    async with bed("shop") as at:
        west = await west_of(at, failover=["*"])
        ids = {port: await west.put(HOST, port) for port in (1, 2)}
        with pytest.raises(ConnectionRefusedError):
            async with at.client.call(name, exclude=[f"{HOST}:2"]):
                raise ConnectionRefusedError

        (counts,) = at.client.calls._reporter._tally.take()
        assert (counts.service, counts.instance) == (name, ids[1])
        assert await at.ports(4, name) == {2: 4}


@pytest.mark.usefixtures("each_feed")
@pytest.mark.parametrize("by_link", [True, False])
async def test_calls_for_the_leader_never_fail_over_to_the_west(by_link):
    async with bed() as at:
        west = await west_of(at, failover=["*"] * by_link)
        await west.put(HOST, 2, tags=["leader", "blue"])
        await at.put(failover=["shop@west"])

        assert await at.ports(tag="blue") == {2: 1}
        with pytest.raises(NoInstance, match="has a leader of its own"):
            await at.ports(tag="leader")
        assert await at.ports(name="shop@west", tag="leader") == {2: 1}


@pytest.mark.parametrize("library", CALLERS)
async def test_a_url_names_the_datacenter_with_a_quoted_at_sign(library):
    def redirect(request):
        is_old = request.path == "/old"
        return web.Response(status=302 if is_old else 200, headers={"Location": "/new"})

    async with (
        running() as api,
        service(redirect) as there,
        CALLERS[library](api.url, None) as call,
    ):
        west = await Link(api).report()
        for name in ("shop", "OrderService"):
            await west.put(there.host, there.port, name, tags=["blue"])

        for name in (
            "shop%40west",
            "shop%40west;tag=blue",
            "shop%40west:8080",
            "OrderService%40west",
            "user@shop%40west",
        ):
            assert (await call("GET", f"registry://{name}/old")).status == 200
        assert there.lines == ["GET /old", "GET /new"] * 5
        with pytest.raises(NoInstance, match="write registry://NAME%40west/") as raised:
            await call("GET", "registry://shop@west/")
        assert "shop" not in str(raised.value)  # A login may be a token.


async def test_a_narrow_token_gets_the_hint_with_its_refusal():
    async with bed("shop") as at, ServiceSession(at.client) as services:
        with pytest.raises(Refused, match="write registry://NAME%40west/"):
            async with services.get(URL("registry://shop@west/")):
                pass


async def test_the_registry_hears_of_a_tag_that_no_stand_in_has(monkeypatch):
    monkeypatch.setattr(misses, "BEFORE_READ_S", 0.0)
    async with bed() as at:
        await (await west_of(at, failover=["*"])).put(HOST, 1, tags=["leader"])
        watched, noted = await at.client.watch("shop"), at.api.context.lookups
        with pytest.raises(NoInstance):
            watched.pick(tag="leader")
        miss = "shop", with_tags(READ, ["leader"])
        await until(lambda: miss in [lookup[:2] for lookup, _ in noted.pending])


async def test_the_registry_hears_of_a_required_zone_without_a_stand_in(monkeypatch):
    monkeypatch.setattr(misses, "BEFORE_READ_S", 0.0)
    async with bed() as at:
        await (await west_of(at, failover=["*"])).put(HOST, 1)
        path, policy = "/services/shop/policy", {"balancing": {"zone": "require"}}
        await at.api.request("PUT", path, body=policy, headers=by("ops"))
        watched, noted = await at.client.watch("shop"), at.api.context.lookups
        with pytest.raises(NoInstance):
            watched.pick(zone="a")
        miss = "shop", READ + UNMATCHED
        await until(lambda: miss in [lookup[:2] for lookup, _ in noted.pending])
