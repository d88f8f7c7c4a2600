"""Calls that wait long, through the library and the proxy, on a secured cluster.

A service's state needs minutes to change. So the cases run at the same time on one
cluster, each with its own service.
"""

import asyncio
import re
import time
from contextlib import asynccontextmanager
from functools import partial

import aiohttp
import pytest

from bench.fakes.sick_services import ENDLESS, FAILS, HANGS, Behaviour, Caller
from bench.launchers.replica import environment
from bench.peers.proxies import REGISTRY
from registry.client.integrations.aiohttp import ServiceSession
from tests.support.processes.terminal import in_terminal
from tests.support.services.sick_site import (
    FOREVER_S,
    Service,
    election,
    in_background,
    sick_site,
    together,
)

WITHIN_S, WARM_UP_S = 180.0, 35.0


@asynccontextmanager
async def workers(service, number=8, path="/", give_up_s=FOREVER_S, pause_s=1.0):
    """Each makes one call at a time."""

    async def work():
        name = service.name + service.tags
        while True:
            await service.caller.call(name, path, give_up_s=give_up_s)
            await asyncio.sleep(pause_s)

    async with in_background(together({str(n): work() for n in range(number)})):
        yield


async def never_down(service, seconds=WITHIN_S):
    until_s = time.monotonic() + seconds
    while time.monotonic() < until_s:
        assert not await service.is_down(), str(await service.state())
        await asyncio.sleep(2)


def why(service):
    words, environ = [*REGISTRY, "why", service.name], environment(service.site.login)
    with in_terminal(words, environ=environ) as one:
        return one.read_until()


async def all_hang(service):
    await service.start(3)
    async with workers(service):
        await asyncio.sleep(WARM_UP_S)
        service.all_become(HANGS)
        await service.until(service.is_down, WITHIN_S)
        shown = " ".join((await asyncio.to_thread(why, service)).split())
        assert re.search("about [789] overdue and still waiting", shown), shown
        assert "may_wait_ms" in shown


async def leader_hangs(service):
    async def has_new_leader():
        return leaders[-1] is not leaders[0]

    async with election(service) as leaders, workers(service):
        await asyncio.sleep(WARM_UP_S)
        service.all_become(HANGS)
        await service.until(has_new_leader, WITHIN_S)


async def fails_over(service):
    async def all_are_ejected():
        return len(await service.ejected()) == 3

    spare = Service(service.site, f"{service.name}-spare", service.caller)
    await spare.add()
    breaker = {"max_ejection_pct": 100, "min_healthy": 0}
    await service.start(3, breaker=breaker, failover=[spare.name])
    async with workers(service):
        await asyncio.sleep(WARM_UP_S)
        service.all_become(HANGS)
        await service.until(all_are_ejected, WITHIN_S)
        await service.statuses(5)
    assert spare.backends[0].calls >= 2  # Each instance may get one trial call.


async def one_hangs(service):
    sick, *_ = await service.start(3)
    async with workers(service, 12):
        await asyncio.sleep(WARM_UP_S)
        sick.behaviour = HANGS
        assert set(await service.until(service.ejected)) == {sick.port}
        before = sick.calls
        await never_down(service, 150)
        assert set(await service.ejected()) == {sick.port}
        assert sick.calls - before <= 1


async def nearly_all_hang(service, give_up_s):
    await service.start(3)
    async with service.called(3, give_up_s=give_up_s):
        await asyncio.sleep(WARM_UP_S)
        service.all_become(HANGS._replace(share=0.97))
        await service.until(service.is_down, WITHIN_S)


async def given_up_polls(service):
    await service.start(3, may_wait_ms=10_000)
    service.all_become(HANGS)
    async with workers(service, give_up_s=10):
        await never_down(service)
        assert (await service.state())["health"] == "healthy"


async def harmless(service, behaviour, give_up_s=FOREVER_S, per_s=0):
    await service.start(3)
    await service.statuses(100, per_s=100 / WARM_UP_S)
    service.all_become(behaviour._replace(path="/long"))
    async with service.called(per_s or 1e-3), workers(service, 8, "/long", give_up_s):
        await never_down(service)


async def names_the_result(service):
    async def is_named():
        return ((await service.state())["traffic"] or {}).get("commonest_error")

    await service.start(2)
    service.all_become(FAILS._replace(status=503))
    async with service.called(2):
        assert await service.until(is_named) == "503"


async def full_pool(site):
    """One service takes all connections of a session. The other is not to blame."""
    connector = aiohttp.TCPConnector(limit=8)
    async with aiohttp.ClientSession(connector=connector) as session:
        caller = Caller(ServiceSession(await site.client("pooled"), session))
        hanging, innocent = (Service(site, f"pool-{n}", caller) for n in "ab")
        await hanging.start(2)
        await innocent.start(2)
        async with workers(hanging), workers(innocent):
            await asyncio.sleep(WARM_UP_S)
            hanging.all_become(HANGS)
            await hanging.until(hanging.is_down, WITHIN_S)
            await never_down(innocent, 30)


CASES = {
    "all-hang": all_hang,
    "leader-hangs": leader_hangs,
    "fails-over": fails_over,
    "one-hangs": one_hangs,
    "nearly-all-hang": partial(nearly_all_hang, give_up_s=FOREVER_S),
    "nearly-all-are-given-up": partial(nearly_all_hang, give_up_s=3),
    "given-up-polls": given_up_polls,
    "polls-beside-calls": partial(harmless, behaviour=HANGS, give_up_s=10, per_s=1),
    "streams": partial(harmless, behaviour=Behaviour(content=ENDLESS)),
    "slow-reports": partial(harmless, behaviour=Behaviour(delay_s=90)),
    "names-the-result": names_the_result,
}


async def run_all_cases(folder):
    async with sick_site(folder) as site:
        callers = {"proxy": site.proxy(), "library": await site.library()}
        cases = {
            f"{way}-{name}": case(Service(site, f"{way}-{name}", caller))
            for way, caller in callers.items()
            for name, case in CASES.items()
        }
        await together(cases | {"full-pool": full_pool(site)})


@pytest.mark.before_release
@pytest.mark.realtime
@pytest.mark.heavy
def test_hanging_calls_page_without_timeouts_and_long_ones_do_not(tmp_path):
    # It takes longer than a coroutine test may.
    asyncio.run(run_all_cases(tmp_path))
