"""Probes and kept connections share the files of the health checks."""

import asyncio

from registry.config.settings import HealthCheckConfig
from registry.http.connections.open_files import RESERVED_DESCRIPTORS
from registry.node import health_checks
from tests.integration.registry.health.probes import servers

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


async def test_kept_connection_gives_way_only_if_probes_need_its_file(monkeypatch):
    limit = RESERVED_DESCRIPTORS + 16  # Checks get four files.
    monkeypatch.setattr(health_checks, "read_limit", lambda: (limit, limit))
    health = HealthCheckConfig(tls_verify=False)
    rules, tls = health_checks.rules_of(health), health_checks.tls_of(health)
    prober = health_checks.prober_of(health, rules, tls)
    servers.pass_all_trials(prober)
    connections = []
    async with servers.answering(OK) as kept, servers.answering(b"no\r\n") as other:
        for at_once in (0, 3, 3, 4):
            targets = [servers.target(other.port)] * at_once
            await asyncio.gather(*map(prober.probe, targets))
            await prober.probe(servers.target(kept.port))
            connections.append(kept.connections)
        await prober.close()

    assert connections == [1, 1, 1, 2]
