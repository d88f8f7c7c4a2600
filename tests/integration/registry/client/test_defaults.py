"""What the library follows where a policy has default values, or is missing."""

import pytest

from registry.client import AsyncRegistry
from registry.client.watching import feed
from registry.config.settings import Config, LoadBalancingConfig
from registry.selection.defaults import DEFAULTS_HEADER
from tests.integration.registry.client.bed import bed
from tests.support.fakes.scripted_registry import instance, reset, scripted_registry
from tests.support.until import until


@pytest.mark.slow
@pytest.mark.parametrize("has_events", [True, False])
async def test_the_setting_yields_to_a_policy_and_to_the_caller(
    has_events, monkeypatch
):
    if not has_events:
        monkeypatch.setattr(feed.Feed, "_path", lambda _: "/not-passed-on")
    async with bed(config=Config(load_balancing=LoadBalancingConfig("weighted"))) as at:
        await at.start(1)
        await at.start(2, weight=3)

        assert await at.ports(8) == {1: 2, 2: 6}
        assert await at.ports(8, policy="round_robin") == {1: 4, 2: 4}
        await at.put(balancing={"policy": "round_robin"})
        assert await at.ports(8) == {1: 4, 2: 4}
        await at.put(breaker={"slow_ms": 50}, timeout_ms=1_500)
        assert await at.ports(8) == {1: 2, 2: 6}
        view = await at.client.calls.view("shop")
        assert (view.breaker.slow_ms, view.timeout_s) == (50, 1.5)


@pytest.mark.parametrize(
    ("is_enabled", "mode", "avoided"),
    [(True, None, 1), (True, "monitor", 0), (False, None, 0), (False, "enforce", 1)],
)
async def test_a_caller_avoids_only_where_breakers_eject(is_enabled, mode, avoided):
    settings = LoadBalancingConfig(enable_circuit_breaker=is_enabled)
    async with bed(config=Config(load_balancing=settings)) as at:
        await at.start(1)
        await at.start(2)
        await at.put(breaker={"mode": mode, "open_ms": 300_000} if mode else {})
        view = await at.client.calls.view("shop")

        for _ in range(20):
            with at.client.calls.made(view) as call:
                call.answered(500 if call.instance.port == 1 else 200)

        assert view.count_avoided() == avoided


async def test_a_caller_avoids_nothing_while_it_follows_an_older_replica():
    async with scripted_registry() as registry, AsyncRegistry(registry.url) as client:
        view = await client.calls.view("shop")
        stream = await registry.stream()
        assert view.breaker.mode == "enforce"

        del registry.headers[DEFAULTS_HEADER]
        await stream.send(reset(), ("end", {"reason": "expired"}))
        await (await registry.stream()).send(reset(), instance("shop", 1), at=8)
        await until(lambda: view.instances)

        assert view.breaker.mode == "disabled"


async def test_default_values_count_only_if_they_are_explicit():
    async with bed() as at:
        for port, zone in enumerate("aaab", 1):
            await at.start(port, zone=zone, service_id=f"s{port}")
        for port in (2, 3):
            await at.send("POST", f"/heartbeat/s{port}", {"status": "unhealthy"})
        view = await at.client.calls.view("shop")
        policy = await at.send("GET", "/services/shop/policy") | {"position": None}

        await at.put(**policy, timeout_ms=1)
        assert (view.retry, view.retry_rules) == (None, None)
        assert set(await at.ports(50, zone="a")) == {1}

        await at.put(**policy, explicit=["retry", "balancing.spill_factor"])
        assert (view.retry.budget_pct, view.retry_rules.attempts) == (20, 2)
        assert set(await at.ports(50, zone="a")) == {1, 4}
