"""Busy read replicas let callers defer successes, and still judge rightly."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from bench.fakes.sick_services import FAILS
from bench.launchers.other_version import registry_command
from bench.load.answers import body_of
from bench.load.sockets import ask
from bench.scenarios.busy_callers import REPORTS
from tests.support.released_code import released_code
from tests.support.services.sick_site import (
    BAD_PATH,
    Service,
    in_background,
    sick_site,
    together,
)

PER_S = 5
CROWD = b"[%b]" % b",".join([b'{"service": "crowd", "instance": "x", "ok": 1}'] * 500)


class Replicas:
    def __init__(self, cluster):
        self._cluster, self._own_reports = cluster, 0
        self._lock = asyncio.Lock()

    async def _ask_all(self, *request):
        sent = self._cluster.words.request(*request)
        return [await asyncio.to_thread(ask, url, sent) for url in self._cluster.urls]

    async def keep_busy(self):
        while True:
            async with self._lock:
                self._own_reports += len(await self._ask_all("POST", "/report", CROWD))
            await asyncio.sleep(1)

    async def _reports(self):
        async with self._lock:
            text = b"".join(map(body_of, await self._ask_all("GET", "/metrics")))
            found = [
                one for one in text.decode().splitlines() if one.startswith(REPORTS)
            ]
            return sum(float(one.split()[-1]) for one in found) - self._own_reports

    async def reports_within(self, seconds):
        before = await self._reports()
        await asyncio.sleep(seconds)
        return await self._reports() - before


async def broken_caller(service):
    service.backends[0].behaviour = BAD_PATH
    async with service.called(10, "/bad", by=service.other_caller):
        for _ in range(50):
            assert not await service.ejected()
            assert not await service.is_down()
            await asyncio.sleep(2)


async def dead_instance(service):
    service.backends[0].behaviour = FAILS
    assert set(await service.until(service.ejected)) == {service.backends[0].port}


async def dead_service(service):
    service.all_become(FAILS)
    await service.until(service.is_down, 120)


async def run_all_cases(folder, released):
    async with sick_site(folder, readers=2) as site, AsyncExitStack() as stack:
        replicas, broken = Replicas(site.cluster), await site.library("broken")
        callers = {"library": await site.library(), "proxy": site.proxy()}
        callers["released"] = site.proxy("released", released)
        await stack.enter_async_context(in_background(replicas.keep_busy()))
        services = {
            (way, case): Service(site, f"{way}-{case.__name__}", caller, broken)
            for way, caller in callers.items()
            for case in (broken_caller, dead_instance, dead_service)
        }
        for service in services.values():
            await service.start(3)
            await stack.enter_async_context(service.called(PER_S))
        await asyncio.sleep(70)

        # The released proxy stays prompt, with seven or eight reports.
        reports = await replicas.reports_within(40)
        assert 7 + 2 * 2 <= reports <= 8 + 2 * 3
        for service in services.values():
            rate = (await service.state())["traffic"]["calls_per_second"]
            assert rate == pytest.approx(PER_S, rel=0.15)

        await together({s.name: case(s) for (_, case), s in services.items()})


@pytest.mark.before_release
@pytest.mark.realtime
@pytest.mark.heavy
def test_deferred_successes_change_no_rate_and_no_verdict(tmp_path, tmp_path_factory):
    released = registry_command(released_code("0.6.0", tmp_path_factory))
    # It takes longer than a coroutine test may.
    asyncio.run(run_all_cases(tmp_path, released))
