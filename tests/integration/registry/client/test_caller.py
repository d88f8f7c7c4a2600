"""The client says who it is, and counts as a caller only of the services it uses."""

import asyncio

import pytest

from registry.client import AsyncRegistry, NoInstance, ServiceRegistryClient
from registry.client.asking import caller, misses
from registry.client.calling import reporter
from registry.client.calling.names import url_name
from registry.client.watching import source
from tests.support.fakes.scripted_registry import instance, reset, scripted_registry
from tests.support.services.calling import lists
from tests.support.until import until

ONE = {"service_id": "one", "host": "10.0.0.1", "port": 1}


@pytest.fixture(autouse=True)
def _no_clients_of_other_tests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(caller, "_open", {})


@pytest.mark.parametrize(
    ("given", "setting", "registers", "said"),
    [
        ("-", "cron", ["shop"], "-"),
        ("", "Büro 7", ["shop"], "Büro 7"),
        ("", "", ["shop", "shop"], "shop"),
        ("", "", ["shop", "mail", "shop"], ""),
    ],
)
async def test_reads_streams_and_reports_have_the_name(
    given: str,
    setting: str,
    registers: list[str],
    said: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(source, "NAME_WAIT_S", 0.01)
    monkeypatch.setenv("SERVICE_REGISTRY_CALLER", setting)
    async with scripted_registry() as replica:
        lists(replica, {"web": [ONE]})
        async with AsyncRegistry(replica.url, caller=given) as client:
            for name in registers:
                await client.register(name, "10.0.0.1", 80)
            async with client.call("web"), await client.watch("web"):
                while (await replica.stream()).caller != said:
                    pass

    assert replica.asked[-1] == "POST /report"
    assert replica.callers[len(registers)] == replica.callers[-1] == said


def test_name_that_fits_no_header_is_refused() -> None:
    with pytest.raises(ValueError, match="caller must be a printable text"):
        AsyncRegistry(caller="a\nb")


async def test_watch_gets_the_name_that_another_client_registers_later() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as client:
        lists(replica, {"web": [ONE]})
        await client.watch("web")
        await replica.stream()
        assert replica.callers == ["-", "-"]
        other = ServiceRegistryClient(replica.url)
        await asyncio.to_thread(other.register, "shop", "10.0.0.1", 80)

        assert (await replica.stream()).caller == "shop"
        await asyncio.to_thread(other._registry.close)


async def test_looking_for_rivals_and_spellings_makes_no_caller() -> None:
    async with (
        scripted_registry() as replica,
        AsyncRegistry(replica.url) as client,
        client.registered("shop", host="a", port=80, service_id="x", drain_s=0) as me,
    ):
        lists(replica, {"web": [ONE]})
        me.report("healthy")
        await until(lambda: any("/instances/x" in one for one in replica.asked))
        await client.calls.find(url_name("Web:80", keeps_case=True))
        assert (await replica.stream()).names == ["web"]

    noted = {
        (asked.partition("?")[0], said)
        for asked, said in zip(replica.asked, replica.callers, strict=True)
        if said != "-" and asked.startswith(("GET /services/", "GET /instances/"))
    }
    assert noted == {("GET /services/web", "shop")}


async def test_closed_view_leaves_the_stream() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as client:
        await client.watch("web")
        async with await client.watch("mail"):
            while (await replica.stream()).names != ["mail", "web"]:
                pass

        assert (await replica.stream()).names == ["web"]


@pytest.mark.parametrize("calls", [0, 1, 100])
async def test_only_calls_miss_a_service_that_has_ended(
    calls: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reporter, "CLOSE_S", 60.0)
    monkeypatch.setattr(misses, "CLOSE_S", 60.0)
    monkeypatch.setattr(misses, "BEFORE_READ_S", 60.0)
    async with (
        scripted_registry() as replica,
        AsyncRegistry(replica.url, caller="shop") as client,
    ):
        lists(replica, {"web": [ONE]})
        view = await client.calls.view("web")
        await (await replica.stream()).send(reset(), at=8)
        await until(lambda: not view.instances)
        for _ in range(calls):
            await _miss(client)

    assert replica.callers == ["shop", "-"] + ["-", "shop", "shop"] * bool(calls)
    counts = {"ok": 0, "error": calls, "first_tries": [{"calls": 0}]}
    report = {"reports": [{"service": "web", "instance": "(none)", **counts}]}
    assert (report in replica.bodies) == bool(calls)


async def test_later_misses_are_sent_even_after_a_refusal(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(misses, "BEFORE_READ_S", 0.0)
    monkeypatch.setattr(misses, "PAUSE_S", 0.0)
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as client:
        await _miss(client)
        replica.answers["GET /services/web"] = (403, {})

        async with asyncio.timeout(60):
            while replica.asked.count("GET /services/web") < 3:
                await _miss(client)
                await client.discover("mail")


async def test_short_watch_without_a_name_misses_an_empty_service() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as client:
        (await client.watch("web")).close()

        await until(lambda: "" in replica.callers)
        assert replica.asked[replica.callers.index("")] == "GET /services/web"


async def test_call_follows_a_cluster_that_lost_its_data() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as client:
        view = await client.calls.view("web")
        stream = await replica.stream()
        await stream.send(reset(), instance("web", 1), at=80)
        await stream.send(reset(), instance("web", 2), at=2, cluster="0badf00d")
        await until(lambda: any(one.port == 2 for one in view.instances))

        ports = set()
        for _ in range(2):
            async with client.call("web") as picked:
                ports.add(picked.port)
        assert ports == {1, 2}


async def _miss(client: AsyncRegistry) -> None:
    with pytest.raises(NoInstance):
        async with client.call("web"):
            pass
