"""Instances whose host is a name in our own zone."""

import pytest

from registry.health.probes.causes import NAME_SERVER_SILENT
from registry.health.probes.resolver import MAX_ADDRESSES
from tests.support.dns_bed import DnsBed, id_of
from tests.support.until import until

WEB, DB = "web.service.consul", "db.service.consul"
ONE, TWO = "10.0.0.1", "10.0.0.2"


@pytest.mark.parametrize(
    "host",
    [DB, "Blue.DB.service.dc1.Consul.", "_db._tcp.consul", f"{ONE}.node.consul"],
)
async def test_a_host_follows_the_catalog_without_a_name_server(host: str) -> None:
    bed = DnsBed()
    async with bed.running():
        bed.add(host, 8080)
        await until(lambda: bed.found(WEB) == "NODATA")
        assert "catalog" in bed.hosts.failure_of(host.lower())  # As it is stored.

        target = bed.add(ONE, name="Db", tags=("blue",))
        await until(lambda: bed.found(WEB, "SRV") == ["1 1 8080 0a000001.addr.consul."])
        assert [each[0].address for each in bed.ask(WEB, "SRV").additional] == [ONE]
        assert bed.hosts.failing == 0

        bed.driver.deregister(id_of(target))
        await until(lambda: bed.found(WEB) == "NODATA")

    assert bed.resolver.under_way == 0


async def test_a_chain_may_end_outside_the_zone() -> None:
    bed = DnsBed()
    bed.add(DB)
    bed.add("disk.service.consul", name="db")
    bed.add("disk.test", name="disk")
    bed.resolver.names["disk.test"] = NAME_SERVER_SILENT
    async with bed.running():
        await until(lambda: bed.hosts.failure_of(DB) == NAME_SERVER_SILENT)
        assert bed.found(WEB) == "SERVFAIL"

        bed.resolver.names["disk.test"] = (ONE,)
        await until(lambda: bed.found(WEB) == [ONE])


async def test_a_loop_does_not_keep_a_drained_address() -> None:
    bed = DnsBed()
    bed.add(DB)
    bed.add(WEB, name="db")
    target = bed.add("0a000001.addr.consul", name="db")
    async with bed.running():
        await until(lambda: bed.found(WEB) == [ONE])

        bed.driver.drain(target)

        await until(lambda: bed.found(WEB) == bed.found(DB) == "NODATA")


async def test_chains_and_addresses_are_bounded() -> None:
    bed = DnsBed()
    bed.add_many(2 * MAX_ADDRESSES, name="s0")
    for number in range(65):
        bed.add(f"s{number}.service.consul", name=f"s{number + 1}")
    async with bed.running():
        await until(lambda: bed.found("s65.service.consul") == "NODATA")

    assert bed.found("s64.service.consul") == ["10.0.0.0"]
    assert len(bed.found("s1.service.consul")) == MAX_ADDRESSES


async def test_a_host_follows_a_snapshot() -> None:
    bed, other = DnsBed(), DnsBed()
    for each, address in ((bed, ONE), (other, TWO)):
        each.add(DB)
        each.add(address, name="db")
    async with bed.running():
        await until(lambda: bed.found(WEB) == [ONE])

        bed.restore(other)

        await until(lambda: bed.found(WEB) == [TWO])


@pytest.mark.parametrize("host", ["db.corp.test", "db.service.dc2.corp.test", DB])
async def test_names_that_we_do_not_serve_go_to_the_name_server(host: str) -> None:
    bed = DnsBed(zone="corp.test")
    bed.resolver.names[host] = (ONE,)
    bed.add(host)
    async with bed.running():
        await until(lambda: bed.found("web.service.corp.test") == [ONE])
