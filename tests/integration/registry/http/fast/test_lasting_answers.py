"""An answer lasts until its service changes, and is the one that a handler gives."""

import asyncio
import sys
from contextlib import contextmanager
from random import Random
from unittest.mock import patch

import orjson
import pytest

from registry.http.fast import cached_answers
from registry.http.fast.cached_answers import CachedAnswers
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.protocols.native.messages import render
from tests.support.api.differential import Settings, both
from tests.support.api.http_bytes import get, heartbeat, register, request
from tests.support.examples import examples

ALL = Settings(frontends=(ConsulFrontend, EurekaFrontend))
CONSUL = get("/v1/health/service/web?passing")
OF_EACH_PROTOCOL = [get(), CONSUL, get("/eureka/apps/WEB")]
READS = [
    *OF_EACH_PROTOCOL,
    get("/services/web?tag=blue"),
    get("/services/web?status=all"),
    get("/services/web?zone=nowhere"),
    get("/v1/health/service/web?tag=red"),
    get("/v1/health/service/web?filter=Service.Port==1"),
    get("/v1/catalog/service/web"),
    get("/eureka/vips/web", "Accept: application/json", "Accept-Encoding: gzip"),
]


@pytest.fixture(autouse=True)
def _short_periods(monkeypatch):
    monkeypatch.setattr(cached_answers, "CHECK_EVERY_S", 0.002)


def with_check(name, **fields):
    body = {"Name": name, "ID": f"{name}-c", "Port": 7, "Address": "10.0.0.7"}
    body |= {"Check": {"TTL": "90s", "Status": "passing"}} | fields
    return request("PUT", "/v1/agent/service/register", body=orjson.dumps(body))


def passes(name, note, state="pass"):
    return request("PUT", f"/v1/agent/check/{state}/service:{name}-c?note={note}")


async def later(sides, seconds=1):
    for side in (sides.plain, sides.fast):
        side.clock.passed_ms += 1_000 * seconds
    due = asyncio.Event()
    asyncio.get_running_loop().call_later(2 * cached_answers.CHECK_EVERY_S, due.set)
    await due.wait()


@contextmanager
def nothing_is_rendered():
    with (
        patch.object(CachedAnswers, "learn") as by_handler,
        patch.object(CachedAnswers, "_render", return_value=None) as by_source,
    ):
        yield
    assert (by_handler.call_count, by_source.call_count) == (0, 0)


@pytest.mark.slow
@pytest.mark.parametrize("whole_bytes", [0, cached_answers.MAX_WHOLE_BYTES])
async def test_time_heartbeats_and_other_services_cost_no_answer(
    monkeypatch, whole_bytes
):
    monkeypatch.setattr(cached_answers, "MAX_WHOLE_BYTES", whole_bytes)
    others = [passes("api", "new"), register(name="api"), passes("api", "x", "fail")]
    async with both(ALL) as sides:
        await sides.agree([with_check("web"), with_check("api"), passes("web", "same")])
        await sides.agree([get("/v1/health/service/api"), *READS, *READS])
        lists = set()
        for event in (*others, heartbeat("web-1"), passes("web", "same")):
            await later(sides, 61)
            assert b" 200 " in (await sides.agree([event])).answers
            with nothing_is_rendered():
                await sides.agree(READS)
                lists.add((await sides.agree([get()])).answers)

    assert len(lists) == len(others) + 2


async def test_a_new_output_shows_at_once_in_consuls_answer():
    async with both(ALL) as sides:
        await sides.agree([with_check("web"), CONSUL, CONSUL])
        for note in ("short", "much-longer"):
            answered = await sides.agree([passes("web", note), CONSUL])
            assert f'"Output":"{note}"'.encode() in answered.answers
            await later(sides)
            answered = await sides.agree([get()])
            assert f'"output":"{note}"'.encode() in answered.answers


async def test_a_lasting_answer_tells_the_present_contact_with_the_leader():
    async with both(ALL) as sides:
        await sides.agree([CONSUL, CONSUL])
        for side in (sides.plain, sides.fast):
            side.cases.consensus.silent_leader(0.5)
        await later(sides, 0)
        with nothing_is_rendered():
            answered = await sides.agree([CONSUL])

    assert b"X-Consul-LastContact: 500\r\n" in answered.answers


async def test_a_filtered_list_of_a_large_service_is_built_once_a_second():
    read = get("/services/web?tag=blue")
    async with both() as sides:
        side = sides.fast
        for port in range(4, 300):
            await side.cases.register(port=port, service_id=f"web-{port}")
        first = await side.exchange([read])
        with patch.object(CachedAnswers, "learn") as by_handler:
            assert await side.exchange([read]) == first
        assert not by_handler.called

        await side.cases.register(port=300, service_id="web-300", tags=("blue",))
        assert b"web-300" in (await side.exchange([read])).answers


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(examples(4)))
async def test_random_histories_give_the_answers_of_the_handlers(seed):
    random = Random(seed)
    choice = random.choice

    def event():
        name, port = choice(("web", "web", "api")), choice((1, 2, 3, 4))
        own = f"{name}-{port}"
        fields = {"name": name, "service_id": own, "tags": choice(([], ["blue"]))}
        reason = orjson.dumps({"reason": choice(("a", "bb"))})
        return choice(
            (
                register(port, **fields),
                request("DELETE", f"/deregister/{own}"),
                heartbeat(own),
                heartbeat(own),
                with_check(name, Tags=[choice(("red", "blue"))]),
                passes(
                    name, choice(("a", "b", "cc")), choice(("pass", "pass", "fail"))
                ),
                request("POST", "/hosts/10.0.0.9/drain", body=reason),
                request("POST", "/hosts/10.0.0.9/undrain"),
                request("PUT", "/services/web/policy", body=b'{"breaker":null}'),
            )
        )

    async with both(ALL) as sides:
        for _ in range(40):
            await sides.agree([event() for _ in range(choice((1, 1, 3)))])
            await later(sides, choice((1, 2, 7)))
            await sides.agree(random.sample(READS, 6) * 2)


async def test_the_caches_hold_10_000_services_of_5_instances_in_each_protocol(
    monkeypatch,
):
    """A ten-thousandth of each bound holds one such service."""
    monkeypatch.setattr(cached_answers, "FULL_SERVICES", 1)
    labels = {"metadata": {"team": "payments", "commit": "0" * 40}, "tags": ["a", "b"]}
    for bound in ("MAX_READS_BYTES", "MAX_ANSWERS_BYTES"):
        monkeypatch.setattr(
            cached_answers, bound, getattr(cached_answers, bound) // 10_000
        )
    async with both(ALL) as sides:
        await sides.agree([register(port, **labels) for port in (4, 5)])
        await sides.agree(OF_EACH_PROTOCOL * 2)
        await later(sides)
        with nothing_is_rendered():
            await sides.agree(OF_EACH_PROTOCOL)


async def test_a_304_renders_no_list_that_would_stay_uncounted():
    async with both() as sides:
        with patch.object(render, "instance_fields") as fields:
            told = await sides.agree([get("/services/web?tag=red", "If-None-Match: *")])

    assert (told.answers[:12], fields.called) == (b"HTTP/1.1 304", False)


async def test_a_filtered_list_keeps_no_former_view_of_its_service():
    async with both() as sides:
        await sides.agree([register(8)])
        view, unused = sides.fast.context.catalog.service("web"), object()
        await sides.agree([get("/services/web?tag=red"), register(9)])

        assert sys.getrefcount(view) == sys.getrefcount(unused)
