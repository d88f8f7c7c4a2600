"""Picks, retries, reports, refusals and the end of a proxy."""

import asyncio
from unittest.mock import Mock

import pytest
from aiohttp import web

from registry.client.calling.trials import Permit
from registry.proxy import relay
from tests.integration.registry.proxy.bed import (
    END_OF_HEAD,
    OK,
    mute,
    proxying,
    raw_instance,
    read_answer,
    says,
)
from tests.support.services.calling import publish, reported, service
from tests.support.until import until

pytestmark = pytest.mark.slow
ANY_METHOD = {"retry": {"idempotent_only": False}}


@pytest.mark.parametrize(
    ("method", "size", "policy", "is_repeated"),
    [
        ("GET", 0, None, True),
        ("POST", 10, None, False),
        ("POST", 65_536, ANY_METHOD, True),
        ("POST", 65_537, ANY_METHOD, False),
    ],
)
async def test_sent_request_is_repeated_only_if_that_is_safe(
    method, size, policy, is_repeated
):
    async with (
        service(lambda _: None) as broken,
        service() as good,
        proxying(broken, good, policy=policy, zone="1") as proxy,
    ):
        answer = await proxy.ask(f"{method} /shop/", body=bytes(size))

    assert (answer.status, answer.error) == (
        (200, "") if is_repeated else (502, "reset")
    )
    assert [one.body for one in good.seen] == [bytes(size)] * is_repeated
    assert len(broken.seen) == 1


async def test_long_upload_goes_elsewhere_if_no_connection_is_made():
    async with service() as good:
        async with service(host="127.0.0.2") as dead:
            pass
        async with proxying(dead, good, zone="1") as proxy:
            assert (await proxy.ask("POST /shop/", body=bytes(500_000))).status == 200

    assert good.seen[0].body == bytes(500_000)
    assert reported(proxy.registry, dead) == {"connect_error": 1}


async def test_headers_choose_the_route_and_the_side_of_a_split():
    routes = [
        {"match": {"header.X-Canary": "yes"}, "subset": {"version": "2"}},
        {"split": [{"subset": {"version": v}, "pct": 50} for v in "12"]},
    ]
    async with (
        service() as old,
        service() as new,
        proxying(old, new, policy={"routes": routes}) as proxy,
    ):
        for key in [*range(20), "\xff"] * 2:
            answer = await proxy.ask(f"GET /shop/{key!a}", {"x-registry-key": key})
            assert answer.status == 200
            await proxy.ask("GET /shop/canary", {"x-canary": "yes"})

    assert 0 < len(old.seen) < 42
    assert set(old.lines).isdisjoint(new.lines)


async def test_time_out_blames_the_instance_only_if_the_caller_has_sent_all():
    async with raw_instance(mute) as shop, proxying(shop, timeout_s=0.1) as proxy:
        answer = await proxy.ask("GET /shop/")
        for length in (10, 100_000):
            stalled = await proxy.ask("PUT /shop/", {"Content-Length": length})
            assert (stalled.status, stalled.error) == (408, "body_timeout")

    assert (answer.status, answer.error) == (504, "timeout")
    assert f"shop at {shop.address}: no answer" in answer.detail
    assert reported(proxy.registry, shop) == {"timeout": 1}


async def test_hang_up_reaches_the_instance_and_is_no_failure():
    steps = asyncio.Queue()

    async def talk(reader, _):
        steps.put_nowait(await reader.readuntil(END_OF_HEAD))
        steps.put_nowait(await reader.read())

    async with raw_instance(talk) as shop, proxying(shop) as proxy:
        async with proxy.connection(proxy.head("GET /shop/")):
            await steps.get()
            await asyncio.sleep(0.1)
        assert await steps.get() == b""

    assert reported(proxy.registry, shop) == {}
    assert "'given_up': 1" in str(proxy.registry.bodies)


async def test_own_errors_name_their_cause_and_differ_from_a_services():
    copied = {"X-Registry-Proxy-Error": "no_instance"}
    async with (
        service(lambda _: web.Response(status=503, headers=copied)) as shop,
        raw_instance(says(b"SSH-2.0\r\n")) as other,
        proxying(shop) as proxy,
    ):
        publish(proxy.registry, "ssh", other)
        publish(proxy.registry, "empty")
        refusal = {"code": "not_permitted", "detail": "it lacks discover"}
        proxy.registry.answers["GET /services/vault"] = (403, refusal)
        for line, headers, code, words in [
            ("GET /", {}, "invalid_name", "/SERVICE/PATH"),
            ("GET /two%20words/", {}, "invalid_name", "two words"),
            ("GET /shop;zone=1/", {}, "invalid_name", "tag=TAG"),
            ("GET /empty/", {}, "no_instance", "empty has no healthy instance"),
            ("GET /vault/", {}, "not_permitted", "it lacks discover"),
            ("GET /vault/", {}, "not_permitted", "first part names the service"),
            ("GET /empty/", {}, "no_instance", "`registry why empty`"),
            ("GET /ssh/", {}, "reset", "invalid HTTP"),
            ("GET /-/other", {}, "not_found", "/-/ready"),
            (f"CONNECT {shop.address}", {}, "method_not_allowed", "no tunnels"),
            ("GET /shop/", {"Long": "x" * 40_000}, "head_too_large", "32768 bytes"),
            ("GET /shop/", dict.fromkeys(range(200)), "head_too_large", "128 headers"),
            ("GET /shop/", {"Two words": ""}, "bad_request", "header"),
            ("GET /shop/", {"Origin": "null"}, "sent_by_page", "web page"),
        ]:
            answer = await proxy.ask(line, headers)
            assert (answer.error, words in answer.detail) == (code, True), answer
        del proxy.registry.headers["X-Registry-Policy"]
        for line in (f"GET http://{shop.address}/shop/", f"GET /{shop.address}/"):
            assert (await proxy.ask(line)).error == "no_instance"
        assert not shop.seen

        answer = await proxy.ask("GET /shop/")
        assert (answer.status, answer.error) == (503, "")


async def test_only_listed_services_are_offered():
    async with (
        service() as shop,
        proxying(shop, offered=["shop"], by_host=True) as proxy,
    ):
        publish(proxy.registry, "vault", shop)
        assert (await proxy.ask("GET /SHOP/")).status == 200
        for line, host in [
            ("GET /vault/", proxy.host),
            ("GET /shop@west/", proxy.host),
            ("GET /", "vault"),
        ]:
            assert (await proxy.ask(line, {"Host": host})).error == "not_offered"


async def test_connections_beyond_the_bound_are_told_so():
    async with service() as shop, proxying(shop, max_connections=1) as proxy:
        async with proxy.connection(proxy.head("GET /shop/")) as (reader, writer):
            await read_answer(reader)
            assert (await proxy.ask("GET /shop/")).error == "too_many_connections"
            writer.write_eof()
            await reader.read()
        assert (await proxy.ask("GET /shop/")).status == 200


async def test_stop_waits_for_an_upload_but_not_for_an_idle_connection():
    begun = asyncio.Event()

    async def talk(reader, writer):
        await reader.readuntil(END_OF_HEAD)
        begun.set()
        await reader.readexactly(100_000)
        writer.write(OK)

    async with raw_instance(talk) as shop, proxying(shop, grace_s=3_600) as proxy:
        head = proxy.head("PUT /shop/", {"Content-Length": 100_000})
        async with proxy.connection(), proxy.connection(head) as (reader, writer):
            await begun.wait()
            proxy.stop.set()
            await asyncio.wait([proxy.task], timeout=0.2)
            writer.write(bytes(100_000))
            answer = await read_answer(reader)
            await proxy.task

    assert (answer.body, answer.headers[b"connection"]) == (b"ok", b"close")
    assert reported(proxy.registry, shop) == {"ok": 1}


@pytest.mark.parametrize("flows", [True, False])
async def test_trial_call_passes_early_only_if_its_body_flows(monkeypatch, flows):
    monkeypatch.setattr(relay, "TRIAL_STALL_S", 60 if flows else 1)

    async def talk(reader, writer):
        await says(OK.replace(b": 2", b": 99999"))(reader, writer)
        while flows and not writer.is_closing():
            writer.write(b".")
            await asyncio.sleep(0.05)
        await reader.read()

    async with raw_instance(talk) as shop, proxying(shop) as proxy:
        view, ended = await proxy.client.calls.view("shop"), Mock()
        view.half_open = view.instances
        permit = Permit(view.instances[0], "", "", 0, 0)
        monkeypatch.setattr(proxy.client.calls._trials, "take", lambda *_: permit)
        monkeypatch.setattr(proxy.client.calls._trials, "ended", ended)
        async with proxy.connection(proxy.head("GET /shop/")):
            await until(lambda: ended.called)
    assert [call.args[2] for call in ended.mock_calls] == [
        "success" if flows else "hung"
    ]


async def test_only_few_unknown_names_are_followed():
    async with proxying() as proxy:
        del proxy.registry.headers["X-Registry-Policy"]
        for number in range(22):
            assert (await proxy.ask(f"GET /typo{number}/")).error == "no_instance"
        assert len(proxy.client.calls.views) == 20
