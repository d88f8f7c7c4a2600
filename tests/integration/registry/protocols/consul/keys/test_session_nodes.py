"""The node of a session: which machine takes it for its own, and when it ends."""

from dataclasses import replace
from itertools import product
from typing import Any

import pytest

from registry.config.settings import Config, ConsulConfig
from registry.protocols.consul.writing import node_writes
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.rules import SchemaOf
from tests.integration.registry.protocols.consul.writing.machines import (
    A,
    Consul,
    consul_api,
)
from tests.support.api.consul import running_consul
from tests.support.api.key_store import gate_with
from tests.support.api.tokens import by

ONE, OTHER = "10.0.0.1", "fd00::2"
WARNING = "X-Registry-Warning"
WAYS = ("leave", "force-leave", "deregister")
PASSING = {"TTL": "10s", "Status": "passing"}


def at(machine: str, token: str = "ops") -> dict[str, str]:
    return {"X-Forwarded-For": machine, **by(token)}


async def create(consul: Consul, machine: str, token: str = "ops", **body: Any) -> str:
    answer = await consul.ok("session/create", body, headers=at(machine, token))
    return answer.json["ID"]


async def remove(consul: Consul, way: str, node: str, token: str = "ops") -> str:
    """Return the warning."""
    path, body, sender = {
        "leave": ("agent/leave", None, node),
        "force-leave": (f"agent/force-leave/{node}", None, A),
        "deregister": ("catalog/deregister", {"Node": node}, A),
    }[way]
    answer = await consul.ok(path, body, headers=at(sender, token))
    return answer.headers.get(WARNING, "")


def living(consul: Consul) -> set[str]:
    return set(consul.api.context.keys.store.sessions)


def change_replica(consul: Consul, **fields: str) -> None:
    """Change the replica b."""
    consensus: Any = consul.api.context.consensus
    a, b, c = consensus.view().members
    consensus.see(members=(a, replace(b, **fields), c))


async def test_only_the_holder_has_the_node_of_its_session() -> None:
    async with consul_api() as consul:
        change_replica(consul, advertise="http://10.0.0.3:8100")
        for machine, name in {ONE: ONE, OTHER: OTHER, A: "a", "10.0.0.3": "b"}.items():
            agent = await consul.get_at(machine, "agent/self")
            session_id = await create(consul, machine)
            (session,) = await consul.get(f"session/node/{name}")

            assert agent["Config"]["NodeName"] == agent["Member"]["Name"] == name
            assert (session["ID"], session["Node"]) == (session_id, name)
            for word in (name, agent["Config"]["NodeID"]):
                node = (await consul.get_at(machine, f"catalog/node/{word}"))["Node"]
                assert node["Node"] == name
                assert node["Address"] == agent["Member"]["Addr"]


async def test_the_agents_node_has_the_services_and_checks_of_its_machine() -> None:
    async with consul_api() as consul:
        for number, machine in enumerate((ONE, OTHER)):
            await consul.register(headers=at(machine), ID=f"w{number}", Check=PASSING)
        name = (await consul.get_at(ONE, "agent/self"))["Config"]["NodeName"]

        node = await consul.get_at(ONE, f"catalog/node/{name}")
        (check,) = await consul.get_at(ONE, f"health/node/{name}")
        assert list(node["Services"]) == [check["ServiceID"]] == ["w0"]


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("own_agents", [True, False])
async def test_exactly_the_sessions_of_the_machine_end(way, own_agents) -> None:
    config = Config(consul=ConsulConfig(agent_per_machine=own_agents))
    gate = gate_with('register = ["web"]\nwrite_keys = ["open/*"]')
    async with consul_api(config=config, gate=gate) as consul:
        store, staying, freed = consul.api.context.keys.store, set(), set()
        for machine, node, ttl, (token, folder) in product(
            (ONE, OTHER),
            ("", ONE, "FD00:0::2", "a"),
            ("", "10s"),
            (("guest", ""), ("ops", ""), ("ops", "open"), ("ops", "closed")),
        ):
            session = await create(consul, machine, token, Node=node, TTL=ttl)
            key = f"{folder}/{session}"
            if folder:
                await consul.ok(f"kv/{key}?acquire={session}", headers=by("ops"))
            is_its = node == "FD00:0::2" if node else own_agents and machine == OTHER
            if ttl or not is_its or not (token == "guest" or folder == "open"):
                staying.add(session)
            elif folder:
                freed.add(key)

        assert "may not destroy" in await remove(consul, way, OTHER, "guest")

        assert living(consul) == staying
        assert store.delayed == freed


@pytest.mark.parametrize("right", ["", 'read_keys = ["*"]'])
async def test_a_token_that_writes_no_keys_ends_no_session(right: str) -> None:
    async with consul_api() as open_:
        session = await create(open_, ONE, Node=ONE)  # It has no owner.
    async with consul_api(gate=gate_with(f'register = ["*"]\n{right}')) as consul:
        consul.api.context.keys.adopt(open_.api.context.keys.store)

        assert bool(await remove(consul, "leave", ONE, "guest")) == bool(right)
        assert living(consul) == {session}


async def test_the_name_of_a_present_or_former_replica_ends_no_session() -> None:
    async with consul_api() as consul:
        sessions = {await create(consul, A, Node=node) for node in ("", "B", "d")}
        change_replica(consul, node_id="d")

        for node in "abd":
            assert "sessions stay" in await remove(consul, "deregister", node)
        await remove(consul, "leave", A)
        assert living(consul) == sessions


async def test_force_leave_spares_a_machine_whose_checks_pass() -> None:
    gate = gate_with('register = ["other"]\nwrite_keys = ["*"]')
    async with consul_api(gate=gate) as consul:
        await consul.register(headers=at(ONE), Check=PASSING)
        await create(consul, ONE, "guest", Node=ONE)

        assert "may still run" in await remove(consul, "force-leave", ONE, "guest")
        assert living(consul)

        await consul.ok("agent/check/fail/service:web", headers=at(ONE))
        await remove(consul, "force-leave", ONE, "guest")
        assert not living(consul)


async def test_one_of_the_machines_behind_a_proxy_ends_no_session() -> None:
    async with consul_api() as consul:
        await consul.register(headers=at(ONE), Address="192.168.0.7")
        await create(consul, ONE, Node=ONE)

        warning = await remove(consul, "leave", ONE)

        assert "a proxy may hide" in warning
        assert "stay registered" in warning
        assert living(consul)


async def test_removing_a_service_or_a_check_of_the_node_ends_no_session() -> None:
    async with consul_api() as consul:
        await create(consul, ONE, Node="db-1")
        for field in ("ServiceID", "CheckID"):
            await consul.ok("catalog/deregister", {"Node": "db-1", field: "web"})

        assert living(consul)


async def test_a_session_from_before_the_upgrade_stays() -> None:
    async with running_consul(schema=SchemaOf.keys) as api:
        consul = Consul(api)
        old = await create(consul, ONE, Node="db-1")
        api.cases.machine.agreed(SCHEMA)
        await create(consul, ONE, Node="db-1")

        assert "were not bound" in await remove(consul, "force-leave", "db-1")
        assert living(consul) == {old}


async def test_many_sessions_end_in_several_requests(monkeypatch) -> None:
    monkeypatch.setattr(node_writes, "MAX_OF_A_NODE", 2)
    async with consul_api() as consul:
        for _ in range(3):
            await create(consul, ONE, Node="db-1")

        assert (await consul.put("agent/force-leave/db-1")).status == 503
        await remove(consul, "force-leave", "db-1")
        assert not living(consul)
