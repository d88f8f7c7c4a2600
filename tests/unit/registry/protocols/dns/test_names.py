"""Which names exist, and which instances they find."""

import dns.flags
import dns.rdatatype
import pytest

from registry.model import BreakerState, Status
from registry.protocols.catalog_scan import FIRST_ITEMS
from tests.support.dns_bed import DnsBed, id_of
from tests.support.until import until

WEB = "web.service.consul"
ONE, TWO = "10.0.0.1", "10.0.0.2"
BOTH = [ONE, TWO]


@pytest.fixture(scope="module")
def filled() -> DnsBed:
    bed = DnsBed()
    bed.add(ONE, tags=("Blue", "v1.2"))
    bed.add(TWO)
    bed.add("10.0.0.3", tags=("down",), initial_status=Status.STARTING)
    bed.add("10.0.1.1", name="Orders.EU.shop", tags=("blue",))
    bed.add("10.0.2.1", name="idle", initial_status=Status.STARTING)
    bed.add("10.0.3.1", name="_odd:name")
    return bed


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        (WEB, BOTH),
        ("WeB.SeRvIcE.CoNsUl", BOTH),
        ("web.service.dc1.consul", BOTH),
        ("_web._tcp.service.consul", BOTH),
        ("_web._tcp.service.dc1.consul", BOTH),
        ("_web._tcp.consul", BOTH),
        ("blue.web.service.consul", [ONE]),
        ("v1.2.web.service.consul", [ONE]),
        ("_web._blue.service.consul", [ONE]),
        ("orders.eu.shop.service.consul", ["10.0.1.1"]),
        ("blue.orders.eu.shop.service.consul", ["10.0.1.1"]),
        ("_orders.eu.shop._tcp.service.consul", ["10.0.1.1"]),
        ("_odd:name.service.consul", ["10.0.3.1"]),
        ("0a000009.addr.consul", ["10.0.0.9"]),
        ("0A000009.addr.dc1.consul", ["10.0.0.9"]),
        ("ns.consul", ["192.0.2.53"]),
        ("idle.service.consul", "NODATA"),
        ("down.web.service.consul", "NODATA"),
        # Names that only have others below them.
        ("consul", "NODATA"),
        ("service.consul", "NODATA"),
        ("dc1.consul", "NODATA"),
        ("service.dc1.consul", "NODATA"),
        ("addr.consul", "NODATA"),
        ("_tcp.service.consul", "NODATA"),
        ("shop.service.consul", "NODATA"),
        ("eu.shop.service.consul", "NODATA"),
        ("eu.shop._tcp.service.consul", "NODATA"),
        ("2.web.service.consul", "NODATA"),
        ("other.service.consul", "NXDOMAIN"),
        ("hop.service.consul", "NXDOMAIN"),
        ("green.web.service.consul", "NXDOMAIN"),
        ("_web._green.service.consul", "NXDOMAIN"),
        ("_other._tcp.service.consul", "NXDOMAIN"),
        ("web.service.dc2.consul", "NXDOMAIN"),
        ("a." * 100 + WEB, "NXDOMAIN"),
        ("web.consul", "NXDOMAIN"),
        ("0a0000.addr.consul", "NXDOMAIN"),
        (r"\255\000.service.consul", "NXDOMAIN"),
        ("example.com", "REFUSED"),
        ("web.service.notconsul", "REFUSED"),
        ("web.service.consul.example.com", "REFUSED"),
        (".", "REFUSED"),
    ],
)
def test_what_a_name_finds(filled: DnsBed, name: str, expected: object) -> None:
    assert filled.found(name) == expected


@pytest.mark.parametrize(
    ("name", "kind"), [(WEB, "AAAA"), (WEB, "TXT"), ("other.service.consul", "A")]
)
def test_an_empty_answer_has_the_soa(filled: DnsBed, name: str, kind: str) -> None:
    answer = filled.ask(name, kind)

    (soa,) = answer.authority
    assert not answer.answer
    assert answer.flags & dns.flags.AA
    assert (str(soa.name), soa.rdtype) == ("consul.", dns.rdatatype.SOA)


def test_zone_and_ttl_are_as_configured() -> None:
    bed = DnsBed(zone="sd.example.com", ttl_s=7)
    bed.add(ONE)

    answer = bed.ask("web.service.sd.example.com", "SRV")

    assert [records.ttl for records in answer.answer + answer.additional] == [7, 7]
    assert bed.found("sd.example.com", "NS") == ["ns.sd.example.com."]
    assert bed.found("sd.example.com", "SOA")[0].endswith(" 7")
    assert bed.found(WEB) == bed.found("example.com") == "REFUSED"


def test_answers_follow_status_drains_and_breakers() -> None:
    bed = DnsBed()
    one, two = bed.add(ONE), bed.add(TWO)
    assert bed.found(WEB) == BOTH

    bed.driver.set_status(id_of(one), Status.UNHEALTHY)
    assert bed.found(WEB) == [TWO]
    bed.driver.set_status(id_of(one), Status.HEALTHY)
    bed.driver.drain(two)
    assert bed.found(WEB) == [ONE]
    bed.driver.undrain(two)
    bed.driver.set_breaker(one, BreakerState.OPEN)
    assert bed.found(WEB) == [TWO]
    bed.driver.deregister(id_of(one))
    bed.driver.deregister(id_of(two))
    assert bed.found(WEB) == "NXDOMAIN"


def test_breakers_do_not_empty_the_list_of_a_tag() -> None:
    bed = DnsBed()
    tagged = bed.add(ONE, tags=("blue",))
    bed.add(TWO)

    bed.driver.set_breaker(tagged, BreakerState.OPEN)

    assert (bed.found(WEB), bed.found(f"blue.{WEB}")) == ([TWO], [ONE])


def test_services_that_differ_in_letter_case_are_one() -> None:
    bed = DnsBed()
    one, two = bed.add(ONE, name="a.web"), bed.add(TWO, name="A.Web")
    assert bed.found(f"a.{WEB}") == BOTH

    bed.driver.deregister(id_of(one))
    assert (bed.found(f"a.{WEB}"), bed.found(WEB)) == ([TWO], "NODATA")
    bed.driver.deregister(id_of(two))
    assert bed.found(f"a.{WEB}") == bed.found(WEB) == "NXDOMAIN"


def test_a_name_with_a_dot_wins_over_a_tag() -> None:
    bed = DnsBed()
    bed.add(ONE, tags=("blue",))
    assert bed.found(f"blue.{WEB}") == [ONE]

    bed.add(TWO, name="blue.web")

    assert bed.found(f"blue.{WEB}") == [TWO]
    assert bed.found("_web._blue.service.consul") == [ONE]


def test_i10_a_replica_that_has_not_caught_up_answers_servfail() -> None:
    bed = DnsBed()
    bed.add(ONE)
    bed.is_caught_up = False

    assert bed.found(WEB) == bed.found("other.service.consul") == "SERVFAIL"
    assert bed.found("example.com") == "REFUSED"


async def test_i10_no_service_is_missing_while_a_snapshot_is_gone_through() -> None:
    bed, other = DnsBed(), DnsBed()
    bed.add(ONE)
    other.add(TWO)  # At the same index.
    for number in range(FIRST_ITEMS + 1):
        other.add(ONE, name=f"Shop-{number}")
    assert bed.found(WEB) == [ONE]

    async with bed.running():
        bed.restore(other)
        assert bed.found("shop-0.service.consul") == "SERVFAIL"
        await until(lambda: bed.found("shop-0.service.consul") == [ONE])

    assert bed.found(WEB) == [TWO]
