"""The proxy's readiness and metrics, and their second port."""

import asyncio
import re
import socket
from dataclasses import replace

import pytest
from structlog.testing import capture_logs

from bench.launchers.ports import LOOPBACK
from tests.integration.registry.proxy.bed import proxying, raw_instance, says, scrape
from tests.support.pages import TOP
from tests.support.services.calling import publish, service
from tests.support.until import until

pytestmark = pytest.mark.slow


async def readiness(proxy, text):
    """Return the status, once the proxy gives this text."""
    while (answer := await proxy.ask("GET /-/ready")).body.decode() != text:
        await asyncio.sleep(0.01)
    return answer.status


async def test_metrics_count_calls_and_callers_add_no_series():
    async with (
        service() as good,
        raw_instance(says(b"")) as broken,
        proxying(good, broken) as proxy,
    ):
        before = await scrape(proxy)
        for name in ("shop", "shop", "two%20words"):
            await proxy.ask(f"GET /{name}/")
        after = await scrape(proxy)

    assert {name.split()[1] for name in after.keys() - before.keys()} == {"shop"}
    assert after["service_calls_total shop 2xx"] == 2
    assert after["service_calls_total (other) 4xx"] == 1
    assert after["service_response_seconds_bucket shop +Inf"] == 2
    assert after["service_response_seconds_count shop"] == 2
    assert after["service_response_seconds_sum shop"] > 0
    assert after["calls_total 2xx"] == 2
    assert after["errors_total invalid_name"] == 1
    assert after["retries_total"] in (1, 2)
    assert (before["followed_services"], after["followed_services"]) == (0, 1)
    assert (before["connections"], before["max_connections"]) == (1, 100)
    page = (TOP / "docs/reference/proxy.md").read_text()
    names = {re.sub("_(bucket|sum|count)$", "", name.split()[0]) for name in after}
    assert [name for name in names if f"_{name}`" not in page] == []


async def test_only_so_many_real_services_get_a_label(monkeypatch):
    monkeypatch.setattr("registry.proxy.counters.MAX_LABELED_SERVICES", 1)
    async with service() as one, proxying(one) as proxy:
        publish(proxy.registry, "invented")
        publish(proxy.registry, "second", one)
        for name in ("invented", "shop", "second", "shop"):
            await proxy.ask(f"GET /{name}/")
        metrics = await scrape(proxy)

    assert {k: n for k, n in metrics.items() if n and "service_calls" in k} == {
        "service_calls_total (other) 5xx": 1,
        "service_calls_total (other) 2xx": 1,
        "service_calls_total shop 2xx": 2,
    }


async def test_proxy_stays_ready_while_its_lists_grow_old():
    """shop has no instance: two services that call each other must be able to start."""
    async with proxying(offered=["shop"]) as proxy:
        assert await readiness(proxy, "ready\n") == 200
        for asked in (*proxy.registry.answers, "GET /events"):
            proxy.registry.answers[asked] = (503, {})
        proxy.registry.hang_up()
        while (await scrape(proxy))["list_age_seconds"] < 0.1:
            await asyncio.sleep(0.02)

        assert (await proxy.ask("GET /-/ready")).status == 200


async def test_refused_list_is_named_logged_once_and_read_again(monkeypatch):
    monkeypatch.setattr("registry.proxy.services.LOAD_AGAIN_S", 0.01)
    monkeypatch.setattr("registry.client.calling.calls.LOOK_AGAIN_S", 0.2)
    refusal = {"code": "not_permitted", "detail": "it lacks discover"}
    with capture_logs() as lines:
        async with proxying(offered=["vault", "shop"]) as proxy:
            proxy.registry.answers["GET /services/vault"] = (403, refusal)
            assert await readiness(proxy, "no list of vault: not_permitted\n") == 503
            publish(proxy.registry, "vault")
            assert await readiness(proxy, "ready\n") == 200

    (line,) = [one for one in lines if one["event"] == "Proxy is not ready"]
    assert "it lacks discover" in line["cause"]
    empty = {one["service_name"] for one in lines if "no healthy" in one["event"]}
    assert empty == {"vault", "shop"}


async def test_missing_token_is_logged_at_the_start_and_told_to_callers():
    refusal = (401, {"code": "token_required", "detail": "send a token"})
    advice = "the proxy needs a valid token in its --token-file: it has none"
    with capture_logs() as lines:
        async with proxying() as proxy:
            for asked in ("GET /access", "GET /services/shop"):
                proxy.registry.answers[asked] = refusal
            await until(lambda: any(one.get("cause") == advice for one in lines))

            assert (await proxy.ask("GET /-/ready")).status == 200
            assert (await proxy.ask("GET /shop/")).detail == advice


async def test_second_port_takes_no_calls_and_answers_when_full_or_stopping():
    listener, called = socket.create_server((LOOPBACK, 0)), asyncio.Event()
    settings = {"status_listener": listener, "max_connections": 1, "grace_s": 60}

    async def hang(reader, _writer):
        called.set()
        await reader.read()

    async with (
        raw_instance(hang) as shop,
        proxying(shop, **settings) as proxy,
        proxy.connection(proxy.head("GET /shop/")),
    ):
        await called.wait()
        second = replace(proxy, port=listener.getsockname()[1])
        for line in ("GET /shop/", "GET /", "GET http://shop/"):
            assert (await second.ask(line, {"Host": "shop"})).error == "not_found"
        metrics = await scrape(second)
        assert (metrics["connections"], metrics["errors_total not_found"]) == (1, 0)
        assert await readiness(second, "ready\n") == 200
        proxy.stop.set()
        assert await readiness(second, "stopping\n") == 503


async def test_replica_without_the_route_of_access_passes_the_check():
    async with proxying() as proxy:
        proxy.registry.answers["GET /access"] = (404, {"code": "not_found"})
        proxy.registry.answers["GET /services"] = (200, {})
        await proxy.client.calls.check_access(60)
