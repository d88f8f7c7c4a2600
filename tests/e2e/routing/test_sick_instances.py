"""Sick instances and harmless failures, through the library, the proxy and Envoy.

A service's state needs minutes to change. So the cases run at the same time on one
cluster, each with its own service.
"""

import asyncio
import os
import signal
import subprocess
import time
from contextlib import suppress
from functools import partial

import aiohttp
import pytest

from bench.fakes.sick_services import (
    ENDLESS,
    FAILS,
    HANGS,
    HANGS_IN_BODY,
    WORKS,
    Behaviour,
)
from bench.launchers.replica import environment
from bench.launchers.waiting import MAX_WAIT_S
from bench.peers.proxies import REGISTRY
from tests.clients.running import installed
from tests.support.services.sick_site import (
    BAD_PATH,
    Service,
    election,
    in_background,
    sick_site,
    together,
)

# The alert waits another 30 s, so the page comes within three minutes.
DOWN_WITHIN_S = 150.0
HANGING_PATH = HANGS._replace(path="/bad")


async def goes_down(service):
    async def is_down():
        assert not await service.ejected()
        return await service.is_down()

    await service.until(is_down, DOWN_WITHIN_S)
    assert (await service.state())["problems"][0]["code"] == "calls_fail"

    async def pages():
        sample = f'registry_service_down{{service_name="{service.name}"}} 1'
        return sample in await service.site.ask("/metrics")

    await service.until(pages)


async def stays_up_and_whole(service):
    until_s = time.monotonic() + DOWN_WITHIN_S
    while time.monotonic() < until_s:
        assert not (ejected := await service.ejected()), str(ejected)
        assert not await service.is_down(), str(await service.state())
        await asyncio.sleep(2)


async def all_fail(service, instances, fault):
    await service.start(instances)
    service.all_become(fault)
    async with service.called(3):
        await goes_down(service)


async def all_hang_until_long_timeouts(service):
    async def loop():
        url, timeout = f"registry://{service.name}/", aiohttp.ClientTimeout(total=20)
        while True:
            with suppress(TimeoutError):
                async with service.caller.session.get(url, timeout=timeout):
                    pass

    await service.start(4)
    service.all_become(HANGS)
    async with in_background(together({name: loop() for name in "abcd"})):
        await goes_down(service)
        shown = await asyncio.to_thread(
            subprocess.run,
            (*REGISTRY, "services", "--troubled"),
            env=environment(service.site.login),
            capture_output=True,
            text=True,
            timeout=MAX_WAIT_S,
        )
    assert service.name in shown.stdout, shown


async def few_calls_hang(service):
    await service.start(2)
    service.all_become(HANGS)
    await service.statuses(4, per_s=1)
    await stays_up_and_whole(service)


async def only_caller(service, behaviour, per_s, give_up_s):
    await service.start(3)
    await service.statuses(30)  # The caller learns that calls are usually quick.
    service.all_become(behaviour)
    async with service.called(per_s, behaviour.path, give_up_s=give_up_s):
        await stays_up_and_whole(service)


async def impatient_caller(service):
    await service.start(3)
    service.all_become(Behaviour(delay_s=2))
    async with (
        service.called(1, give_up_s=MAX_WAIT_S),
        service.called(3, give_up_s=1.3, by=service.other_caller),
    ):
        await stays_up_and_whole(service)


async def hedged_calls(service):
    await service.start(3)
    service.all_become(Behaviour(delay_s=0.4))
    async with service.called(2), service.called(2, give_up_s=0.2):
        await stays_up_and_whole(service)


async def one_of_two_hangs(service, fault):
    sick, _ = await service.start(2)
    sick.behaviour = fault

    async def shows_given_up_calls():
        return ((await service.state())["traffic"] or {}).get("given_up_ratio")

    async with service.called(5):
        assert set(await service.until(service.ejected)) == {sick.port}
    await service.until(service.works)
    await service.until(shows_given_up_calls)
    assert not await service.is_down()

    sick.behaviour, sick.calls = WORKS, 0

    async def is_back():
        return sick.calls > 5 and not await service.ejected()

    async with service.called(5):
        await service.until(is_back, 2 * MAX_WAIT_S)


async def broken_path(service, fault):
    await service.start(5)
    service.all_become(fault)
    async with service.called(1), service.called(5, "/bad"):
        await stays_up_and_whole(service)


async def broken_caller(service):
    await service.start(4)
    service.all_become(BAD_PATH)
    async with service.called(2), service.called(6, "/bad", by=service.other_caller):
        await stays_up_and_whole(service)


async def mostly_broken_calls_to_the_leader(service):
    async with (
        election(service) as leaders,
        service.called(7, "/bad", by=service.other_caller),
    ):
        await service.statuses(3 * DOWN_WITHIN_S, per_s=3)
        # Only a second leader can show that the fault is the caller's.
        assert len(leaders) <= 2


async def elected_leader(service, fault):
    async def has_new_leader():
        return leaders[-1] is not leaders[0]

    async def broken_bursts():
        while True:
            await service.statuses(8, "/bad", per_s=100, by=service.other_caller)
            await asyncio.sleep(4)

    async with election(service) as leaders:
        async with in_background(broken_bursts()):
            statuses = await service.statuses(350, per_s=5, give_up_s=MAX_WAIT_S)
        assert set(statuses) == {200}
        assert len(leaders) == 1

        leaders[0].behaviour = fault
        async with service.called(5):
            await service.until(has_new_leader)
        await service.until(service.works)


async def slow_ms(service):
    slow, _ = await service.start(2, breaker={"slow_ms": 200})
    slow.behaviour = Behaviour(delay_s=0.3)
    async with service.called(5):
        assert set(await service.until(service.ejected, 2 * MAX_WAIT_S)) == {slow.port}


async def fails_over(service, fault):
    spare = Service(service.site, f"{service.name}-spare", service.caller)
    await spare.add()
    breaker = {"max_ejection_pct": 100, "min_healthy": 0}
    await service.start(2, breaker=breaker, failover=[spare.name])
    service.all_become(fault)
    await service.until(service.works)


THROUGH_ALL = {
    "all-hang": partial(all_fail, instances=3, fault=HANGS),
    "all-hang-in-body": partial(all_fail, instances=3, fault=HANGS_IN_BODY),
    "the-only-one-hangs": partial(all_fail, instances=1, fault=HANGS),
    "few-calls-hang": few_calls_hang,
    "impatient-caller": impatient_caller,
    "hedged-calls": hedged_calls,
    "long-polls": partial(only_caller, behaviour=HANGING_PATH, per_s=1, give_up_s=25),
    "closed-streams": partial(
        only_caller,
        behaviour=Behaviour(content=ENDLESS, path="/events"),
        per_s=1,
        give_up_s=3,
    ),
    "one-hangs": partial(one_of_two_hangs, fault=HANGS),
    "one-hangs-in-headers": partial(one_of_two_hangs, fault=Behaviour(hangs_at=20)),
    "one-hangs-in-body": partial(one_of_two_hangs, fault=HANGS_IN_BODY),
    "failing-path": partial(broken_path, fault=BAD_PATH),
    "hanging-path": partial(broken_path, fault=HANGING_PATH),
    "broken-caller": broken_caller,
    "dependency-fails": partial(all_fail, instances=4, fault=Behaviour(502)),
    "all-are-slow": partial(
        only_caller, behaviour=Behaviour(delay_s=2.5), per_s=3, give_up_s=10
    ),
    "failover-of-hangs": partial(fails_over, fault=HANGS),
    "failover-of-errors": partial(fails_over, fault=FAILS),
}
THROUGH_OURS = THROUGH_ALL | {
    "leader-fails": partial(elected_leader, fault=FAILS),
    "leader-hangs": partial(elected_leader, fault=HANGS),
    "leader-with-broken-caller": mostly_broken_calls_to_the_leader,
    "slow-ms": slow_ms,
}


async def run_all_cases(folder):
    async with sick_site(folder, has_xds=True) as site:
        routed = [f"envoy-{name}" for name in THROUGH_ALL]
        callers = {
            "envoy": [site.gateway(f"gateway-{n}", routed) for n in "ab"],
            "proxy": [site.proxy(f"proxy-{n}") for n in "ab"],
            "library": [await site.library(f"library-{n}") for n in "ab"],
        }
        cases = {
            f"{way}-{name}": case(Service(site, f"{way}-{name}", *both))
            for way, both in callers.items()
            for name, case in (THROUGH_ALL if way == "envoy" else THROUGH_OURS).items()
        }
        patient = Service(site, "library-long-timeouts", callers["library"][0])
        cases[patient.name] = all_hang_until_long_timeouts(patient)
        await together(cases)


@pytest.mark.before_release
@pytest.mark.clients
@pytest.mark.realtime
@pytest.mark.heavy
def test_only_sick_instances_are_ejected_and_only_outages_page(tmp_path):
    installed("envoy")
    # It takes longer than a coroutine test may.
    asyncio.run(run_all_cases(tmp_path))


async def test_callers_follow_the_default_strategy_and_need_no_registry_to_avoid(
    tmp_path,
):
    config = tmp_path / "config.json"
    config.write_text('{"load_balancing": {"strategy": "weighted"}}')

    async def follows_weights(service):
        light, heavy = await service.add(weight=1), await service.add(weight=3)
        await service.start(0)
        light.calls = heavy.calls = 0
        for _ in range(40):
            await service.statuses(1, per_s=100, give_up_s=MAX_WAIT_S)
        assert heavy.calls == pytest.approx(30, abs=2)

    async def avoids_the_failing_one(service):
        service.backends[1].behaviour = FAILS
        await service.until(service.works)

    async with sick_site(tmp_path, arguments=("--config", str(config))) as site:
        callers = {"proxy": site.proxy(), "library": await site.library()}
        services = [Service(site, f"by-{way}", by) for way, by in callers.items()]
        await together({one.name: follows_weights(one) for one in services})
        for pid in site.cluster.pids:
            os.kill(pid, signal.SIGKILL)
        await together({one.name: avoids_the_failing_one(one) for one in services})


async def test_adaptive_sends_no_extra_calls_to_an_instance_that_refuses(tmp_path):
    async def gets_its_share(service, **policy):
        async def calls():
            for _ in range(75):
                await service.caller.call(service.name, give_up_s=MAX_WAIT_S)

        empty, *_ = await service.start(3, balancing={"policy": "adaptive"}, **policy)
        empty.behaviour, empty.calls = Behaviour(404, delay_s=0), 0
        await asyncio.gather(*(calls() for _ in range(8)))
        # Its share is 200, and chance adds about 12.
        assert empty.calls < 300

    async with sick_site(tmp_path) as site:
        for way, by in {"proxy": site.proxy(), "library": await site.library()}.items():
            await gets_its_share(Service(site, way, by))
            ignoring = Service(site, f"{way}-ignoring", by)
            await gets_its_share(ignoring, breaker={"ignore_statuses": ["404"]})
