"""Consul's ways to name a datacenter, judged by a list of all of them."""

from itertools import permutations, product

import pytest

from tests.support.dns_bed import DnsBed
from tests.support.until import until

ONE = "10.0.0.1"
NAMES = ("blue.web.service", "_web._tcp", f"{ONE}.node", "0a000001.addr")


def scopes_of(datacenter: str) -> set[str]:
    return {datacenter, f"default.{datacenter}"} | {
        ".".join(pairs)
        for kind, count in product(("dc", "peer"), (1, 2, 3))
        for pairs in permutations(
            ("default.ns", "default.ap", f"{datacenter}.{kind}"), count
        )
    }


@pytest.mark.slow
@pytest.mark.parametrize("datacenter", ["dc1", "dc", "default", "ap"])
def test_only_the_scopes_and_the_names_above_them_exist(datacenter: str) -> None:
    bed, scopes = DnsBed(datacenter=datacenter), scopes_of(datacenter)
    bed.add(ONE, tags=("blue",))
    above = {scope.split(".", cut)[-1] for scope in scopes for cut in range(6)}
    words = ("ns", "ap", "dc", "peer", "default", "dc1", "other")

    for name, scope in product(NAMES, scopes):
        assert bed.found(f"{name}.{scope}.consul") == [ONE]
    for name in above - {"ns"}:
        assert bed.found(f"{name}.consul") == "NODATA", name
    for name in above - scopes:
        assert bed.found(f"web.service.{name}.consul") == "NXDOMAIN", name
    for name in {f"{word}.{name}" for word in words for name in above} - above:
        assert bed.found(f"{name}.consul") == "NXDOMAIN", name


def test_the_caller_is_noted_with_every_scope_of_this_datacenter() -> None:
    bed = DnsBed()
    bed.add(ONE)

    for scope in scopes_of("dc1") | scopes_of("west"):
        bed.found(f"web.service.{scope}.consul")
        noted = [lookup[0] for lookup, _ in bed.lookups.take()]
        assert noted == ([] if "west" in scope else ["web"]), scope


async def test_the_host_of_an_instance_may_have_a_scope() -> None:
    bed = DnsBed()
    async with bed.running():
        bed.add("web.service.default.ns.dc1.dc.consul", name="alias")
        await until(lambda: bed.found("alias.service.consul") == "NODATA")
        bed.add(ONE)
        await until(lambda: bed.found("alias.service.consul") == [ONE])
