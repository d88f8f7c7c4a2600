"""Instances that are registered by a host name."""

import asyncio

import pytest
from structlog.testing import capture_logs

from registry.health.probes.causes import NAME_NOT_FOUND, NAME_SERVER_SILENT
from registry.protocols.host_addresses import MAX_AT_ONCE
from tests.support.dns_bed import DnsBed, id_of
from tests.support.until import until

WEB = "web.service.consul"


async def test_a_name_is_servfail_until_it_is_resolved_and_is_followed_then() -> None:
    bed = DnsBed()
    async with bed.running():
        bed.add("web-1")
        assert {bed.found(WEB, kind) for kind in ("A", "AAAA", "SRV")} == {"SERVFAIL"}

        bed.resolver.names["web-1"] = ("10.0.0.1",)
        await until(lambda: bed.found(WEB) == ["10.0.0.1"])
        assert bed.found(WEB, "AAAA") == "NODATA"

        bed.resolver.names["web-1"] = ("10.0.0.2",)
        await until(lambda: bed.found(WEB) == ["10.0.0.2"])


async def test_only_a_name_that_does_not_exist_makes_an_empty_list() -> None:
    bed = DnsBed()
    bed.resolver.names["web-1"] = NAME_NOT_FOUND
    with capture_logs() as lines:
        async with bed.running():
            bed.add("web-1")
            await until(lambda: bed.found(WEB) == "NODATA")

            bed.resolver.names["web-1"] = NAME_SERVER_SILENT
            await until(lambda: bed.found(WEB) == "SERVFAIL")

    assert [line["host"] for line in lines] == ["web-1"]
    assert bed.hosts.counters()["registry_host_names_unresolved"] == 1


@pytest.mark.parametrize(
    ("address", "kind", "other_kind"),
    [("10.0.0.2", "A", "AAAA"), ("fd00::2", "AAAA", "A")],
)
async def test_an_unresolved_name_fails_no_question_about_the_other_instances(
    address: str, kind: str, other_kind: str
) -> None:
    bed = DnsBed()
    bed.add("web-1")
    bed.add(address)
    assert (bed.found(WEB, kind), bed.found(WEB, other_kind)) == ([address], "NODATA")

    bed.resolver.names["web-1"] = NAME_SERVER_SILENT
    async with bed.running():
        await until(lambda: bed.hosts.failing == 1)

    assert (bed.found(WEB, kind), bed.found(WEB, other_kind)) == ([address], "NODATA")


async def test_the_addresses_of_a_host_share_its_weight() -> None:
    bed = DnsBed()
    bed.resolver.names["web-1"] = ("fd00::1", "10.0.0.1", "10.0.0.2")
    async with bed.running():
        bed.add("web-1")
        bed.add("10.0.0.3")
        await until(lambda: bed.found(WEB, "AAAA") == ["fd00::1"])

    assert bed.found(WEB, "SRV") == [
        "1 129 80 0a000001.addr.consul.",
        "1 129 80 0a000002.addr.consul.",
        "1 258 80 0a000003.addr.consul.",
    ]


async def test_a_new_registration_does_not_take_a_remembered_address() -> None:
    bed = DnsBed()
    bed.resolver.names["web-1"] = ("10.0.0.1",)
    async with bed.running():
        for port in (1, 2):
            bed.add("web-1", port)
            await until(lambda: len(bed.resolver.expired) == port)  # noqa: B023


async def test_names_are_forgotten_with_their_last_instance() -> None:
    bed, other = DnsBed(), DnsBed()
    bed.resolver.names = {"kept": ("10.0.0.1",), "new": ("10.0.0.2",)}
    for host in ("kept", "new"):
        other.add(host)
    async with bed.running():
        first, second = bed.add("gone", 1), bed.add("gone", 2)
        bed.add("kept")
        bed.add("replaced")
        bed.driver.deregister(id_of(first))
        assert len(bed.hosts) == 3
        bed.driver.deregister(id_of(second))
        assert len(bed.hosts) == 2
        await until(lambda: bed.found(WEB) == ["10.0.0.1"])

        bed.restore(other)

        assert bed.found(WEB) == ["10.0.0.1"]
        await until(lambda: bed.found(WEB) == ["10.0.0.1", "10.0.0.2"])
        assert len(bed.hosts) == 2


async def test_look_ups_at_once_are_bounded() -> None:
    bed = DnsBed()
    for number in range(4 * MAX_AT_ONCE):
        bed.add(f"web-{number}")

    async with bed.running():
        await until(lambda: bed.resolver.under_way >= 2 * MAX_AT_ONCE)
        await asyncio.sleep(0.03)

        assert bed.resolver.under_way == 2 * MAX_AT_ONCE
