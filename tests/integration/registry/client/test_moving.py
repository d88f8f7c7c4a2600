"""Requests and the stream return to the client's home replica."""

import asyncio

import pytest

from registry.client import AsyncRegistry
from registry.client.asking import homing
from tests.support.fakes.scripted_registry import instance, reset, scripted_registry
from tests.support.until import until

PROBE = "GET /ready?leader=1"


def home_first(client, *registries):
    return sorted(registries, key=lambda one: one.url != client._asker.replicas.home(0))


@pytest.mark.parametrize("trouble", ["unready", "behind", "overloaded"])
async def test_client_returns_once_its_home_is_fit(trouble, monkeypatch):
    monkeypatch.setattr(homing, "PAUSE_S", (0.01, 0.02))
    async with (
        scripted_registry() as one,
        scripted_registry() as two,
        AsyncRegistry([one.url, two.url]) as client,
    ):
        view = await client.watch("shop")
        home, other = home_first(client, one, two)
        usual = dict(home.headers)
        if trouble == "unready":
            home.answers["GET /ready"] = 503, {}
        elif trouble == "overloaded":
            home.answers["GET /ready"] = 200, {"degraded": ["overload"]}
        else:
            home.headers["X-Registry-Age-Ms"] = "2500"
        await (await home.stream()).send(("end", {"reason": "stopping"}))
        await (await other.stream()).send(reset(), instance("shop", 1), at=9)
        await until(lambda: view.instances and home.asked.count(PROBE) > 2)
        await client.discover("cart")
        assert other.asked[-1] == "GET /services/cart"

        home.answers, home.headers = {}, usual

        assert (await home.stream()).last_id.endswith("-9")
        await client.discover("cart")
        assert home.asked[-1] == "GET /services/cart?min_index=7"
        assert view.instances


@pytest.mark.parametrize("are_all_busy", [False, True])
async def test_client_leaves_a_busy_replica_only_for_an_idle_one(
    are_all_busy, monkeypatch
):
    monkeypatch.setattr(homing, "PAUSE_S", (0.01, 0.02))
    async with (
        scripted_registry() as one,
        scripted_registry() as two,
        AsyncRegistry([one.url, two.url]) as client,
    ):
        await client.discover("shop")
        home, other = home_first(client, one, two)
        for registry in (home, other) if are_all_busy else (home,):
            registry.headers["X-Registry-Busy"] = "1"

        await client.discover("shop")
        await until(lambda: PROBE in other.asked)
        await asyncio.sleep(0.2)
        await client.discover("cart")

        assert "cart" in (home if are_all_busy else other).asked[-1]
        assert other.asked.count(PROBE) == 1
