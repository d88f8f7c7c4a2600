"""Every HTTP library follows the policy of a service."""

import io
import socket

import aiohttp
import pytest
from aiohttp import web

from bench.launchers.ports import LOOPBACK
from registry.client import AsyncRegistry
from registry.client.integrations.aiohttp import ServiceSession
from registry.protocols.xds.log_config import KEY_HEADER
from tests.support.fakes.scripted_registry import scripted_registry
from tests.support.services.calling import (
    CALLERS,
    Service,
    lists,
    publish,
    reported,
    service,
)

each_library = pytest.mark.parametrize("library", CALLERS)
CANARY = [
    {"match": {"header.X-Canary": "yes"}, "subset": {"version": "2"}},
    {"subset": {"version": "1"}},
]


def busy(_: web.Request) -> web.Response:
    return web.Response(status=503, text="busy")


@each_library
async def test_routes_see_the_headers_of_session_and_request(library: str) -> None:
    async with service() as old, service() as new, scripted_registry() as registry:
        publish(registry, "shop", old, new, routes=CANARY)
        async with CALLERS[library](registry.url, None, {"X-Canary": "yes"}) as call:
            for _ in range(2):
                await call("GET", "registry://shop/new")
            await call("GET", "registry://shop/old", headers={"x-canary": "no"})

    assert (old.lines, new.lines) == (["GET /old"], ["GET /new"] * 2)


@each_library
@pytest.mark.slow
async def test_options_and_the_key_header_reach_the_pick(library: str) -> None:
    options = {"policy": "consistent_hash", "key": "session", "slow_s": 0}
    async with service() as one, service() as two, scripted_registry() as registry:
        lists(registry, {"shop": [one.listed(), two.listed()]})
        async with CALLERS[library](registry.url, None, **options) as call:
            for key in [str(n) for n in range(25)] * 2:
                await call("GET", f"registry://shop/{key}", headers={KEY_HEADER: key})

    assert 0 < len(one.seen) < 50
    assert set(one.lines).isdisjoint(two.lines)
    assert reported(registry, one)["slow"] == len(one.seen)


@each_library
async def test_retries_reach_the_other_share_and_the_failover(library: str) -> None:
    split = [{"subset": {"version": v}, "pct": 50} for v in "12"]  # Without a canary.
    policy = {"routes": [{"split": split}], "retry": {"attempts": 3}}
    async with (
        service(busy) as old,
        service(busy) as new,
        service(lambda _: web.Response(status=503, text="last")) as spare,
        scripted_registry() as registry,
    ):
        publish(registry, "spare", spare)
        publish(registry, "shop", old, new, failover=["spare"], **policy)
        async with CALLERS[library](registry.url, None) as call:
            reply = await call("PUT", "registry://shop/", body=b"order")

    assert (reply.status, reply.text) == (503, "last")
    for one in (old, new, spare):
        assert [seen.body for seen in one.seen] == [b"order"]
        assert reported(registry, one) == {"error": 1}


@each_library
async def test_a_file_is_sent_only_once(library: str) -> None:
    async with service(busy) as shop, scripted_registry() as registry:
        publish(registry, "shop", shop, retry={"attempts": 3})
        async with CALLERS[library](registry.url, None) as call:
            reply = await call("PUT", "registry://shop/", body=io.BytesIO(b"order"))

    assert (reply.text, shop.lines) == ("busy", ["PUT /"])


@pytest.mark.slow
@each_library
async def test_a_time_out_is_retried_within_the_callers_limit(library: str) -> None:
    with socket.create_server((LOOPBACK, 0)) as listening:
        mute = Service(port=listening.getsockname()[1])
        async with service() as shop, scripted_registry() as registry:
            publish(registry, "shop", mute, shop, retry={"on": ["timeout"]})
            async with CALLERS[library](registry.url, None, zone="1") as call:
                assert (await call("GET", "registry://shop/", read_s=4)).status == 200

    assert reported(registry, mute)["timeout"] == 1


async def test_websockets_and_raised_statuses_follow_the_policy() -> None:
    async with (
        service() as old,
        service(busy) as new,
        scripted_registry() as replica,
        AsyncRegistry(replica.url) as registry,
        aiohttp.ClientSession(headers={"X-Canary": "yes"}) as session,
        ServiceSession(registry, session) as services,
    ):
        publish(replica, "shop", old, new, routes=CANARY, retry={"attempts": 3})
        for request in (
            services.ws_connect("registry://shop/live"),
            services.get("registry://shop/", raise_for_status=True),
        ):
            with pytest.raises(aiohttp.ClientResponseError, match="503"):
                async with request:
                    pass

    assert new.lines == ["GET /live"] * 3 + ["GET /"] * 3
