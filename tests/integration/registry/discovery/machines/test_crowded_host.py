"""Requests about a host or a service with very many instances take short turns."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from itertools import count
from time import perf_counter

import pytest

from registry.diagnosis.why import explainer, why_match
from registry.discovery.machines import listing, records
from registry.discovery.registration.drains import Drains
from registry.limits.budgets.pacer import TURN_S
from registry.protocols.consul.reading.entries import keys_on
from registry.routing.canaries import versions
from registry.state.catalog.instances.instances import Instances
from tests.support.api.harness import running

HOST, COUNT, STEP = "10.0.0.1", 250, 20


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    for module in (records, listing, explainer, why_match):
        monkeypatch.setattr(module, "AT_ONCE", STEP)
    monkeypatch.setattr(versions, "MAX_UNPACED", STEP)


@asynccontextmanager
async def crowded():
    """Serve a crowded host, with a pacer that pauses after each step."""
    async with running() as api:
        for port in range(1, COUNT + 1):
            await api.cases.register(
                "web", port, host=HOST, service_id=f"i{port}", version=f"v{port % 2}"
            )
        api.context.pacer.now_s = count(perf_counter(), 0.6 * TURN_S).__next__
        yield api


async def busiest_turn(monkeypatch, request, owner, *names):
    """Return the response, and the most calls of these functions in one turn."""
    calls, turn = Counter(), 0

    def counted(function):
        def call(*arguments):
            calls[turn] += 1
            return function(*arguments)

        return call

    for name in names:
        monkeypatch.setattr(owner, name, counted(getattr(owner, name)))
    task = asyncio.ensure_future(request)
    while not task.done():
        await asyncio.sleep(0)
        turn += 1
    assert task.result().status == 200
    return task.result(), max(calls.values())


@pytest.mark.parametrize(
    ("path", "owner", "name"),
    [
        (f"/why?q={HOST}", Instances, "_of_slot"),
        ("/why?q=web", explainer, "is_well"),
        (f"/machines/{HOST}", Instances, "_of_slot"),
        ("/machines?hosts=true", Instances, "_of_slot"),
        ("/machines?hosts=true", listing, "has_failed"),
    ],
)
async def test_reads_look_at_few_instances_in_each_turn(monkeypatch, path, owner, name):
    async with crowded() as api:
        answer, most = await busiest_turn(monkeypatch, api.get(path), owner, name)

    assert most <= 4 * STEP
    assert f":{COUNT},".encode() in answer.body


async def test_undrain_looks_at_few_instances_in_each_turn(monkeypatch):
    async with crowded() as api:
        request = api.request("POST", f"/hosts/{HOST}/undrain")
        _, most = await busiest_turn(monkeypatch, request, Drains, "_is_draining")

    assert most < COUNT


async def test_canary_finds_the_shares_before_it_counts_the_instances(monkeypatch):
    async with crowded() as api:
        body = {"version": "v1", "pct": 10}
        request = api.request("PUT", "/services/web/canary", body=body)
        passes = ("shares_of", "Absences")
        answer, most = await busiest_turn(monkeypatch, request, versions, *passes)

    assert most == 1
    assert [one["share_pct"] for one in answer.json["versions"]] == [90, 10]


async def test_shares_of_a_former_policy_are_not_shown():
    async with crowded() as api:
        prepared = await api.context.versions.prepare("web")
        body = {"version": "v1", "pct": 10}
        await api.request("PUT", "/services/web/canary", body=body)
        shown = api.context.versions.versions("web", prepared=prepared)

    assert [one.share_pct for one in shown] == [90, 10]


@pytest.mark.parametrize("path", [f"/why?q={HOST}", "/why?q=web", f"/machines/{HOST}"])
async def test_instances_may_end_while_a_read_pauses(path):
    async with crowded() as api:
        # The first instance has two registrations, which the answer names.
        await api.cases.register("web", 1, host=HOST, service_id="twin", version="v1")
        reading = asyncio.ensure_future(api.get(path))
        while not any(lane.waiting for lane in api.context.pacer.lanes.values()):
            assert not reading.done()
            await asyncio.sleep(0)
        ids = ["twin", "i1", *(f"i{port}" for port in range(10, COUNT))]
        end, now_s = api.cases.registrar.deregister, api.cases.now_s
        await asyncio.gather(*(end(one, deadline_s=now_s) for one in ids))

        assert not reading.done()
        assert (await reading).status == 200


async def test_the_instances_of_a_consul_node_are_found_step_by_step():
    async with crowded() as api:
        keys = keys_on(api.context.catalog, HOST)
        first = next(keys)
        await api.cases.registrar.deregister("i2", deadline_s=api.cases.now_s)

        assert [key[2] for key in (first, *keys)] == [1, *range(3, COUNT + 1)]
