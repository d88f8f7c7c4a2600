"""Each kind of probe keeps its contract in a worker."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from registry.config.settings import HealthCheckConfig
from registry.ports import ProbeResult, ProbeTarget
from tests.integration.registry.health.probes import contract, servers
from tests.integration.registry.health.probes.grpc_server import grpc_serving
from tests.integration.registry.health.workers.pools import (
    WITH_NAME_SERVERS,
    beginning_with,
    staffed,
)

pytestmark = [pytest.mark.slow, pytest.mark.before_release]


@asynccontextmanager
async def prober(
    deny: tuple[str, ...] = (), nameservers: Sequence[str] = ()
) -> AsyncIterator[SimpleNamespace]:
    async def probe(target: ProbeTarget) -> ProbeResult:
        answer = made.pool.probe(target)
        assert type(answer) is asyncio.Future
        return await answer

    health = HealthCheckConfig(deny=deny)
    program = beginning_with(WITH_NAME_SERVERS.format(nameservers), health)
    options = {"deny": deny, "nameservers": nameservers}
    async with staffed(1, program, **options) as made:
        yield SimpleNamespace(probe=probe)


class TestThroughWorker(contract.ProbeContract):
    @pytest.fixture(autouse=True, params=["http", "tcp", "grpc"])
    def _each_kind(
        self, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        self.kind = request.param
        with_pool = SimpleNamespace(**vars(servers) | {"prober": prober})
        monkeypatch.setattr(contract, "servers", with_pool)

    @asynccontextmanager
    async def healthy(self) -> AsyncIterator[int]:
        async with grpc_serving() as port, servers.answering(servers.OK) as running:
            yield port if self.kind == "grpc" else running.port
