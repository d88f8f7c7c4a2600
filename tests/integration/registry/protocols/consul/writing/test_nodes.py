"""Nodes: their records, checks and maintenance."""

from typing import Any

from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.state.catalog.commands import Separate, Separation
from tests.integration.registry.protocols.consul.reading.reader import reader
from tests.integration.registry.protocols.consul.writing.machines import (
    REPLICAS,
    TTL,
    A,
    B,
    Consul,
    consul_api,
    needs_addresses,
)
from tests.support.api.consul import finalize
from tests.support.api.tokens import ENTRIES, TOKENS, by, gate_of

REGISTER, DEREGISTER = "catalog/register", "catalog/deregister"
ADD, MAINTENANCE = "agent/check/register", "agent/maintenance?enable="
SHOP, OPS = by("shop"), by("ops")
NODE = {"Node": "db1", "Address": "10.0.0.5"}
MOVED = {"Node": "db1", "Address": "10.0.0.6"}
WARNING = "X-Registry-Warning"
DISK = {"Name": "disk", "Status": "critical", "Output": "full"}


def states(checks: Any) -> dict[str, str]:
    return {check["CheckID"]: check["Status"] for check in checks}


async def node_names(consul: Consul, headers: Any = None) -> list[str]:
    nodes = await consul.get("catalog/nodes", headers)
    return [node["Node"] for node in nodes if node["Node"] not in REPLICAS]


async def test_a_node_outlives_its_services_until_it_is_deregistered() -> None:
    async with consul_api() as consul:
        await consul.ok(REGISTER, {**NODE, "Service": {"Service": "web"}})
        await consul.ok(DEREGISTER, {"Node": "db1", "ServiceID": "web"})
        assert (await consul.get("catalog/node/db1"))["Services"] == {}
        assert await consul.get("catalog/services") == {}

        await consul.ok(DEREGISTER, {"Node": "DB1"})
        assert await node_names(consul) == []


async def test_an_update_of_a_node_shows_with_its_services_unless_skipped() -> None:
    async with consul_api() as consul:
        await consul.ok(REGISTER, {**NODE, "Service": {"Service": "web"}})
        await consul.ok(REGISTER, {**NODE, "NodeMeta": {"rack": "7"}})
        skipping = {"Node": "db1", "Address": "10.9.9.9", "SkipNodeUpdate": True}
        await consul.ok(REGISTER, {**skipping, "Service": {"Service": "db"}})
        await consul.ok(REGISTER, {"Node": "db1", "Check": DISK})

        for name in ("web", "db"):
            (found,) = await consul.get(f"catalog/service/{name}?node-meta=rack:7")
            assert found["Address"] == found["ServiceAddress"] == "10.0.0.5"


async def test_a_service_keeps_its_results_when_it_moves_with_its_node() -> None:
    async with consul_api() as consul:
        for own in ("well", "sick", "resting"):
            check = {"Name": own, "ServiceID": own, "Status": "passing"}
            service = {"ID": own, "Service": "web"}
            await consul.ok(REGISTER, {**NODE, "Service": service, "Check": check})
        await consul.ok("agent/check/fail/sick")
        await consul.ok("agent/service/maintenance/resting?enable=true")

        answer = await consul.ok(REGISTER, MOVED)
        assert WARNING not in answer.headers
        assert [one.registration.host for one in consul.instances()] == ["10.0.0.6"] * 3
        assert await consul.passing() == ["well"]


async def test_services_may_each_send_another_address_for_one_node() -> None:
    async with consul_api() as consul:
        await consul.ok(REGISTER, {**NODE, "Service": {"Service": "web"}})
        answer = await consul.ok(REGISTER, {**MOVED, "Service": {"Service": "db"}})
        assert "register the node by itself" in answer.headers[WARNING]
        await consul.ok(REGISTER, {**MOVED, "Check": DISK | {"ServiceID": "db"}})
        await consul.ok(REGISTER, {**MOVED, "SkipNodeUpdate": True})
        await consul.ok(REGISTER, {**MOVED, "Check": DISK})
        assert consul.only().host == "10.0.0.5"

        await consul.ok(REGISTER, MOVED)
        assert consul.only().host == "10.0.0.6"


async def test_a_service_from_before_the_finalize_stays_with_a_warning() -> None:
    async with consul_api(is_finalized=False) as consul:
        await consul.ok(REGISTER, {**NODE, "Service": {"Service": "web"}})
        assert consul.only().annotations == (("consul.node", "db1"),)
        finalize(consul.api)
        split = Separation("web", consul.only().generation, ("db1",))
        await consul.api.cases.context.propose(Separate(items=(split,), at_ms=0))

        answer = await consul.ok(REGISTER, MOVED)
        assert "register them again" in answer.headers[WARNING]
        assert consul.only().host == "10.0.0.5"


async def test_a_failing_node_takes_its_services_off_the_list() -> None:
    async with consul_api() as consul:
        await consul.ok(REGISTER, {**NODE, "Check": DISK})
        for name in ("web", "db"):
            up = {"Name": f"{name}-up", "ServiceID": name, "Status": "passing"}
            entry = {**NODE, "Service": {"Service": name}, "Check": up}
            await consul.ok(REGISTER, entry)

        (read,) = await consul.get("health/service/web")
        assert states(read["Checks"]) == {"disk": "critical", "web-up": "passing"}
        (check,) = await consul.get("health/state/critical")
        assert (check["Node"], check["ServiceID"]) == ("db1", "")
        assert len(await consul.get("health/node/db1")) == 3
        assert states(await consul.get("health/checks/web")) == {"web-up": "passing"}
        assert consul.statuses() == {"10.0.0.5": "unhealthy"}

        for output in ("half", "empty"):
            passing = DISK | {"Status": "passing", "Output": output}
            await consul.ok(REGISTER, {**NODE, "Check": passing})
            (read,) = await consul.get("health/service/web?passing")
            assert read["Checks"][0]["Output"] == output
        await consul.ok(DEREGISTER, {"Node": "db1", "CheckID": "disk"})
        assert "disk" not in states(await consul.get("health/node/db1"))


@needs_addresses
async def test_a_check_without_a_service_belongs_to_the_clients_machine() -> None:
    async with consul_api() as consul:
        for at, own in ((A, "a"), (B, "b")):
            await consul.register(at, ID=own, Address=f"10.0.0.{at[-1]}")
            await consul.ok(ADD, {"Name": "memory", **TTL}, at=at)
        assert await consul.passing() == []

        await consul.ok("agent/check/pass/memory", at=B)
        assert await consul.passing() == ["b"]
        await consul.ok("agent/check/update/memory", {"Status": "warning"})
        assert (await consul.get("agent/checks"))["memory"]["Status"] == "warning"
        assert set(consul.statuses().values()) == {"healthy"}

        for at in (A, B):
            await consul.ok("agent/check/fail/memory", at=at)
            await consul.ok("agent/check/deregister/memory", at=at)
        assert await consul.passing() == ["a", "b"]
        assert consul.catalog.machines.find() == []


async def test_a_check_id_belongs_to_the_check_that_was_registered_last() -> None:
    async with consul_api() as consul:
        await consul.ok(ADD, {"Name": "up", "Status": "passing", **TTL})
        await consul.register(Check={"CheckID": "up", **TTL})
        await consul.ok("agent/check/pass/up")

        assert await consul.passing() == ["web"]


@needs_addresses
async def test_maintenance_takes_off_what_the_client_has_registered() -> None:
    async with consul_api() as consul:
        await consul.register(ID="a", Address="10.0.0.1")
        await consul.register(B, ID="b", Address="10.0.0.2")
        await consul.ok(f"{MAINTENANCE}true&reason=kernel")
        by_ipv6 = {"X-Real-IP": "::1"}
        await consul.register(headers=by_ipv6, ID="later", Address="10.0.0.3")

        assert await consul.passing() == ["b"]
        assert (await consul.get("agent/checks"))["_node_maintenance"][
            "Notes"
        ] == "kernel"
        assert "_node_maintenance" in states(await consul.get("health/node/10.0.0.1"))
        of_other = await consul.get("agent/checks", {"X-Real-IP": B})
        assert "_node_maintenance" not in of_other

        await consul.ok(f"{MAINTENANCE}false")
        assert await consul.passing() == ["a", "b", "later"]


async def test_a_change_of_a_node_without_services_wakes_its_watchers() -> None:
    async with reader() as consul:
        await consul.register("web-1")
        for path, write, body in (
            ("catalog/nodes", REGISTER, NODE),
            ("health/state/critical", REGISTER, {**NODE, "Check": DISK}),
            ("catalog/node/db1", DEREGISTER, NODE),
        ):
            watching = await consul.watching(path)
            await consul.put(write, body)
            assert (await watching).json == await consul.json(path)


async def test_a_query_that_is_new_here_misses_no_removal_of_a_node() -> None:
    async with reader() as consul:
        await consul.put(REGISTER, NODE)
        index = await consul.index("catalog/nodes")
        await consul.put(DEREGISTER, {"Node": "db1"})

        assert await consul.index("catalog/nodes?pretty") > index


async def test_a_token_reaches_only_its_services_and_its_records() -> None:
    async with consul_api(gate=gate_of("shop", "ops")) as consul:
        for name in ("shop", "billing"):
            entry = {**NODE, "Service": {"Service": name}}
            await consul.ok(REGISTER, entry, headers=OPS)
        changed = {"Node": "db1", "Address": "10.6.6.6", "Check": DISK}
        await consul.ok(REGISTER, changed, headers=SHOP)

        assert consul.statuses("shop") == {"10.6.6.6": "unhealthy"}
        assert consul.statuses("billing") == {"10.0.0.5": "healthy"}
        *_, node = await consul.get("catalog/nodes", OPS)
        assert node["Address"] == "10.0.0.5"

        answer = await consul.ok(DEREGISTER, {"Node": "db1"}, headers=SHOP)
        assert "the Node stays" in answer.headers["X-Registry-Warning"]
        assert consul.catalog.names() == ("billing",)
        assert len(consul.catalog.machines.find()) == 1


async def test_a_token_cannot_undo_what_a_wider_token_did_to_a_machine() -> None:
    async with consul_api(gate=gate_of("shop", "guest", "ops")) as consul:
        await consul.register(headers=SHOP, Name="shop")
        await consul.ok(ADD, {"Name": "memory", **TTL}, headers=OPS)
        await consul.ok(f"{MAINTENANCE}true", headers=OPS)
        index = consul.catalog.index
        for path, body, headers, status in (
            (f"{MAINTENANCE}false", None, SHOP, 403),
            ("agent/check/deregister/_node_maintenance", None, SHOP, 404),
            ("agent/check/pass/memory", None, SHOP, 404),
            ("agent/check/deregister/memory", None, SHOP, 404),
            (f"{MAINTENANCE}true", None, by("guest"), 403),
            (ADD, {"Name": "memory", **TTL}, by("guest"), 403),
            (REGISTER, NODE, by("guest"), 403),
            (REGISTER, {**NODE, "Service": {"Service": "billing"}}, SHOP, 403),
        ):
            answer = await consul.put(path, body, headers=headers)
            assert (path, answer.status) == (path, status)

        assert consul.catalog.index == index


async def test_a_reader_sees_a_node_only_with_services_that_it_may_discover() -> None:
    rights = {Permission.REGISTER: ["cafe"], Permission.DISCOVER: ["cafe"]}
    cafe = token_file.entry("guest", rights, admin=False) % TOKENS["guest"][1]
    others = (ENTRIES[name] % TOKENS[name][1] for name in ("shop", "ops"))
    async with consul_api(gate=Gate(token_file.read(cafe + "".join(others)))) as consul:
        guest = by("guest")
        for node, name, headers in (
            ("hidden", "billing", OPS),
            ("shared", "cafe", OPS),
            ("shared", "shop", SHOP),
        ):
            check = {"Name": f"for-{name}"}
            entry = {**NODE, "Node": node, "Service": {"Service": name}, "Check": check}
            await consul.ok(REGISTER, entry, headers=headers)
        await consul.ok(REGISTER, {**NODE, "Node": "own"}, headers=guest)
        await consul.ok(ADD, {"Name": "for-shop", **TTL}, headers=SHOP)

        assert await node_names(consul, guest) == ["own", "shared"]
        for path in ("health/state/any", "catalog/node/shared", "agent/checks"):
            text = str(await consul.get(path, guest))
            assert "shop" not in text
            assert "billing" not in text


async def test_nodes_wait_for_the_finalize() -> None:
    async with consul_api(is_finalized=False) as consul:
        for path, body in (
            (f"{MAINTENANCE}true", None),
            (ADD, {"Name": "memory", **TTL}),
            (REGISTER, {**NODE, "Service": {"Service": "web"}, "Check": DISK}),
        ):
            answer = await consul.put(path, body)
            assert (answer.status, b"upgrade finalize" in answer.body) == (503, True)

        answer = await consul.ok(REGISTER, NODE)
        assert "upgrade finalize" in answer.headers["X-Registry-Warning"]
        assert consul.api.consensus.proposed == []


async def test_a_move_that_was_cut_short_goes_on_when_it_is_sent_again(
    monkeypatch: Any,
) -> None:
    monkeypatch.setattr(
        "registry.protocols.consul.writing.node_writes.MAX_OF_A_NODE", 1
    )
    async with consul_api() as consul:
        for own in "ab":
            service = {"ID": own, "Service": "web"}
            await consul.ok(REGISTER, {**NODE, "Service": service})
        too_many = {"Check": DISK, "Checks": [{"Name": f"c{n}"} for n in range(16)]}
        assert (await consul.put(REGISTER, MOVED | too_many)).status == 400
        assert list(consul.statuses()) == ["10.0.0.5"]

        assert (await consul.put(REGISTER, {**MOVED, "Check": DISK})).status == 503
        await consul.ok(REGISTER, {**MOVED, "Check": DISK})
        assert list(consul.statuses()) == ["10.0.0.6"]
