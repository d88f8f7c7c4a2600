"""A zone's broken caller, and a broken zone, through the library and the proxy."""

import asyncio

import pytest

from bench.fakes.sick_services import FAILS, Behaviour, Caller, unlimited_session
from bench.peers.proxies import REGISTRY
from registry.client.integrations.aiohttp import ServiceSession
from tests.support.services.sick_site import Service, sick_site, together

# It is longer than a breaker's window, in which the other zone's failures are seen.
STAYS_S = 40


async def in_two_zones(service):
    backends = [await service.add(zone=zone) for zone in "aabb"]

    async def calls_its_zone():
        return await service.works() and all(one.calls for one in backends[:2])

    await service.until(calls_its_zone)
    assert not any(one.calls for one in backends[2:])
    return backends


async def broken_caller(service):
    async def is_back():
        return was_ejected and not await service.ejected()

    await in_two_zones(service)
    service.all_become(Behaviour(500, path="/bad"))
    async with service.called(5, "/bad"), service.called(2, by=service.other_caller):
        was_ejected = await service.until(service.ejected)
        await service.until(is_back)
        for _ in range(STAYS_S):
            assert not await service.ejected()
            await asyncio.sleep(1)


async def broken_zone(service):
    near = (await in_two_zones(service))[:2]
    for one in near:
        one.behaviour = FAILS
    await service.until(service.works)
    statuses = await service.statuses(5 * STAYS_S, per_s=5)
    assert statuses.count(200) > 0.9 * len(statuses)  # Trial calls fail.
    assert set(await service.ejected()) == {one.port for one in near}


@pytest.mark.before_release
@pytest.mark.realtime
async def test_a_zone_stays_ejected_only_if_its_calls_succeed_elsewhere(tmp_path):
    async with sick_site(tmp_path) as site, unlimited_session() as session:
        library = ServiceSession(await site.client("library"), session, zone="a")
        in_zone = ("env", "SERVICE_REGISTRY_PROXY_ZONE=a", *REGISTRY)
        callers = {"library": Caller(library), "proxy": site.proxy(program=in_zone)}
        # It has the same address as the others.
        far = Caller(ServiceSession(await site.client("far"), session, zone="b"))
        cases = {"caller": broken_caller, "zone": broken_zone}
        await together(
            {
                f"{way}-{name}": case(Service(site, f"{way}-{name}", caller, far))
                for way, caller in callers.items()
                for name, case in cases.items()
            }
        )
