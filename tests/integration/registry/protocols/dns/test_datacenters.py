"""DNS answers with the stand-ins of a failover, and for linked datacenters."""

from registry.model import BreakerState
from tests.integration.registry.protocols.dns.serving import serving
from tests.support.api.links import Link
from tests.support.dns_bed import DnsBed
from tests.support.until import until

EAST, WEST = "10.0.0.1", "10.1.0.1"
ON_DB1 = {"annotations": {"consul.node": "DB1.eu", "consul.node_address": "10.1.0.9"}}


async def test_names_of_a_service_fail_over_and_return():
    async with serving() as (consul, bed):
        own = {"Name": "shop", "Address": EAST, "Tags": ["blue", "leader"]}
        await consul.register(**own)
        west = await Link(consul.api).report(failover=["*"])
        await west.put(WEST, 81, tags=["blue", "green", "leader"])
        await west.put("fd00::1", 81, "Mail.eu")
        names = ("shop.service", "blue.shop.service.dc1", "_shop._blue.service")

        def found():
            return [bed.found(f"{name}.consul") for name in names]

        assert found() == [[EAST]] * 3
        await consul.ok("agent/service/maintenance/shop?enable=true")
        assert found() == [[WEST]] * 3
        assert bed.found("green.shop.service.consul") == [WEST]
        assert bed.found("leader.shop.service.consul") == "NODATA"
        srv = bed.found("_shop._tcp.consul", "SRV")
        assert srv == ["1 1 81 0a010001.addr.consul."]
        assert bed.found("mail.eu.service.consul", "AAAA") == ["fd00::1"]
        assert bed.found(f"{WEST}.node.consul") == "NXDOMAIN"

        await consul.ok("agent/service/deregister/shop")
        assert found() == [[WEST]] * 3
        await consul.register(**own)
        assert found() == [[EAST]] * 3
        assert bed.found("green.shop.service.consul") == "NXDOMAIN"

        await consul.api.set_breakers("shop", BreakerState.HALF_OPEN)
        assert found() == [[WEST]] * 3
        assert bed.found("leader.shop.service.consul") == [EAST]


async def test_stand_ins_take_no_name_from_a_service_here():
    async with serving() as (consul, bed):
        # Its claim outlives it.
        await consul.register(Name="red.db", Address="10.0.0.7")
        await consul.ok("agent/service/deregister/red.db")
        west = await Link(consul.api).report(failover=["*"])
        for name in ("blue.db", "red.db", "_db._tcp"):
            await west.put(WEST, name=name)
        await west.put(WEST, name="eu.db", tags=["a"])
        names = ("blue.db", "red.db", "_db._tcp", "a.eu.db")
        for name in names:
            assert bed.found(f"{name}.service.consul") == [WEST]
        await consul.register(Name="db", Address=EAST, Tags=["blue", "red", "a.eu"])
        for name in names:
            assert bed.found(f"{name}.service.consul") == [EAST]


async def test_linked_datacenter_has_its_names_while_the_link_lasts():
    async with serving() as (consul, bed):
        await consul.register(Name="shop", Address=EAST)
        answers = {
            "SHOP.service.West": [WEST],
            "leader.shop.service.west": [WEST],
            "shop.service.west.dc": [WEST],
            "shop.service.default.west": [WEST],
            "_shop._tcp.default.ns.west.peer": [WEST],
            "db1.eu.node.default.ap.west.dc": ["10.1.0.9"],
            **dict.fromkeys(("west.dc", "ap.west.dc", "service.west.dc"), "NODATA"),
            "_shop._tcp.west": [WEST],
            "_shop._leader.service.west": [WEST],
            "mail.eu.service.west": "NODATA",
            "db1.eu.node.west": ["10.1.0.9"],
            "0a010001.addr.west": [WEST],
            **dict.fromkeys(("west", "service.west", "_tcp.service.west"), "NODATA"),
            **dict.fromkeys(("eu.service.west", "eu.node.west"), "NODATA"),
        }
        unknown = ("shop\\@west.service", "db1.eu.node", "eu.node", "eu.service")
        unknown += (f"{EAST}.node.west", "shop.service.north", "shop.service.west.dc1")
        nothing = dict.fromkeys(answers, "NXDOMAIN")

        def found(server):
            return {name: server.found(f"{name}.consul") for name in answers}

        assert found(bed) == nothing
        west = await Link(consul.api).report()
        await west.put(WEST, name="Shop", tags=["leader"], item=ON_DB1)
        await west.put("10.1.0.2", name="mail.eu", item={"trouble": "it failed"})
        restored = DnsBed()
        restored.restore(bed)
        for each in (bed, restored):
            assert found(each) == answers
            assert {each.found(f"{name}.consul") for name in unknown} == {"NXDOMAIN"}
            assert each.found("shop.service.consul") == [EAST]
        await west.end()
        assert found(bed) == nothing


async def test_hosts_of_remote_instances_are_resolved_in_their_own_datacenter():
    async with serving() as (consul, bed):
        await consul.ok("catalog/register", {"Node": "db1.eu", "Address": EAST})
        await consul.register(Address="db1.eu.node.consul")
        west = await Link(consul.api).report(failover=["*"])
        await west.put("db1.eu.node.consul")
        await west.put("mail.example.com", name="mail")
        await until(lambda: bed.found("web.service.consul") == [EAST])
        await until(lambda: bed.found("shop.service.consul") == "NODATA")
        await west.put(WEST, name="db", item=ON_DB1)

        restored = DnsBed()
        async with restored.running():
            restored.restore(bed)
            for each in (bed, restored):
                each.resolver.names["mail.example.com"] = ("10.1.0.5",)
                for name, address in (
                    ("shop.service", "10.1.0.9"),
                    ("shop.service.west", "10.1.0.9"),
                    ("mail.service", "10.1.0.5"),
                ):
                    await answered(each, f"{name}.consul", address)
        await west.end()
        assert len(bed.hosts) == 1


async def test_a_remote_host_that_names_a_datacenter_is_resolved_there():
    async with serving() as (consul, bed):
        await consul.ok("catalog/register", {"Node": "db1.eu", "Address": EAST})
        west = await Link(consul.api).report()
        await west.put(WEST, name="db", item=ON_DB1)
        addresses = {"east": EAST, "east.dc": EAST, "west.dc": "10.1.0.9"}
        for scope in addresses:
            await west.put(f"db1.eu.node.{scope}.consul", name=scope)

        east = DnsBed(datacenter="east")
        async with east.running():
            east.restore(bed)
            for scope, address in addresses.items():
                await answered(east, f"{scope}.service.west.consul", address)


async def answered(bed, name, address):
    await until(lambda: bed.found(name) == [address])
