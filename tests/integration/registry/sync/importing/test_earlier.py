"""Copies from the earlier registry, where addresses are exclusive or crowded."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import pytest

from registry.client.asking.transport import HttpTransport, ReplicaResponse
from registry.discovery.registration.registrar import RegistrationDefaults
from registry.model import ServiceId
from registry.state.catalog.commands import Expire, Expiry
from registry.sync.importing.adapter import ImportEvent, InstanceList
from registry.sync.importing.earlier import Earlier
from registry.sync.importing.moving import EarlierMirror
from tests.integration.registry.sync.importing.rig import (
    AFTER,
    BEFORE,
    agree,
    registrations,
    run,
)
from tests.support.api.harness import Harness, running
from tests.support.fakes.earlier_registry import (
    HEARTBEAT,
    EarlierRegistry,
    earlier_registry,
)

EXCLUSIVE = RegistrationDefaults(ttl_seconds=300.0, exclusive=True)
HOST, NO_PROBE = "10.0.0.1", ("--health-endpoint", "")
# Longer than the time between two renewals.
STEP_S = 200.0


async def register_new(here: Harness) -> None:
    body = {"name": "new", "host": HOST, "port": 80}
    assert (await here.request("POST", "/register", body=body)).status == 200


class Overtaken(HttpTransport):
    """Lets a new service register just before the import's next heartbeat."""

    here: Harness | None = None
    heartbeats = 0

    async def exchange(
        self, url: str, method: str, path: str, body: object, *, within_s: float
    ) -> ReplicaResponse:
        if path.startswith("/heartbeat/"):
            self.heartbeats += 1
            if self.here is not None:
                await register_new(self.here)
        return await super().exchange(url, method, path, body, within_s=within_s)


@dataclass
class Move:
    earlier: EarlierRegistry
    here: Harness
    transport: Overtaken = field(default_factory=Overtaken)
    events: list[ImportEvent] = field(default_factory=list)
    time_s: float = 0.0

    def __post_init__(self) -> None:
        self._source = Earlier(self.earlier.url, self.transport)
        self._mirror = EarlierMirror(
            *(self._source, [self.here.url], self.transport, self.transport, ""),
            *(self.events.extend, pytest.fail, lambda: self.time_s),
        )

    async def step(self) -> None:
        self.time_s += STEP_S
        await self._mirror.look(await self._source.read_source(), InstanceList())
        await self._mirror.renew()


@asynccontextmanager
async def moving(schema: int = AFTER) -> AsyncIterator[Move]:
    async with running(settings=EXCLUSIVE) as here:
        agree(here, schema)
        with earlier_registry() as earlier:
            move = Move(earlier, here)
            try:
                yield move
            finally:
                await move.transport.close()


async def test_two_services_at_one_address_arrive_after_the_finalize() -> None:
    async with moving(BEFORE) as move:
        for name in ("web", "admin"):
            move.earlier.register(name, HOST, 80)
        for expected in ("1 copied", "1 already here"):
            result = await run(move.here.url, move.earlier.url, *NO_PROBE)
            assert (result.exit_code, expected in result.stdout) == (1, True)
            assert "`registry upgrade finalize`" in result.stdout
        agree(move.here, AFTER)
        result = await run(move.here.url, move.earlier.url, *NO_PROBE)

        assert (result.exit_code, registrations(move.here)) == (0, 2)


async def test_ids_beyond_the_limit_of_an_address_are_named() -> None:
    async with moving() as move:
        for _ in range(66):
            move.earlier.register("web", HOST, 80)
        result = await run(move.here.url, move.earlier.url, *NO_PROBE)

    assert result.exit_code == 1
    assert "64 copied" in result.stdout
    assert result.stdout.count("NOT COPIED: this registry keeps only the newest") == 2


@pytest.mark.parametrize("overtakes_heartbeat", [False, True])
async def test_renewal_revives_no_replaced_copy(*, overtakes_heartbeat: bool) -> None:
    async with moving() as move:
        move.earlier.register("old", HOST, 80)
        await move.step()
        if overtakes_heartbeat:
            move.transport.here = move.here
        else:
            await register_new(move.here)
        await move.step()
        await move.step()

        assert registrations(move.here) == 1
        assert [one.result for one in move.events] == ["copied", "ended"]


async def test_expired_copy_stays_ended_if_its_address_was_taken() -> None:
    async with moving() as move:
        old = move.earlier.register("old", HOST, 80)
        await run(move.here.url, move.earlier.url, *NO_PROBE)
        lease = move.here.cases.machine.catalog.lease(ServiceId(old))
        assert lease is not None
        item = Expiry(ServiceId(old), lease.registration.generation, lease.renewed_at)
        await move.here.cases.propose(Expire(items=(item,), at_ms=1))
        await register_new(move.here)
        result = await run(move.here.url, move.earlier.url, *NO_PROBE)

        assert (result.exit_code, registrations(move.here)) == (1, 1)
        assert "new has its address now" in result.stdout


async def test_copy_that_was_replaced_at_the_source_is_not_renewed() -> None:
    async with moving() as move:
        old = move.earlier.register("old", HOST, 80)
        move.earlier.register("new", HOST, 80)
        await move.step()
        move.earlier.registered[old][HEARTBEAT] = "2020-01-01T00:00:00Z"
        move.transport.heartbeats = 0
        await move.step()

        assert move.transport.heartbeats == 1


async def test_id_that_another_hides_in_a_registry_like_ours_has_not_left() -> None:
    async with running() as there, moving() as move:
        move.earlier.url = there.url
        move = Move(move.earlier, move.here, move.transport)
        for service_id, port in (("witness", 81), ("first", 80), ("second", 80)):
            body = {"name": "web", "host": HOST, "port": port, "service_id": service_id}
            await there.request("POST", "/register", body=body)
            await move.step()
            await move.step()
        await move.step()

        assert registrations(move.here) == 3


async def test_copy_of_an_elected_leader_does_not_keep_its_tag() -> None:
    async with running() as there, moving() as move:
        await there.add("db", tags=["blue"])
        await there.add("web", 2, tags=["leader"])
        lock = "/locks/leader:db/0123456789abcdef"
        taken = await there.request("PUT", lock, body={"service_id": "db-1"})
        result = await run(move.here.url, there.url, *NO_PROBE)
        copies = map(move.here.context.catalog.registration, ("db-1", "web-2"))

        assert (taken.status, result.exit_code) == (200, 0)
        assert [copy and copy.tags for copy in copies] == [("blue",), ("leader",)]
