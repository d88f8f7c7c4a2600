"""Connections are kept between checks, and never cause a failure by themselves."""

import asyncio

import pytest

from registry.health.probes.kept_connections import MAX_USES
from tests.integration.registry.health.probes import servers
from tests.integration.registry.health.probes.servers import OK, Reader, Writer


async def answer_once(reader: Reader, writer: Writer) -> None:
    """Then stay silent, as if a NAT had forgotten the idle connection."""
    await reader.readuntil(b"\r\n\r\n")
    writer.write(OK)
    await reader.read()


async def test_kept_connection_is_used_again() -> None:
    async with servers.answering(OK) as running, servers.prober() as prober:
        for _ in range(5):
            assert (await prober.probe(servers.target(running.port))).passed

        assert running.connections == 1
        assert b"User-Agent: service-registry-health-check\r\n" in running.requests[0]
        assert b"Connection: close" not in running.requests[0]


async def test_connections_beyond_the_limit_are_closed() -> None:
    async with (
        servers.answering(OK) as first,
        servers.answering(OK) as second,
        servers.prober(max_kept=1) as prober,
    ):
        for _ in range(3):
            await prober.probe(servers.target(first.port))
            await prober.probe(servers.target(second.port))

        assert (first.connections, second.connections) == (1, 3)
        assert b"Connection: close\r\n" in second.requests[0]


@pytest.mark.parametrize("with_reset", [False, True])
async def test_broken_kept_connection_is_no_failure(with_reset: bool) -> None:
    async def once(reader: Reader, writer: Writer) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(OK)
        await reader.readuntil(b"\r\n\r\n")
        if with_reset:
            servers.reset(writer)

    async with servers.serving(once) as running, servers.prober() as prober:
        results = [await prober.probe(servers.target(running.port)) for _ in range(4)]

        assert all(result.passed for result in results), results
        assert running.connections == 4


async def test_kept_connection_hides_a_closed_port_only_for_a_few_checks() -> None:
    async with servers.answering(OK) as running, servers.prober() as prober:
        await prober.probe(servers.target(running.port))
        running.listener.close()
        causes = [
            (await prober.probe(servers.target(running.port))).cause
            for _ in range(MAX_USES)
        ]

    assert causes == ["200"] * (MAX_USES - 1) + ["connect refused"]


async def test_connection_is_closed_after_its_last_use() -> None:
    open_ones: set[Writer] = set()

    async def answer(reader: Reader, writer: Writer) -> None:
        open_ones.add(writer)
        try:
            while True:
                await reader.readuntil(b"\r\n\r\n")
                writer.write(OK)
        finally:
            open_ones.remove(writer)

    async with servers.serving(answer) as running, servers.prober() as prober:
        for _ in range(3 * MAX_USES + 1):
            assert (await prober.probe(servers.target(running.port))).passed

        assert running.connections == 4
        assert len(open_ones) == 1


@pytest.mark.slow
async def test_silent_kept_connection_is_no_failure() -> None:
    async with servers.serving(answer_once) as running, servers.prober() as prober:
        target = servers.target(running.port, timeout_s=3.0)
        results = [await prober.probe(target) for _ in range(3)]

        assert all(result.passed for result in results), results
        # The silent connection was closed, so the third probe needed a new one.
        assert running.connections == 3


@pytest.mark.slow
async def test_new_connection_decides_if_the_kept_one_is_silent() -> None:
    async with servers.serving(answer_once) as running, servers.prober() as prober:
        target = servers.target(running.port, timeout_s=3.0)
        await prober.probe(target)
        running.listener.close()
        result = await prober.probe(target)

    assert (result.cause, result.is_unreachable) == ("connect refused", True)


@pytest.mark.slow
async def test_slow_answer_on_a_kept_connection_counts() -> None:
    is_asked_again = asyncio.Event()

    async def slow(reader: Reader, writer: Writer) -> None:
        await reader.readuntil(b"\r\n\r\n")
        if running.connections > 1:
            is_asked_again.set()
            await reader.read()
        writer.write(OK)
        await reader.readuntil(b"\r\n\r\n")
        await is_asked_again.wait()
        writer.write(OK)

    async with servers.serving(slow) as running, servers.prober() as prober:
        target = servers.target(running.port, timeout_s=3.0)
        results = [await prober.probe(target) for _ in range(2)]

    assert all(result.passed for result in results), results


async def test_several_broken_kept_connections_are_no_failure() -> None:
    are_both_asked = asyncio.Barrier(2)

    async def once(reader: Reader, writer: Writer) -> None:
        await reader.readuntil(b"\r\n\r\n")
        if running.connections <= 2:
            await are_both_asked.wait()
        writer.write(OK)
        await reader.readuntil(b"\r\n\r\n")
        servers.reset(writer)

    async with servers.serving(once) as running, servers.prober() as prober:
        target = servers.target(running.port)
        await asyncio.gather(prober.probe(target), prober.probe(target))
        result = await prober.probe(target)

        assert result.passed, result
        assert running.connections == 3


async def test_silent_new_connection_is_not_repeated() -> None:
    async def hang(reader: Reader, writer: Writer) -> None:
        await reader.read()

    async with servers.serving(hang) as running, servers.prober() as prober:
        result = await prober.probe(servers.target(running.port, timeout_s=0.4))

        assert result.cause == "timed out after 0.4 s"
        assert running.connections == 1
