"""Separate instances, machines and failed checks, for tests of what operators see."""

import asyncio
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from typing import Any

from click.testing import CliRunner, Result
from msgspec.structs import replace
from structlog.testing import capture_logs

from registry.commands.root import root
from registry.discovery.machines.records import record_request
from registry.model import (
    CheckFinding,
    CheckState,
    NamedCheck,
    RegistrationRequest,
    ServiceId,
    ServiceName,
    Status,
)
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.state.catalog.commands import SetStatus
from tests.support.api.harness import Harness, running

DB = NamedCheck(
    id="db", path="/db", interval_seconds=0.5, timeout_seconds=30, failures=10
)
SLOW = NamedCheck(id="slow", kind="tcp", interval_seconds=300, successes=4)


@asynccontextmanager
async def serving(**options: Any) -> AsyncIterator[Harness]:
    """Run a server with Consul's and Eureka's paths. It logs nothing to stdout."""
    with capture_logs():
        async with running(
            protocols=(ConsulFrontend, EurekaFrontend), **options
        ) as harness:
            harness.cases.consensus.stand_alone(harness.url)
            yield harness


async def run(harness: Harness, *words: str, token: str = "") -> Result:
    """Run a command of `registry`."""
    env = {"SERVICE_REGISTRY_URL": harness.url, "SERVICE_REGISTRY_TOKEN": token}
    return await asyncio.to_thread(CliRunner().invoke, root, words, env=env)


async def read(harness: Harness, path: str, headers: Any = None) -> Any:
    """Return the JSON of a successful read."""
    answer = await harness.get(path, headers)
    assert answer.status == 200, answer.body
    return answer.json


async def separate(
    harness: Harness, *ids: str, name: str = "pg", host: str = "10.0.0.5", **fields: Any
) -> None:
    """Register separate instances at one address."""
    registrar = harness.cases.registrar
    request = RegistrationRequest(
        ServiceName(name), host, 5432, ttl_seconds=0, is_separate=True, **fields
    )
    for start in range(0, len(ids), 200):
        named = [
            replace(request, service_id=ServiceId(i)) for i in ids[start : start + 200]
        ]
        until_s = harness.context.deadline_s()
        await asyncio.gather(
            *(registrar.register(r, deadline_s=until_s) for r in named)
        )


async def describe(
    harness: Harness,
    name: str = "db-1",
    services: Collection[str] = ("*",),
    **fields: Any,
) -> str:
    """Write the record of a machine at 10.0.0.5, and return its id."""
    request = replace(record_request(name, services, ["10.0.0.5"]), **fields)
    service_id, _ = await harness.cases.registrar.register(
        request, deadline_s=harness.context.deadline_s()
    )
    return service_id


async def fail(
    harness: Harness, service_id: str, body: str = "", check_id: str = DB.id
) -> None:
    """Store what the monitor stores when a check is answered with 503."""
    registration = harness.context.catalog.registration(service_id)
    assert registration is not None
    named = f"{check_id}: " if len(registration.checks) > 1 else ""
    command = SetStatus(
        service_id=registration.service_id,
        generation=registration.generation,
        status=Status.UNHEALTHY,
        cause=f"check_failed: {named}503 (3 of 3)",
        at_ms=harness.cases.clock.wall_ms(),
        by_check=True,
        findings=(CheckFinding(check_id, CheckState.FAILING, "503"),)
        if check_id
        else (),
        bodies=((check_id, body),) if body else (),
    )
    await harness.cases.proposals.propose(
        command, deadline_s=harness.context.deadline_s()
    )
