"""The paths of external registrators."""

import pytest

from registry.protocols.consul import annotations
from registry.protocols.consul.writing.node_writes import MAX_OF_A_NODE
from tests.integration.registry.protocols.consul.writing.machines import TTL, consul_api

pytestmark = pytest.mark.usefixtures("both_schemas")

REGISTER, DEREGISTER = "catalog/register", "catalog/deregister"
ONE, TWO = "10.0.0.1", "10.0.0.2"


def entry(node: str, address: str, name: str = "web", **more: object) -> object:
    service = {"Service": name, "Port": 80}
    return {"Node": node, "Address": address, "Service": service, **more}


def check(status: str) -> dict[str, str]:
    return {"CheckID": "up", "ServiceID": "web", "Status": status, "Output": status}


async def test_an_entry_keeps_its_node() -> None:
    service = {"ID": "db/1", "Service": "db", "Address": TWO, "Port": 5432}
    body = {"Datacenter": "dc1", "Node": "n1", "Address": ONE, "Service": service}
    async with consul_api() as consul:
        answer = await consul.ok(REGISTER, body | {"NodeMeta": {"external": "true"}})

        assert answer.body == b"true"
        assert consul.statuses("db") == {TWO: "healthy"}
        assert dict(consul.only("db").annotations) == {
            annotations.ID: "db/1",
            annotations.NODE: "n1",
            annotations.NODE_ADDRESS: ONE,
            annotations.NODE_META: '{"external":"true"}',
        }


async def test_registering_again_sets_the_status_and_writes_only_changes() -> None:
    async with consul_api() as consul:
        for status, shown in (("critical", "unhealthy"), ("passing", "healthy")):
            await consul.ok(REGISTER, entry("n1", ONE, Check=check(status)))
            assert consul.statuses() == {ONE: shown}

        index = consul.catalog.index
        await consul.ok(REGISTER, entry("n1", ONE, Checks=[check("passing")]))
        await consul.ok(REGISTER, entry("n1", ONE))
        await consul.ok(REGISTER, {"Node": "n1", "Address": ONE})
        assert consul.catalog.index == index

        await consul.ok(REGISTER, {"Node": "n1", "Checks": [check("critical")]})
        assert consul.statuses() == {ONE: "unhealthy"}
        assert consul.catalog.index == index + 1
        await consul.ok(DEREGISTER, {"Node": "n1", "CheckID": "up"})
        assert consul.statuses() == {ONE: "healthy"}


async def test_ids_count_for_one_node() -> None:
    async with consul_api() as consul:
        for body in (entry("n1", ONE), entry("n2", TWO), entry("n1", ONE, "db")):
            await consul.ok(REGISTER, body)
        await consul.ok(DEREGISTER, {"Node": "n3", "ServiceID": "web"})
        await consul.ok(DEREGISTER, {"Node": "n3", "CheckID": "up"})
        assert consul.statuses().keys() == {ONE, TWO}

        await consul.ok(DEREGISTER, {"Node": "N1"})
        assert (consul.catalog.names(), consul.only().host) == (("web",), TWO)
        await consul.ok(DEREGISTER, {"Node": "n2", "ServiceID": "web"})
        assert consul.catalog.registrations == 0


async def test_a_tool_changes_and_ends_what_a_service_has_registered() -> None:
    tagged = {"Service": "web", "Port": 80, "Tags": ["primary"]}
    passing = {"CheckID": "service:web", "ServiceID": "web", "Status": "passing"}
    async with consul_api() as consul:
        await consul.register(Address=ONE, Check=TTL)
        body = {"Node": ONE, "Address": ONE, "Service": tagged, "Check": passing}
        await consul.ok(REGISTER, body)
        assert consul.statuses() == {ONE: "healthy"}
        assert consul.only().tags == ("primary",)
        assert consul.only().checks[0].ttl_seconds == 10
        await consul.ok("agent/check/fail/service:web")

        await consul.ok(DEREGISTER, {"Node": ONE, "ServiceID": "web"})
        assert consul.statuses() == {}


async def test_wrong_entries_change_nothing() -> None:
    of_other = {"Name": "up", "ServiceID": "other"}
    async with consul_api() as consul:
        await consul.ok(REGISTER, entry("n1", ONE))
        index = consul.catalog.index
        for path, body, status in (
            (REGISTER, entry("", ONE), 400),
            (REGISTER, entry("n2", TWO, Datacenter="dc2"), 400),
            (REGISTER, entry("n2", TWO, Check={"Status": "passing"}), 400),
            (REGISTER, entry("n2", TWO, Check=of_other), 404),
            (DEREGISTER, {}, 400),
            (DEREGISTER, {"Node": "n1", "ServiceID": 0}, 400),
        ):
            assert (await consul.put(path, body)).status == status

        assert consul.catalog.index == index


@pytest.mark.slow
async def test_a_very_large_node_takes_several_requests() -> None:
    async with consul_api() as consul:
        for port in range(1, MAX_OF_A_NODE + 2):
            await consul.api.cases.register(port=port)

        assert (await consul.put(DEREGISTER, {"Node": ONE})).status == 503
        assert consul.catalog.registrations == 1
        await consul.ok(DEREGISTER, {"Node": ONE})
        assert consul.catalog.registrations == 0
