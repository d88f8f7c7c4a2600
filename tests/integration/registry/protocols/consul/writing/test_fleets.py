"""Several machines use one id, as they may with an agent each."""

import asyncio
from collections.abc import Coroutine

import orjson
import pytest

from registry.model import ServiceName
from registry.protocols.consul import annotations
from registry.protocols.consul.writing import changes, ids
from registry.state.catalog.commands import (
    CheckExpiry,
    Deregister,
    ExpireChecks,
    Register,
)
from registry.state.catalog.instances.machines import record_id
from tests.integration.registry.protocols.consul.writing.machines import (
    TTL,
    A,
    B,
    C,
    Consul,
    consul_api,
    needs_addresses,
)

pytestmark = [needs_addresses, pytest.mark.usefixtures("both_schemas")]

PASS, DEREGISTER = "agent/check/pass/service:web", "agent/service/deregister/web"


async def at_once(consul: Consul, *requests: Coroutine[None, None, object]) -> None:
    """Let all requests read the catalog and propose before any is applied."""
    consensus = consul.api.consensus
    wanted = len(consensus.proposed) + len(requests)
    consensus.hold()
    answers = asyncio.gather(*requests)
    async with asyncio.timeout(10.0):
        while len(consensus.proposed) < wanted:
            await asyncio.sleep(0.005)
    consensus.release()
    await answers


def test_derived_ids_never_change() -> None:
    assert ids.plain_id("eu/web") == "eu_web~21c8e16da4c1043b"
    assert ids.private_id("web", ids.Client(origin=B)) == "web~aa010c1ce3cb9dd1"
    assert ids.private_id("web", ids.Client(node="N1")) == "web~1100e9734224dafb"


async def test_each_machine_changes_only_its_own_registration() -> None:
    async with consul_api() as consul:
        for machine in (A, B, B, A):
            await consul.register(machine, Check=TTL)
        assert consul.catalog.registrations == 2
        assert {annotations.consul_id(i.registration) for i in consul.instances()} == {
            "web"
        }

        await consul.ok(PASS, at=B)
        assert consul.statuses() == {A: "starting", B: "healthy"}
        await consul.ok("agent/service/maintenance/web?enable=true", at=A)
        assert consul.statuses() == {A: "draining", B: "healthy"}
        await consul.ok(DEREGISTER, at=B)
        assert consul.statuses() == {A: "draining"}


async def test_a_machine_whose_registration_ended_is_told_to_register_again() -> None:
    named = {**TTL, "CheckID": "alive"}
    async with consul_api() as consul:
        for ended, other in ((B, A), (A, B)):
            await consul.register(A, Checks=[TTL, named])
            await consul.register(B, Checks=[TTL, named])
            await consul.ok(DEREGISTER, at=ended)

            for path in (f"{PASS}:1", "agent/check/pass/alive", DEREGISTER):
                assert (await consul.put(path, at=ended)).status == 404
            assert consul.statuses() == {other: "starting"}


async def test_a_machine_that_was_away_does_not_pass_the_check_of_a_newcomer() -> None:
    check = {**TTL, "DeregisterCriticalServiceAfter": "1m"}
    async with consul_api() as consul:
        await consul.register(A, Check=check)
        (result,) = consul.catalog.results.of("web")
        too_long = CheckExpiry("web", result.check_id, result.position)
        await consul.api.cases.propose(ExpireChecks(items=(too_long,), at_ms=1))
        await consul.register(B, Check=check)

        assert (await consul.put(PASS, at=A)).status == 404
        await consul.register(A, Check=check)
        await consul.ok(PASS, at=A)
        assert consul.statuses() == {A: "healthy", B: "starting"}


async def test_a_machine_that_had_a_derived_id_can_use_the_plain_one_later() -> None:
    async with consul_api() as consul:
        for machine in (A, B):
            await consul.register(machine, Check=TTL)
        for machine in (A, B):
            await consul.ok(DEREGISTER, at=machine)
        await consul.register(B, Check=TTL)
        await consul.ok(PASS, at=B)

        assert consul.only().service_id == "web"
        assert consul.statuses() == {B: "healthy"}


async def test_a_check_id_of_the_clients_own_choice_is_found_by_its_address() -> None:
    async with consul_api() as consul:
        for machine in (A, B):
            await consul.register(machine, ID=machine, Check={**TTL, "CheckID": "up"})
        await consul.ok("agent/check/pass/up", at=A)

        assert consul.statuses() == {A: "healthy", B: "starting"}


async def test_machines_that_register_at_the_same_moment_all_stay() -> None:
    async with consul_api() as consul:
        await at_once(consul, *[consul.register(m, Check=TTL) for m in (A, B, C)])

        assert consul.statuses().keys() == {A, B, C}


async def test_checks_that_are_added_at_the_same_moment_all_stay() -> None:
    bodies = [{"Name": f"c{n}", "ServiceID": "web", **TTL} for n in range(16)]
    async with consul_api() as consul:
        await consul.register()
        adding = [consul.ok("agent/check/register", body) for body in bodies]
        await at_once(consul, *adding)

        assert len(consul.check_ids()) == 16


async def test_a_replica_that_was_behind_leaves_no_second_registration() -> None:
    unseen = Register(
        name=ServiceName("web"),
        host=B,
        port=79,
        service_id=ids.private_id("web", ids.Client(origin=B)),
        at_ms=1,
        ttl_seconds=0,
    )
    async with consul_api() as consul:
        earlier = consul.api.cases.propose(unseen)
        await at_once(consul, earlier, consul.register(B, Check=TTL))

        assert consul.only().port == 80


def on_node(name: str) -> object:
    return {"Node": "n1", "Address": B, "Service": {"Service": name, "Port": 80}}


async def test_a_new_service_of_a_known_node_takes_one_round_trip() -> None:
    async with consul_api(is_finalized=True) as consul:
        await consul.ok("catalog/register", on_node("db"))
        barriers, index = consul.api.consensus.barriers, consul.catalog.index
        await consul.ok("catalog/register", on_node("web"))

        assert consul.api.consensus.barriers == barriers
        assert consul.catalog.index == index + 1


async def test_a_replica_that_missed_the_end_of_a_node_registers_it_again() -> None:
    unseen = Deregister(service_id=record_id("n1", ["*"]), at_ms=1)
    async with consul_api(is_finalized=True) as consul:
        await consul.ok("catalog/register", on_node("db"))
        request = consul.ok("catalog/register", on_node("web"))
        await at_once(consul, consul.api.cases.propose(unseen), request)

        assert consul.catalog.machines.find("n1")
        assert consul.only().host == B


async def test_a_replica_that_missed_a_private_id_of_a_node_keeps_that_id() -> None:
    plain, private = ids.plain_id("web"), ids.private_id("web", ids.Client(node="n1"))
    unseen = [
        Register(ServiceName("web"), A, 79, service_id=plain, at_ms=1, ttl_seconds=0),
        Register(ServiceName("web"), B, 79, service_id=private, at_ms=1, ttl_seconds=0),
        Deregister(service_id=plain, at_ms=1),
    ]
    async with consul_api(is_finalized=True) as consul:
        await consul.ok("catalog/register", on_node("db"))
        request = consul.ok("catalog/register", on_node("web"))
        await at_once(consul, *map(consul.api.cases.propose, unseen), request)

        assert (consul.only().service_id, consul.only().port) == (private, 80)


async def test_a_service_that_moves_leaves_nothing_that_passes() -> None:
    async with consul_api() as consul:
        await consul.register(A, Address="10.0.0.1", Check=TTL)
        await consul.register(A, Address="10.0.0.2", Check=TTL)  # The same client.
        await consul.register(B, Address="10.0.0.2", Port=81, Check=TTL)  # Same host.
        assert (consul.only().host, consul.only().port) == ("10.0.0.2", 81)

        await consul.register(A, Name="job")
        await consul.register(B, Name="job")  # No check would end the first.
        assert consul.only("job").host == B


async def test_an_id_is_renamed_by_its_machine_and_shared_with_other_services() -> None:
    async with consul_api() as consul:
        await consul.register(A, ID="1", Name="old")
        await consul.register(A, ID="1", Name="new")
        await consul.register(B, ID="1", Name="other")

        assert consul.catalog.names() == ("new", "other")


async def test_another_machine_is_obeyed_if_only_one_registration_can_be_meant() -> (
    None
):
    async with consul_api() as consul:
        await consul.register(A, Check=TTL)
        await consul.ok(PASS, at=C)
        await consul.register(B, Check=TTL)
        for path in (PASS, DEREGISTER):
            answer = await consul.put(path, at=C)
            assert (answer.status, b"Several machines" in answer.body) == (404, True)

        derived = ids.private_id("web", ids.Client(origin=B))
        await consul.ok(f"agent/service/deregister/{derived}", at=C)
        assert consul.statuses() == {A: "healthy"}
        await consul.ok(DEREGISTER, at=C)
        assert consul.statuses() == {}


async def test_clients_are_told_apart_behind_proxies_that_name_them() -> None:
    async with consul_api() as consul:
        for host in ("10.0.0.1", "fd00::2"):
            by_proxy = {"X-Forwarded-For": f"{host}, 10.9.9.9"}
            await consul.register(A, by_proxy, Address=host, Check=TTL)
        await consul.ok(PASS, at=B, headers={"Forwarded": 'for="[FD00::2]:4711"'})

        assert consul.statuses() == {"10.0.0.1": "starting", "fd00::2": "healthy"}


async def test_a_tool_reaches_each_machine_through_the_catalog() -> None:
    tagged = {"Service": "web", "Port": 80, "Tags": ["primary"]}
    async with consul_api() as consul:
        for machine in (A, B):
            await consul.register(machine, Check=TTL)
        await consul.ok("catalog/register", {"Node": B, "Service": tagged}, at=C)
        await consul.ok(PASS, at=B)
        assert consul.catalog.registrations == 2
        assert consul.statuses() == {A: "starting", B: "healthy"}

        await consul.ok("catalog/deregister", {"Node": B, "ServiceID": "web"}, at=C)
        assert consul.statuses() == {A: "starting"}


async def test_a_machine_does_not_take_the_maintenance_of_another_for_its_own() -> None:
    async with consul_api() as consul:
        for machine in (A, B):
            await consul.register(machine, Check=TTL)
        await consul.ok("agent/service/maintenance/web?enable=true", at=B)

        answer = await consul.api.get("/v1/agent/checks")  # It comes from A.
        assert list(orjson.loads(answer.body)) == ["service:web"]


async def test_a_replaced_machine_cannot_end_its_successor() -> None:
    async with consul_api() as consul:
        for machine in (A, B, C, C):
            await consul.register(machine)
        for machine in (A, B):
            answer = await consul.put(DEREGISTER, at=machine)
            assert (answer.status, b"Another client" in answer.body) == (404, True)
        assert consul.statuses() == {C: "healthy"}

        await consul.register(A)
        assert (await consul.put(DEREGISTER, at=C)).status == 404
        await consul.ok(DEREGISTER, at=A)
        await consul.register(B)
        assert (await consul.put(DEREGISTER, at=C)).status == 404


async def test_a_replaced_machine_can_only_pass_the_check_of_its_successor() -> None:
    host = "10.0.0.1"
    tagged = {"Service": "web", "Port": 80, "Tags": ["primary"]}
    async with consul_api() as consul:
        for machine in (A, B):
            await consul.register(machine, Address=host, Check=TTL)
        await consul.ok("catalog/register", {"Node": host, "Service": tagged}, at=C)
        await consul.ok(PASS, at=A)
        for path, body in (
            (DEREGISTER, None),
            ("agent/service/maintenance/web?enable=true", None),
            ("agent/check/fail/service:web", None),
            ("agent/check/warn/service:web", None),
            ("agent/check/update/service:web", {"Status": "critical"}),
            ("agent/check/deregister/service:web", None),
        ):
            assert (path, (await consul.put(path, body, at=A)).status) == (path, 404)

        assert consul.statuses() == {host: "healthy"}


async def test_a_replica_catches_up_before_it_ends_a_clients_registration() -> None:
    async with consul_api() as consul:
        await consul.register(A)
        barriers = consul.api.consensus.barriers
        await consul.ok(DEREGISTER, at=A)

        assert consul.api.consensus.barriers == barriers + 1


async def test_only_the_last_machines_that_had_an_id_are_remembered() -> None:
    count = changes.MAX_FORMER_ORIGINS + 2
    machines = [{"X-Real-IP": f"10.0.1.{number}"} for number in range(count)]
    async with consul_api() as consul:
        for machine in machines:
            await consul.register(headers=machine)

        assert (await consul.put(DEREGISTER, headers=machines[1])).status == 404
        await consul.ok(DEREGISTER, headers=machines[0])


async def test_why_tells_that_a_registration_at_another_host_was_replaced() -> None:
    async with consul_api() as consul:
        await consul.register(A, Address="10.0.0.1")
        await consul.register(A, Address="10.0.0.2")
        await consul.register(B, Address="10.0.0.2")
        assert await consul.warnings() == []

        answer = await consul.ok("agent/service/register", {"Name": "web"}, at=C)
        warning = answer.headers["X-Registry-Warning"]
        assert answer.body == b""
        assert "at 10.0.0.2" in warning
        assert warning.endswith("SERVICE_REGISTRY_CONSUL_AGENT_PER_MACHINE=true")
        (shown,) = await consul.warnings()
        assert shown.endswith(warning)
