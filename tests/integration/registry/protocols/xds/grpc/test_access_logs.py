"""Streams of access logs: rights, bounds, and entries that take Envoy long to make."""

import asyncio
import time
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from structlog.testing import capture_logs

from bench.fakes.access_logs import METHOD, entry, message
from bench.fakes.clock import FakeClock
from bench.launchers.issuer import CLUSTER, LIFE_S, trusting
from registry.http.access import token_file
from registry.limits.budgets.pacer import Pacer
from registry.protocols.xds.grpc.access_logs import MAX_MESSAGE_BYTES, EnvoyClock
from registry.protocols.xds.grpc.log_entries import SUSPECT, call_in
from registry.protocols.xds.grpc.log_sums import MAX_SINGLES, LogSums
from registry.protocols.xds.resources import ResourceType
from registry.routing.traffic.first_tries import Tries
from registry.selection.results import key_hash_of
from registry.state.catalog.policies.policy import Policy
from tests.integration.registry.protocols.xds.grpc.serving import Served, serving
from tests.support.api.tokens import ENTRIES, TOKENS, gate_of
from tests.support.until import until

SHOP, CAFE = "shop 10.0.0.1:80", "cafe 10.0.0.1:80"


async def _opened(xds: Served, first: bytes, token: str = "") -> Any:
    headers = [("authorization", f"Bearer {token}")] if token else []
    call = xds.channel.stream_unary(METHOD)(metadata=headers)
    await call.write(first)
    return call


def _entry(xds: Served, label: str, age_s: int = 0) -> Any:
    began_s = xds.cases.clock.wall_ms() // 1_000 - age_s
    return entry(label, 500, start_time={"seconds": began_s})


def _in_flight(status: int, began_s: int = 0) -> Any:
    times = {"start_time": {"seconds": began_s}, "duration": None}
    return entry(SHOP, status, access_log_type="UpstreamPeriodic", **times)


async def _counted(xds: Served, **counts: int) -> None:
    name = "registry_xds_log_entries_total"
    lines = [f'{name}{{result="{result}"}} {n}.0' for result, n in counts.items()]
    await until(lambda: all(map(xds.has_metric, lines)))


async def test_only_fresh_and_permitted_entries_count() -> None:
    gate = gate_of("guest")
    async with serving(gate=gate) as xds:
        for name in ("shop", "cafe"):
            await xds.cases.register(name)
        fresh = [_entry(xds, label) for label in (CAFE, SHOP, "", "\n x")]
        sent = message([_entry(xds, CAFE, age_s=60), *fresh])
        with capture_logs() as lines:
            call = await _opened(xds, sent, TOKENS["guest"][0])
            await _counted(xds, taken=1, not_permitted=1, old=1, ignored=2)
            narrowed = ENTRIES["guest"] % TOKENS["guest"][1] + 'report = ["other"]\n'
            gate.tokens = token_file.read(narrowed)
            await call.write(sent)
            await _counted(xds, taken=1, not_permitted=3)
        assert xds.has_metric('registry_reported_calls_total{outcome="error"} 1.0')
        gate.tokens = gate_of("ops").tokens
        assert (await call.code()).name == "UNAUTHENTICATED"

    assert [each.get("service_name") for each in lines] == [None, "shop"]
    assert "secret" not in str(lines)


@pytest.mark.parametrize(("ip", "counts"), [("10.0.0.1", False), ("10.0.0.11", True)])
def test_refused_certificate_counts_only_if_it_is_wrong(ip: str, counts: bool) -> None:
    reason = f"SAN matcher, certificate SANs are [x, fd00::9, {ip}]:TLS_error_end"
    flags = {"upstream_connection_failure": True}
    one = entry(SHOP, 0, response_flags=flags, upstream_transport_failure_reason=reason)

    assert (call_in(one, 0) is not None) == counts


async def test_stream_needs_a_token_and_ends_when_it_expires() -> None:
    gate = trusting()
    async with serving(gate=gate) as xds:
        sent = message([_entry(xds, "")])
        calls = [await _opened(xds, sent, token) for token in ("", CLUSTER.token())]
        await _counted(xds, ignored=1)
        gate.wall_s = lambda: time.time() + LIFE_S
        assert {(await call.code()).name for call in calls} == {"UNAUTHENTICATED"}


async def test_log_streams_leave_room_for_discovery_and_end_at_shutdown() -> None:
    async with serving(max_connections=2, streams=1) as xds:
        call = await _opened(xds, message([_entry(xds, SHOP)]))
        await _counted(xds, taken=1)
        second = xds.channel.stream_unary(METHOD)()
        assert (await second.code()).name == "RESOURCE_EXHAUSTED"
        stream = xds.stream()
        await stream.ask(ResourceType.CLUSTER)
        await stream.take()
        _, details = await asyncio.gather(xds.frontend.stop(), call.details())
        assert "shutting down" in details


async def test_overload_drops_only_large_messages() -> None:
    async with serving(log_bytes=0) as xds:
        sent = [message([_entry(xds, SHOP)] * count) for count in (100, 2)]
        await xds.channel.stream_unary(METHOD)(iter(sent))
        await _counted(xds, overload=100, taken=2)


async def test_broken_or_huge_message_ends_its_stream() -> None:
    async with serving() as xds:
        for sent in (b"\xff", message([entry(SHOP, key="k" * MAX_MESSAGE_BYTES)])):
            assert (await (await _opened(xds, sent)).code()).name == "INVALID_ARGUMENT"


async def test_good_calls_are_summed_and_count_before_a_later_failure() -> None:
    context = Mock(clock=FakeClock())
    context.versions.last_minute.of_instances = AsyncMock()
    context.catalog.policies.in_force.return_value = Policy()
    entries = [entry(SHOP, status, "ann") for status in (200, 404, 500)]
    entries.append(_in_flight(0))
    sums = LogSums(context, Pacer().lane("test"))
    await sums.add(
        ("gateway", "", "10.0.0.9"), "shop", [call_in(each, 30) for each in entries]
    )

    good, bad, hanging = (each.args[0][0] for each in context.reports.report.mock_calls)
    key_hash = key_hash_of("ann")
    assert (good.ok, good.first_tries) == (2, [Tries(2, 0, 0, 1, key_hash, [12, 12])])
    assert (bad.outcome, bad.status, bad.key_hash) == ("error", 500, key_hash)
    assert hanging.first_tries == [Tries(1, given_up=1)]


async def test_calls_in_flight_are_not_too_old() -> None:
    async with serving() as xds:
        now_s = xds.cases.clock.wall_ms() // 1_000
        sent = message([_in_flight(101, now_s - 600), _in_flight(0, now_s - 30)])
        with capture_logs() as lines:
            await xds.channel.stream_unary(METHOD)(iter([sent]))
            await _counted(xds, taken=1, ignored=1, old=0)
    assert lines == []


async def test_envoys_clock_may_differ() -> None:
    async with serving() as xds:
        for age_s in (3_600, -3_600):
            ended = _entry(xds, SHOP, age_s)
            hanging = _in_flight(0, ended.common_properties.start_time.seconds - 30)
            sent = [b"", message([hanging]), message([ended])]
            await xds.channel.stream_unary(METHOD)(iter(sent))
        await _counted(xds, taken=4, old=0)


def test_backlog_is_old_but_a_clock_that_was_set_back_is_followed() -> None:
    clock, times_s = EnvoyClock(), [(0, 500), (60, 501), (61, 561), (62, 9), (73, 20)]
    assert [
        clock.now_s(own_s, [entry(SHOP, start_time={"seconds": its_s})])
        for own_s, its_s in times_s
    ] == [500, 560, 561, 562, 20]


async def test_entries_without_labels_count_by_address_or_cause_one_warning() -> None:
    async with serving() as xds:
        for name, host in (("shop", "10.20.30.40"), ("cafe", "10.0.0.1")):
            body = {"name": name, "host": host, "port": 45_588}
            await xds.api.request("POST", "/register", body=body)
        clusters = ("own", "shop", "shop/0", "cafe", "cafe")
        sent = message(entry("", upstream_cluster=name) for name in clusters)
        with capture_logs() as lines:
            await xds.channel.stream_unary(METHOD)(iter([sent]))
            await _counted(xds, taken=2, ignored=3)
    assert [each["service_name"] for each in lines] == ["cafe"]


async def test_lone_and_endless_failures_are_summed_and_rows_stay_whole() -> None:
    context = Mock(clock=FakeClock())
    context.versions.last_minute.of_instances = AsyncMock()
    context.catalog.policies.in_force.return_value = Policy()
    statuses = [200] * 20 + [500] + [200] * 20 + [500] * 100 + [0]
    calls = [call_in(entry(SHOP, status), 0) for status in statuses]
    await LogSums(context, Pacer().lane("test")).add(("gateway", "", ""), "shop", calls)

    mixed, *row, _ = (each.args[0][0] for each in context.reports.report.mock_calls)
    assert (mixed.ok, mixed.error, mixed.first_tries[0][:4]) == (40, 1, (41, 1, 0, 0))
    assert (len(row), sum(each.server_errors for each in row)) == (MAX_SINGLES + 2, 100)


def test_open_stream_counts_once_and_need_not_end() -> None:
    assert call_in(_in_flight(101), 30).outcome == "success"
    assert call_in(entry(SHOP, 101, duration={"seconds": 300}), 0) is None


def test_hanging_call_is_compared_once() -> None:
    assert call_in(_in_flight(0), 30).outcome == SUSPECT
    assert call_in(_in_flight(0), 60) is None
    assert call_in(entry(SHOP, 0, duration={"seconds": 300}), 0).retry


@pytest.mark.parametrize(
    ("status", "flag", "times_s", "expected"),
    [
        (200, "", (20, 21, 22), ("success", 1_000)),
        (500, "", (0, 20, 20), (SUSPECT, 0)),
        (200, "upstream_remote_reset", (1, 2, 60), (SUSPECT, 1_000)),
        (0, "upstream_request_timeout", (1, 0, 3), ("timeout", 2_000)),
        (0, "upstream_overflow", (1, 0, 3), None),
        (101, "upstream_remote_reset", (0, 2, 9), ("success", 2_000)),
        (200, "", (0, 2, 9), ("success", 0)),
    ],
    ids=[
        "slow upload",
        "stalled upload",
        "idle stream",
        "time-out",
        "overflow",
        "slow handshake",
        "two-way stream",
    ],
)
def test_long_calls(
    status: int, flag: str, times_s: tuple[int, ...], expected: object
) -> None:
    sent, answered, ended = ({"seconds": each} for each in times_s)
    logged = entry(
        SHOP,
        status,
        response_flags={flag: True} if flag else None,
        time_to_last_upstream_tx_byte=sent,
        time_to_first_upstream_rx_byte=answered,
        duration=ended,
    )
    report = call_in(logged, 0)
    assert (report and (report.outcome, report.latency_ms)) == expected
