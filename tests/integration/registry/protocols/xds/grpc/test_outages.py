"""What clients get from a replica that lacks its leader, or its name server."""

import asyncio
import socket
from dataclasses import replace

import grpc
import pytest
from structlog.testing import capture_logs

from bench.fakes.consensus import LEADING
from registry.http.connections import lifetimes
from registry.protocols.xds.grpc import server
from registry.protocols.xds.resources import ResourceType
from tests.integration.registry.protocols.xds.grpc.serving import Served, serving
from tests.support.api.harness import LOOPBACK
from tests.support.dns_bed import ScriptedResolver
from tests.support.until import until
from tests.support.xds_client import OPTIONS, XdsStream, ports_of

variants = pytest.mark.parametrize("is_delta", [False, True], ids=["state", "delta"])


def is_open(xds: Served) -> bool:
    with socket.socket() as trial:
        return trial.connect_ex((LOOPBACK, xds.frontend.port)) == 0


async def test_old_stream_ends_and_the_next_one_has_a_new_connection(monkeypatch):
    monkeypatch.setattr(lifetimes, "MAX_AGE_S", 0)
    monkeypatch.setitem(server.OPTIONS, "grpc.max_connection_age_ms", 200)
    async with serving() as xds:
        await xds.cases.register("shop", 80)
        stream, connections = xds.stream(), xds.frontend.pool.connections
        await stream.ask(ResourceType.ENDPOINTS, "shop")
        await stream.take()
        first = connections.sample(connections.heaviest(), 1)
        await xds.channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
        await xds.cases.register("shop", 81)
        assert ports_of(await stream.take()) == {"shop": [80, 81]}

        ages = xds.api.context.lifetimes
        ages.check()  # A member is missing.
        members = [replace(member, connected=True) for member in LEADING.members]
        monkeypatch.setattr(ages, "_view", lambda: replace(LEADING, members=members))
        await asyncio.sleep(0.01)
        ages.check()

        assert (await stream.end())[0] == "UNAVAILABLE"
        again = xds.stream()
        await again.ask(ResourceType.ENDPOINTS, "shop")
        await again.take()
        assert connections.sample(connections.heaviest(), 1) != first


async def test_client_leaves_a_replica_that_is_cut_off() -> None:
    async with serving(closed_s=60.0) as first, serving() as second:
        await second.cases.register("shop", 81)
        both = ",".join(f"{LOOPBACK}:{each.frontend.port}" for each in (first, second))
        async with grpc.aio.insecure_channel(f"ipv4:{both}", OPTIONS) as channel:
            stream = XdsStream(channel)
            await stream.ask(ResourceType.ENDPOINTS, "shop")
            await stream.take()
            first.cases.consensus.silent_leader(60.0)
            await until(lambda: not is_open(first))
            await until(lambda: first.has_metric("registry_xds_streams 0.0"))

            again = XdsStream(channel)
            await again.ask(ResourceType.ENDPOINTS, "shop", version_info="1")
            assert ports_of(await again.take()) == {"shop": [81]}


async def test_replica_without_a_leader_opens_its_port_again_for_new_clients() -> None:
    async with serving(closed_s=0.3, open_s=60.0) as xds:
        await xds.cases.register("shop", 80)
        xds.cases.consensus.silent_leader(60.0)
        await until(lambda: not is_open(xds))
        await until(lambda: is_open(xds))

        stream = xds.stream()
        await stream.ask(ResourceType.ENDPOINTS, "shop")
        assert ports_of(await stream.take()) == {"shop": [80]}


async def test_replica_that_does_not_catch_up_closes_its_port() -> None:
    async with serving(silence_s=0.01) as xds:
        with capture_logs() as lines:
            xds.cases.consensus.not_caught_up()
            await until(lambda: not is_open(xds))

    assert [line["event"] for line in lines] == [
        "Sending xDS clients to other replicas"
    ]


async def test_port_that_was_taken_meanwhile_is_tried_again() -> None:
    async with serving(closed_s=0.3, open_s=0.05) as xds:
        xds.cases.consensus.silent_leader(60.0)
        await until(lambda: not is_open(xds))
        xds.cases.consensus.silent_leader(0.0)
        with socket.create_server((LOOPBACK, xds.frontend.port)), capture_logs() as log:
            await until(lambda: any("XDS_BIND" in one.get("reason", "") for one in log))
        await until(lambda: is_open(xds))


@variants
async def test_host_without_an_answer_holds_up_no_client_and_empties_none(
    is_delta: bool,
) -> None:
    resolver = ScriptedResolver()
    resolver.names["pod"] = "name server does not answer"
    state: dict[str, object] = {"version_info": "1"}
    if is_delta:
        state = {"initial_resource_versions": {"shop": "1"}}
    async with serving(resolver) as xds:
        await xds.api.register({"name": "shop", "host": "pod", "port": 80})
        new, returning = xds.stream(is_delta=is_delta), xds.stream(is_delta=is_delta)
        with capture_logs() as lines:
            await new.ask(ResourceType.ENDPOINTS, "shop")
            await returning.ask(ResourceType.ENDPOINTS, "shop", "cafe", **state)
            first, kept = await asyncio.gather(new.take(), returning.take())
        assert ports_of(first) == {"shop": []}
        assert ports_of(kept) == {"cafe": []}
        assert [(one["host"], one["service_name"]) for one in lines] == [
            ("pod", "shop")
        ]

        resolver.names["pod"] = ("10.0.0.1",)
        for stream in (new, returning):
            assert ports_of(await stream.take())["shop"] == [80]
