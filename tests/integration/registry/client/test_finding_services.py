"""Look-ups keep their time limits, and arbitrary names do no harm."""

import asyncio
import socket
import time
from contextlib import suppress
from unittest.mock import Mock

import pytest

from bench.launchers.deadlines import expect_within
from bench.launchers.ports import LOOPBACK, refusing_port
from registry.client import AsyncRegistry, InvalidRequest, NoInstance, Unavailable
from registry.client.calling import calls
from registry.client.calling.attempts import Attempts
from registry.client.calling.names import UrlName
from tests.integration.registry.client.bed import bed
from tests.support.fakes.scripted_registry import scripted_registry
from tests.support.services.calling import CALLERS, lists
from tests.support.until import until
from tests.unit.registry.client.instances import instances, view_of

ONE = {"service_id": "one", "host": LOOPBACK, "port": 1}


@pytest.fixture
def frozen():
    with socket.create_server((LOOPBACK, 0)) as listener:
        yield f"http://{LOOPBACK}:{listener.getsockname()[1]}"


def find(client, name, **options):
    return client.calls.find(UrlName(name, is_exact=True), **options)


@pytest.mark.slow
@pytest.mark.realtime
@pytest.mark.parametrize("library", CALLERS)
async def test_first_request_keeps_its_time_limit(library, frozen):
    async with CALLERS[library](frozen, None) as call:
        began_s = time.monotonic()
        with pytest.raises(Unavailable):
            await call("GET", "registry://shop/", connect_s=0.05, read_s=0.05)
        expect_within(2.0, time.monotonic() - began_s, "the first request")


@pytest.mark.slow
@pytest.mark.realtime
async def test_all_reads_of_a_lookup_share_the_time_limit_of_the_client():
    url = f"http://{LOOPBACK}:{refusing_port()}"
    async with AsyncRegistry(url, timeout_s=0.5) as client:
        began_s = time.monotonic()
        with pytest.raises(Unavailable, match=url):
            await client.calls.find(UrlName("shop", is_exact=False))
        expect_within(0.9, time.monotonic() - began_s, "the look-up")


def test_lookup_counts_against_the_limits_of_the_request():
    made, view = calls.Calls(Mock(), Mock(), Mock()), view_of(instances(1))
    limits = {"connect_s": 2, "answer_s": 900, "began_s": time.monotonic() - 300}
    with Attempts(made, view, {}, "GET", {}, **limits) as attempts:
        assert attempts.connect_s == 1
        assert 500 < attempts.answer_s(900) <= 600
        assert 0 < attempts.total_s(400) <= 100


@pytest.mark.slow
@pytest.mark.realtime
async def test_first_calls_leave_a_frozen_replica_soon(frozen):
    names = [f"shop{number}" for number in range(30)]
    async with (
        scripted_registry() as replica,
        AsyncRegistry([frozen, replica.url]) as client,
    ):
        lists(replica, {name: [ONE] for name in names})
        client._asker.replicas._at, began_s = 0, time.monotonic()
        await asyncio.gather(*(find(client, name) for name in names))
        expect_within(2.5, time.monotonic() - began_s, "the first calls")


@pytest.mark.parametrize("listed", [[], [ONE]])
async def test_followed_service_needs_no_registry_in_another_spelling(listed):
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as client:
        lists(replica, {"shop": listed})
        view, other = await find(client, "shop"), UrlName("shop", is_exact=False)
        replica.answers["GET /services"] = (503, {})

        assert await client.calls.find(other, wait_s=0.01) is view
        assert client.calls.found(other) is view


@pytest.mark.slow
async def test_unknown_names_get_few_views_and_are_noted_if_repeated(monkeypatch):
    monkeypatch.setattr(calls, "UNKNOWN_AGAIN_S", 0.0)
    async with (
        scripted_registry() as replica,
        AsyncRegistry(replica.url, caller="web") as client,
    ):
        client.calls.max_empty_views = 1
        client.calls.keep("offered")
        names = ["typo", "id1", "stopped", "id2", "stopped", "offered"]
        lists(replica, {})
        for name in names:
            with suppress(NoInstance):
                await find(client, name)

        assert [*filter(client.calls.known, names)] == ["typo", "offered"]
        asked = zip(replica.asked, replica.callers, strict=True)
        noted = {line.split("/")[-1] for line, caller in asked if caller == "web"}
        assert noted & {*names} == {"typo", "stopped", "offered"}
        lists(replica, {"stopped": [ONE]})
        assert (await client.calls.find(UrlName("stopped", is_exact=False))).instances


@pytest.mark.slow
async def test_program_follows_many_services_that_are_not_started_yet():
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as client:
        lists(replica, {})
        for number in range(25):
            assert not (await find(client, f"shop{number}")).instances


async def test_empty_service_with_a_failover_always_gets_a_view():
    async with bed() as at:
        at.client.calls.max_empty_views = 0
        await at.start(1, "spare")
        await at.put(failover=["spare"])

        assert (await find(at.client, "shop")).failover == ("spare",)


async def test_only_the_longest_unused_view_makes_room(monkeypatch):
    monkeypatch.setattr(calls, "MAX_VIEWS", 4)
    names = ["kept", "busy", "called", "idle", "new"]
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as client:
        lists(replica, {name: [ONE] for name in names})
        client.calls.keep("kept")
        views = {name: await find(client, name) for name in names[:4]}
        views["busy"].began(views["busy"].pick())
        async with client.call("called"):
            pass
        with pytest.raises(NoInstance):
            await find(client, "typo")
        await find(client, "new")

        assert [name for name in views if views[name].is_closed] == ["idle"]


async def test_waiting_names_are_bounded_and_delay_no_kept_name(monkeypatch):
    monkeypatch.setattr(calls, "MAX_VIEWS", 1)
    monkeypatch.setattr(calls, "MAX_LOOKUPS", 0)
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as client:
        client.calls.keep("shop")
        for name, why in (("a", "in time"), ("b", "names are waiting")):
            with pytest.raises(Unavailable, match=why):
                await find(client, name, wait_s=0)

        assert (await find(client, "shop")).name == "shop"


@pytest.mark.slow
async def test_invalid_and_forbidden_names_are_refused_and_harm_no_view():
    async with bed("shop") as at:
        shop = await find(at.client, "shop")
        for name in (".", "..", "a b", "a" * 9_000, "büro", "a\0", "\udcff", "secret"):
            with pytest.raises(InvalidRequest) as caught:
                await find(at.client, name)
            assert caught.value.status == (403 if name == "secret" else 400)
        await at.start(1)
        await until(lambda: shop.instances)


async def test_last_report_does_not_wait_for_the_last_misses(monkeypatch):
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as client:
        close_misses = client._views.misses.close

        async def close_late():
            await until(lambda: "POST /report" in replica.asked)
            await close_misses()

        monkeypatch.setattr(client._views.misses, "close", close_late)
        monkeypatch.setattr("registry.client.calling.reporter.CLOSE_S", 60.0)
        monkeypatch.setattr("registry.client.calling.reporter.SUCCESS_S", 600.0)
        with pytest.raises(NoInstance):
            async with client.call("shop"):
                pass
