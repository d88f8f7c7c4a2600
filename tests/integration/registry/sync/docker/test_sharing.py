"""Containers that share the network of another one."""

import pytest

from tests.integration.registry.sync.docker.fake_engine import (
    STARTED_S,
    FakeEngine,
    time_text,
)
from tests.support.until import until


@pytest.fixture
def engine():
    made = FakeEngine()
    made.add("vpn")["Config"]["Labels"] = {}
    made.add("web", mode="container:vpn", published="")
    return made


def starts(engine, name, after_s=1):
    at_s = STARTED_S + after_s
    engine.containers[name]["State"] |= {
        "Status": "running",
        "StartedAt": time_text(at_s),
    }
    engine.happened(name, "start", at_s)


def stops(engine, name):
    engine.containers[name]["State"]["Status"] = "exited"
    engine.containers[name]["NetworkSettings"]["Ports"] = {}
    engine.happened(name, "die", STARTED_S + 1)


def is_removed(engine, name):
    engine.happened(name, "destroy", STARTED_S + 1)
    del engine.containers[name]


def trouble(source):
    (web,) = source.listing().wanted
    assert web.body["port"] == 8080
    return web.health_problem


@pytest.mark.parametrize(
    ("change", "told"),
    [(starts, "has restarted"), (stops, "has ended"), (is_removed, "was removed")],
)
async def test_a_container_without_its_owners_network_is_unhealthy(
    engine, change, told
):
    async with engine.followed() as source:
        (listed,) = source.listing().wanted
        change(engine, "vpn")
        await until(lambda: f"container vpn, which {told}" in trouble(source))

    async with engine.followed() as restarted:
        restarted.recall([listed.as_copy()])
        assert told in trouble(restarted)


async def test_it_returns_with_its_own_restart(engine):
    starts(engine, "vpn")
    async with engine.followed() as source:
        assert trouble(source)
        starts(engine, "web", 2)
        await until(lambda: not trouble(source))


async def test_without_any_address_the_cause_is_a_problem(engine):
    stops(engine, "vpn")

    listing = await engine.listing()

    assert not listing.wanted
    assert "which has ended" in listing.problems[0]


async def test_the_hosts_network_outlasts_its_owner(engine):
    engine.containers["vpn"]["HostConfig"]["NetworkMode"] = "host"
    stops(engine, "vpn")

    (web,) = (await engine.listing()).wanted

    assert not web.health_problem


async def test_a_chain_is_followed_to_the_networks_owner(engine):
    engine.add("proxy", mode="container:vpn", published="")["Config"]["Labels"] = {}
    engine.containers["web"]["HostConfig"]["NetworkMode"] = "container:proxy"
    starts(engine, "proxy")
    async with engine.followed() as source:
        assert not trouble(source)
        starts(engine, "vpn", 2)
        await until(lambda: trouble(source))


async def test_the_hosts_network_outlasts_an_owner_that_is_removed(engine):
    engine.containers["web"]["Config"]["Hostname"] = engine.info["Name"]
    is_removed(engine, "vpn")

    (web,) = (await engine.listing()).wanted

    assert (web.health_problem, web.body["host"]) == ("", "10.0.0.7")
