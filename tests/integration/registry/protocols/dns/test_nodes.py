"""`NODE.node.consul` finds the nodes of Consul's API."""

from registry.protocols.catalog_scan import FIRST_ITEMS
from tests.integration.registry.protocols.dns.serving import serving
from tests.support.dns_bed import DnsBed
from tests.support.until import until

DB = "db1.node.consul"
ONE, TWO = "10.0.0.1", "10.0.0.2"


async def test_nodes_have_their_addresses_of_the_catalog_also_after_a_restore() -> None:
    async with serving() as (consul, bed):
        await consul.ok(
            "catalog/register",
            {
                "Node": "DB1",
                "Address": ONE,
                "Check": {"Name": "disk", "Status": "critical"},
            },
        )
        service = {"Service": "db", "Address": "10.0.0.9", "Port": 1}
        await consul.ok(
            "catalog/register", {"Node": "db2.eu", "Address": TWO, "Service": service}
        )
        await consul.register(Address="10.0.0.3")
        listed = {n["Node"]: n["Address"] for n in await consul.get("catalog/nodes")}
        restored = DnsBed()
        restored.add("10.0.0.9")
        restored.restore(bed)

    for each in (bed, restored):
        for name in ("DB1", "db2.eu", "10.0.0.3"):
            assert each.found(f"{name}.node.consul") == [listed[name]]
        assert each.found("dB1.NODE.dc1.consul") == [ONE]
        assert each.found("node.consul") == each.found("eu.node.consul") == "NODATA"
        for name in ("10.0.0.9.node", "9.node", "db1.node.dc2", "x.db1.node"):
            assert each.found(f"{name}.consul") == "NXDOMAIN"


async def test_a_node_shows_both_families_and_no_metadata() -> None:
    async with serving() as (consul, bed):
        tagged = {"lan_ipv6": "fd00::1", "lan_ipv4": "no address 1", "wan": TWO}
        await consul.ok(
            "catalog/register",
            {
                "Node": "db1",
                "Address": ONE,
                "TaggedAddresses": tagged,
                "NodeMeta": {"a": "b"},
            },
        )

    assert bed.found(DB, "AAAA") == ["fd00::1"]
    assert bed.found(DB, "ANY") == [ONE, "fd00::1"]
    assert bed.found(DB, "TXT") == bed.found(DB, "SRV") == "NODATA"


async def test_a_node_and_the_hosts_that_name_it_move_and_go() -> None:
    web = "web.service.consul"
    async with serving() as (consul, bed):
        await consul.register(Address=DB)
        await consul.ok("catalog/register", {"Node": "db1", "Address": ONE})
        await until(lambda: bed.found(web) == [ONE])

        await consul.ok("catalog/register", {"Node": "db1", "Address": "db.test"})
        assert bed.found(DB) == "SERVFAIL"
        bed.resolver.names["db.test"] = (TWO,)
        await until(lambda: bed.found(web) == bed.found(DB) == [TWO])

        await consul.ok("catalog/deregister", {"Node": "db1"})
        assert bed.found(DB) == "NXDOMAIN"
        await until(lambda: bed.found(web) == "NODATA")
        assert len(bed.hosts) == 1


def test_a_token_for_some_services_cannot_move_a_node() -> None:
    bed = DnsBed()
    named = {"machine": ("db1",), "annotations": (("consul.node", "db1"),)}
    for address, services in ((TWO, "*"), (ONE, "shop")):
        bed.add(address, 0, name="", tags=(services,), is_separate=True, **named)
    bed.add(ONE, name="shop", **named)

    assert bed.found(DB) == [TWO]


async def test_i10_no_node_is_missing_while_a_snapshot_is_gone_through() -> None:
    bed, other = DnsBed(), DnsBed()
    other.add_many(FIRST_ITEMS + 1)
    async with bed.running():
        bed.restore(other)
        assert bed.found("10.0.0.0.node.consul") == "SERVFAIL"
        await until(lambda: bed.found("10.0.0.0.node.consul") == ["10.0.0.0"])
