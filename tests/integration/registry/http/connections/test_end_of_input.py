"""Clients that stop sending, or leave, without waiting for their answers."""

import asyncio
import gc
import ssl

import pytest
import uvloop
from structlog.testing import capture_logs

from bench.launchers.certificates import Authority
from registry.http.access.certificates import Certificates
from registry.http.connections.request_queue import SHARES, Priority
from registry.http.connections.turn_queue import Share
from registry.http.fast.parser import Borders
from registry.http.fast.protocol import FastProtocol
from tests.support.api.harness import LOOPBACK, reset, running
from tests.support.api.http_bytes import get, register, request
from tests.support.api.tls import files_of
from tests.support.api.tokens import by, gate_of
from tests.support.oracles.connection_states import checking_states
from tests.support.until import STEP_DEADLINE_S

# Nearly every request has to wait for its turn.
CROWDED = dict.fromkeys(SHARES, Share(1, 8, 60.0)) | {Priority.FIRST: Share(1, 2, 60.0)}
both_paths = pytest.mark.parametrize("plain", [False, True], ids=["fast", "aiohttp"])


@pytest.fixture(autouse=True)
def _legal_states():
    with checking_states(illegal_states := []):
        yield
    assert illegal_states == []


async def _half_closed(port, sent):
    """Return all that arrives until the server closes."""
    reader, writer = await asyncio.open_connection(LOOPBACK, port)
    writer.write(sent)
    writer.write_eof()
    async with asyncio.timeout(STEP_DEADLINE_S):
        received = await reader.read()
    writer.close()
    return received


async def _listed(harness, count):
    async with asyncio.timeout(STEP_DEADLINE_S):
        while len((await harness.get("/services/web")).json["instances"]) < count:
            await asyncio.sleep(0.01)


@both_paths
async def test_requests_that_wait_for_their_turn_are_answered(plain):
    async with running(plain=plain, shares=CROWDED) as harness:
        sent = [register(port) for port in range(1, 9)]
        sent += [get("/ready"), get("/services"), get("/services/web")] * 4
        answers = await asyncio.gather(*(_half_closed(harness.port, s) for s in sent))

    assert {answer[:12] for answer in answers} == {b"HTTP/1.1 200"}


@both_paths
async def test_all_whole_requests_are_answered_and_half_a_one_is_not(plain):
    async with running(plain=plain, body_within_s=3_600.0) as harness:
        whole = register(1) + get("/ready") + register(2)
        received = await _half_closed(harness.port, whole + register(3)[:-5])
        listed = (await harness.get("/services/web")).json["instances"]

    assert received.count(b"HTTP/1.1 ") == received.count(b"HTTP/1.1 200") == 3
    assert {instance["port"] for instance in listed} == {1, 2}


@both_paths
async def test_writes_are_carried_out_after_a_reset(plain):
    async with running(plain=plain) as harness:
        harness.consensus.hold()
        _, writer = await asyncio.open_connection(LOOPBACK, harness.port)
        writer.write(register(1) + register(2) + register(3))
        await harness.get("/ready")  # By then the server has read them.
        reset(writer)
        await harness.get("/ready")
        harness.consensus.release()

        await _listed(harness, 3)


def contexts_in(folder):
    authority = Authority(folder)
    ours = Certificates(files_of(authority), are_clients_known_otherwise=True).context
    theirs = ssl.create_default_context(cafile=str(authority.ca_file))
    theirs.check_hostname = False
    return ours, theirs


@pytest.mark.parametrize("has_tls", [False, True])
def test_a_closed_connection_is_freed_without_the_garbage_collector(has_tls, tmp_path):
    """A cycle that exists when the catalog is frozen would stay for ever."""
    ours, theirs = contexts_in(tmp_path) if has_tls else (None, None)

    def left():
        kinds = map(type, gc.get_objects(0))
        return any(issubclass(kind, FastProtocol | Borders) for kind in kinds)

    async def scenario():
        async with running(tls=ours) as harness:
            gc.collect(0)
            reader, writer = await asyncio.open_connection(
                LOOPBACK, harness.port, ssl=theirs
            )
            writer.write(request("GET", "/cluster"))
            async with asyncio.timeout(STEP_DEADLINE_S):
                assert b" 200 " in await reader.readline()
                assert left()
                writer.close()
                while left():
                    await asyncio.sleep(0.001)

    gc.disable()
    try:
        uvloop.run(scenario())
    finally:
        gc.enable()


@pytest.mark.parametrize("has_tls", [False, True])
def test_writes_after_a_reset_keep_their_client_on_both_paths(has_tls, tmp_path):
    token = f"Authorization: {by('ops')['Authorization']}"
    ours, theirs = contexts_in(tmp_path) if has_tls else (None, None)

    async def scenario():
        async with running(gate=gate_of("ops"), tls=ours) as harness:
            harness.consensus.hold()
            _, writer = await asyncio.open_connection(
                LOOPBACK, harness.port, ssl=theirs
            )
            drain = request("POST", "/instances/a/drain", token)
            writer.write(
                register(1, token, service_id="a") + drain + register(2, token)
            )
            async with asyncio.timeout(STEP_DEADLINE_S):
                while not harness.consensus.proposed:
                    await asyncio.sleep(0.001)
                reset(writer)
                (connection,) = harness.server._connections._open
                while not connection.has_input_ended:
                    await asyncio.sleep(0.001)
                harness.consensus.release()
                while len(harness.server._connections):
                    await asyncio.sleep(0.001)

    with capture_logs() as lines:
        uvloop.run(scenario())

    audit = [(x["remote"], x["result"]) for x in lines if x["event"] == "Audit"]
    assert audit == [(LOOPBACK, "200")] * 3


async def test_a_write_behind_a_read_is_carried_out_after_a_reset():
    async with running() as harness:
        harness.consensus.silent_leader(9.0)
        _, writer = await asyncio.open_connection(LOOPBACK, harness.port)
        writer.write(get("/services/web?consistent=true") + register(1))
        await harness.get("/ready")  # By then the server has read them.
        reset(writer)
        await harness.get("/ready")
        await harness.consensus.elect()

        await _listed(harness, 1)


async def test_a_snapshot_for_a_client_that_may_have_gone_is_no_backup():
    async with running() as harness:
        await harness.register()
        # A replica waits for a worker thread, and reads its sockets meanwhile.
        harness.consensus.after_piece = lambda: harness.get("/ready")
        await _half_closed(harness.port, get("/snapshot?consistent=true"))
        metrics = (await harness.get("/metrics")).body

    assert b'route="/snapshot"' in metrics
    assert b"\nregistry_snapshot_saved_timestamp_seconds 0" in metrics


@pytest.mark.parametrize("target", ["/events", "/services/web?index={}&wait=60s"])
async def test_the_end_of_the_input_ends_a_watch(target):
    async with running() as harness:
        index = (await harness.register()).headers["X-Registry-Index"]
        await _half_closed(harness.port, request("GET", target.format(index)))

        assert b"\nregistry_watchers 0" in (await harness.get("/metrics")).body
