"""With `consul.agent_per_machine`, the agent's paths are the calling machine's."""

from typing import Any

import pytest

from registry.config.settings import Config, ConsulConfig
from tests.integration.registry.protocols.consul.writing.machines import (
    TTL,
    A,
    B,
    C,
    consul_api,
    needs_addresses,
)
from tests.support.api.crowds import separate
from tests.support.api.tokens import by, gate_of

pytestmark = needs_addresses
both_schemas = pytest.mark.usefixtures("both_schemas")
ALIVE = {**TTL, "CheckID": "alive", "Status": "passing"}


def agents(**options: Any) -> Any:
    config = Config(consul=ConsulConfig(agent_per_machine=True))
    return consul_api(config=config, **options)


@both_schemas
async def test_a_machine_lists_only_what_it_has_registered() -> None:
    async with agents() as consul:
        await consul.register(A, ID="a", Address=B, Port=1, Check=TTL)
        await consul.register(B, ID="b", Check=ALIVE)
        entry = {"Node": B, "Service": {"Service": "web", "Port": 2}}
        await consul.ok("catalog/register", entry)

        assert list(await consul.get_at(B, "agent/services")) == ["b"]
        assert list(await consul.get_at(B, "agent/checks")) == ["alive"]
        assert len(await consul.get_at(B, "agent/health/service/name/web")) == 1
        assert list(await consul.get_at("::1", "agent/services")) == ["a"]
        assert await consul.get_at(C, "agent/services") == {}
        assert len(await consul.get_at(C, "catalog/service/web")) == 3
        for path in ("service/b", "health/service/id/b"):
            assert (await consul.api.get(f"/v1/agent/{path}")).status == 404


@both_schemas
async def test_a_machine_changes_nothing_of_another() -> None:
    async with agents() as consul:
        await consul.register(A, Address=B, Check=ALIVE)
        index = consul.catalog.index
        for path, body in (
            ("service/deregister/web", None),
            ("service/maintenance/web?enable=true", None),
            ("check/fail/alive", None),
            ("check/update/alive", {"Status": "critical"}),
            ("check/deregister/alive", None),
            ("check/register", {"Name": "c", "ServiceID": "web", **TTL}),
        ):
            answer = await consul.put(f"agent/{path}", body, at=B)
            assert answer.status == 404, path
            assert f"what {B} has registered" in answer.body.decode()

        assert consul.catalog.index == index


@both_schemas
@pytest.mark.parametrize("check", [ALIVE, None])
async def test_machines_that_deregister_a_shared_id_first_all_stay(check: Any) -> None:
    async with agents() as consul:
        for machine in (A, B, C) * 2:
            await consul.put("agent/service/deregister/web", at=machine)
            await consul.register(machine, Check=check)

        assert consul.statuses() == dict.fromkeys((A, B, C), "healthy")


async def test_services_are_on_the_node_of_their_machine() -> None:
    async with agents() as consul:
        for machine in (A, B):
            await consul.register(machine, Address=B)
        await consul.ok("agent/maintenance?enable=true", at=B)

        (listed,) = await consul.get("health/service/web?passing")
        assert (listed["Node"]["Node"], listed["Node"]["Address"]) == (A, A)
        changed = {"Node": A, "Service": listed["Service"] | {"Tags": ["new"]}}
        await consul.ok("catalog/register", changed, at=C)
        assert (await consul.get("agent/service/web"))["Tags"] == ["new"]
        assert list((await consul.get(f"catalog/node/{A}"))["Services"]) == ["web"]

        await consul.ok("catalog/deregister", {"Node": A}, at=C)
        assert [one["Node"] for one in await consul.get("catalog/service/web")] == [B]


async def test_a_lost_machine_takes_its_services_from_before_the_setting() -> None:
    async with agents() as consul:
        await separate(consul.api, "old", annotations=(("consul.origin", B),))
        await consul.ok("catalog/deregister", {"Node": B})

        assert consul.instances("pg") == ()


async def test_an_address_that_an_import_has_made_up_is_no_node() -> None:
    async with agents() as consul:
        await consul.register(A, {"X-Forwarded-For": "100::1:2:3:4"}, Address="db")

        assert (await consul.get("catalog/service/web"))[0]["Address"] == "db"


async def test_a_machine_without_services_finds_its_node() -> None:
    async with agents(gate=gate_of("guest")) as consul:
        own = by("guest") | {"X-Forwarded-For": C}
        agent = await consul.get("agent/self", own)

        assert (agent["Config"]["NodeName"], agent["Member"]["Addr"]) == (C, C)
        assert (await consul.get(f"catalog/node/{C}", own))["Node"]["Address"] == C
        for options, names in (
            ("", [C, "a", "b", "c"]),
            (f'?filter=Node=="{C}"', [C]),
            ("?node-meta=a:b", []),
        ):
            found = await consul.get(f"catalog/nodes{options}", own)
            assert [node["Node"] for node in found] == names
