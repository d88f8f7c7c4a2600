"""Tests for every kind of probe."""

import asyncio
from contextlib import AbstractAsyncContextManager

import pytest

from bench.launchers.ports import refusing_port
from registry.health.probes import resolver
from tests.integration.registry.health.probes import servers
from tests.integration.registry.health.probes.names import NameServer
from tests.support.until import STEP_DEADLINE_S


class ProbeContract:
    """Each kind has a subclass."""

    kind: str

    def healthy(self) -> AbstractAsyncContextManager[int]:
        """Run a server that passes, and return its port."""
        raise NotImplementedError

    async def test_healthy_service_passes_repeatedly(self) -> None:
        async with self.healthy() as port, servers.prober() as prober:
            results = [
                await prober.probe(servers.target(port, self.kind)) for _ in range(3)
            ]

        assert all(result.passed and result.cause for result in results), results

    async def test_name_in_the_hosts_file_is_found(self) -> None:
        async with self.healthy() as port, servers.prober() as prober:
            result = await prober.probe(
                servers.target(port, self.kind, host="localhost")
            )

        assert result.passed, result

    async def test_refused_connection_fails_at_once(self) -> None:
        async with servers.prober() as prober:
            result = await prober.probe(servers.target(refusing_port(), self.kind))

        assert (result.passed, result.cause) == (False, "connect refused")
        assert result.is_unreachable

    async def test_denied_address_gets_no_connection(self) -> None:
        async def fail(reader: servers.Reader, writer: servers.Writer) -> None:
            writer.close()

        deny = ("127.0.0.0/8", "::1/128")
        async with servers.serving(fail) as running, servers.prober(deny=deny) as p:
            hosts = ("127.0.0.1", "localhost", "[::ffff:127.0.0.1]", "0.0.0.0")
            results = [
                await p.probe(servers.target(running.port, self.kind, host=host))
                for host in hosts
            ]

            assert running.connections == 0
        assert [r.cause.partition(":")[0] for r in results] == ["address denied"] * 4
        assert results[0].cause == "address denied: 127.0.0.0/8"

    async def test_unknown_name_fails_with_a_cause(self) -> None:
        async with NameServer() as names, servers.prober(nameservers=names.at) as p:
            result = await p.probe(
                servers.target(refusing_port(), self.kind, host="gone.example")
            )

        assert (result.passed, result.cause) == (False, "name not found")

    async def test_resolved_name_is_reached(self) -> None:
        async with (
            self.healthy() as port,
            NameServer({"web_1.example": "127.0.0.1"}) as names,
            servers.prober(nameservers=names.at) as prober,
        ):
            result = await prober.probe(
                servers.target(port, self.kind, host="web_1.example")
            )

        assert result.passed, result

    async def test_dead_name_server_fails_at_the_time_out(
        self, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        # Only the probe's own time-out can end the look-up.
        monkeypatch.setattr(resolver, "LOOKUP_LIMIT_S", 3_600.0)
        monkeypatch.setattr(resolver, "_TRIES", 1_000)
        async with (
            NameServer(is_silent=True) as names,
            servers.prober(nameservers=names.at) as prober,
        ):
            target = servers.target(
                refusing_port(), self.kind, host="web.example", timeout_s=0.3
            )
            result = await asyncio.wait_for(prober.probe(target), STEP_DEADLINE_S)

        assert result.cause == "name server does not answer"

    async def test_probe_can_be_cancelled(self) -> None:
        async with (
            NameServer(is_silent=True) as names,
            servers.prober(nameservers=names.at) as prober,
        ):
            probe = asyncio.create_task(
                prober.probe(
                    servers.target(refusing_port(), self.kind, host="web.example")
                )
            )
            await asyncio.sleep(0.05)
            probe.cancel()
            await asyncio.wait((probe,))

        assert probe.cancelled()
