"""What stands in an answer: records, their order, flags, and what does not fit."""

import dns.edns
import dns.flags
import dns.message
import dns.opcode
import dns.rcode
import dns.rrset
import dns.update
import pytest

from registry.protocols.dns.listings import MAX_INSTANCES
from tests.support.dns_bed import DnsBed, texts

WEB = "web.service.consul"
QUERY = dns.message.make_query(WEB, "A").to_wire()
WITH_EDNS = dns.message.make_query(WEB, "A", use_edns=0).to_wire()


def test_each_address_stands_once_under_its_type() -> None:
    bed = DnsBed()
    for host, port in (("10.0.0.1", 80), ("10.0.0.1", 81), ("[FD00::A]", 80)):
        bed.add(host, port)

    assert bed.found(WEB, "A") == ["10.0.0.1"]
    assert bed.found(WEB, "AAAA") == ["fd00::a"]
    assert bed.found(WEB, "ANY") == ["10.0.0.1", "fd00::a"]
    assert len(bed.found(WEB, "SRV")) == 3


def test_srv_targets_stand_in_the_additional_section_and_resolve() -> None:
    bed = DnsBed()
    bed.add("10.0.0.1")
    bed.add("fd00::a")

    answer = bed.ask("_web._tcp.service.consul", "SRV")

    given = {str(records.name): str(records[0]) for records in answer.additional}
    assert given.keys() == {str(records[0].target) for records in answer.answer}
    assert sorted(given.values()) == ["10.0.0.1", "fd00::a"]
    for target, address in given.items():
        assert bed.found(target, "AAAA" if ":" in address else "A") == [address]


@pytest.mark.parametrize(
    ("weights", "expected"),
    [
        ((1, 1), {1: 1, 2: 1}),
        ((100, 100), {1: 1, 2: 1}),
        # HAProxy divides by 256 and rounds up.
        ((1, 3), {1: 171, 2: 513}),
        ((10, 90), {1: 228, 2: 2_052}),
        ((20, 30, 50), {1: 410, 2: 615, 3: 1_025}),
        ((1, 255), {1: 255, 2: 65_025}),
        ((1, 256), {1: 256, 2: 65_535}),
        ((1, 65_535), {1: 1, 2: 65_535}),
        ((0, 5), {2: 1}),
        ((0, 0), {1: 1, 2: 1}),
    ],
)
def test_weights_are_as_small_as_haproxy_allows_and_0_is_the_reserve(
    weights: tuple[int, ...], expected: dict[int, int]
) -> None:
    bed = DnsBed()
    for number, weight in enumerate(weights, start=1):
        bed.add(f"10.0.0.{number}", number, weight=weight)

    records = [each[0] for each in bed.ask(WEB, "SRV").answer]

    assert {record.port: record.weight for record in records} == expected
    assert bed.found(WEB) == [f"10.0.0.{number}" for number in expected]


def test_an_instance_without_a_port_has_an_address_only() -> None:
    bed = DnsBed()
    bed.add("10.0.0.1", 0)

    assert (bed.found(WEB), bed.found(WEB, "SRV")) == (["10.0.0.1"], "NODATA")


@pytest.mark.parametrize("kind", ["A", "SRV"])
@pytest.mark.parametrize("count", [3, 40])
def test_each_instance_comes_first_in_turn(kind: str, count: int) -> None:
    bed = DnsBed()
    bed.add_many(count)

    answers = [texts(bed.ask(WEB, kind)) for _ in range(count)]

    assert len({records[0] for records in answers}) == count
    assert all(len(set(records)) == len(answers[0]) for records in answers)


def test_the_letter_case_of_each_question_is_echoed() -> None:
    bed = DnsBed()
    bed.add("10.0.0.1")

    for name in ("wEb.SERVICE.consuL.", "WeB.service.Consul."):
        answer = bed.ask(name)
        assert str(answer.question[0].name) == str(answer.answer[0].name) == name


@pytest.mark.parametrize(
    ("options", "count", "is_truncated"),
    [
        ({}, 29, True),
        ({"payload": 100}, 29, True),
        ({"payload": 1_232}, 74, True),
        ({"payload": 65_535}, 509, True),
        ({"tcp": True}, 600, False),
    ],
)
def test_an_answer_has_what_fits(
    options: dict[str, bool], count: int, is_truncated: bool
) -> None:
    bed = DnsBed()
    bed.add_many(600)

    answer = bed.ask(WEB, **options)

    assert len(answer.answer) == count
    assert bool(answer.flags & dns.flags.TC) == is_truncated


def test_a_truncated_srv_answer_always_has_the_same_instances() -> None:
    bed = DnsBed()
    bed.add_many(400)

    answers = [bed.ask(WEB, "SRV", payload=8_192).answer for _ in range(3)]

    assert len({frozenset(map(str, answer)) for answer in answers}) == 1


def test_addresses_of_targets_that_do_not_fit_are_no_truncation() -> None:
    bed = DnsBed()
    bed.add_many(10)

    answer = bed.ask(WEB, "SRV")

    assert (len(answer.answer), len(answer.additional)) == (10, 2)
    assert not answer.flags & dns.flags.TC


@pytest.mark.slow
def test_a_service_beyond_any_message_fills_one() -> None:
    bed = DnsBed()
    bed.add_many(MAX_INSTANCES + 1)

    assert len(set(bed.found(WEB))) == 4_093
    assert bed.server.counters()["registry_dns_truncated_total"] == 1


def test_the_longest_name_in_the_longest_zone_gets_an_answer_that_fits() -> None:
    zone = f"{'y' * 63}.{'z' * 63}"

    answer = DnsBed(zone=zone).ask(f"{'a' * 63}.{'b' * 61}.{zone}")

    assert answer.rcode() == dns.rcode.NXDOMAIN


def test_edns_is_answered_with_edns_and_its_options_are_ignored() -> None:
    bed = DnsBed()
    bed.add("10.0.0.1")
    cookie = dns.edns.GenericOption(dns.edns.OptionType.COOKIE, b"12345678")

    answer = bed.ask(WEB, want_dnssec=True, options=[cookie])

    assert (answer.edns, answer.ednsflags, answer.options) == (0, dns.flags.DO, ())
    assert dns.flags.to_text(answer.flags) == "QR AA RD"
    assert bed.ask(WEB).edns == -1


def test_what_is_not_served_is_refused_and_counted() -> None:
    bed = DnsBed()
    notify = dns.message.make_query("consul", "SOA")
    notify.set_opcode(dns.opcode.NOTIFY)

    assert bed.ask(WEB, use_edns=1).rcode() == dns.rcode.BADVERS
    assert bed.send(notify).rcode() == dns.rcode.NOTIMP
    assert bed.ask(WEB, rdclass="CH").rcode() == dns.rcode.REFUSED
    assert bed.found("consul", "AXFR") == "REFUSED"
    counts = bed.server.responder.answers_by_rcode()
    assert {rcode: n for rcode, n in counts.items() if n} == {
        "BADVERS": 1,
        "NOTIMP": 1,
        "REFUSED": 2,
    }


def test_requests_that_are_no_plain_questions_get_an_error_code() -> None:
    bed = DnsBed()
    update = dns.update.UpdateMessage("consul")
    update.add("web.service", 0, "A", "10.0.0.1")
    cookie = dns.message.Message()
    cookie.use_edns(options=[dns.edns.GenericOption(10, b"12345678")])
    status = dns.message.Message()
    status.set_opcode(dns.opcode.STATUS)
    changes = dns.message.make_query("consul", "IXFR", use_edns=0)
    changes.authority = [
        dns.rrset.from_text("consul.", 0, "IN", "SOA", ". . 1 0 0 0 0")
    ]

    for query, rcode in (
        (update, dns.rcode.NOTIMP),
        (status, dns.rcode.NOTIMP),
        (cookie, dns.rcode.FORMERR),
        (changes, dns.rcode.REFUSED),
    ):
        answer = bed.send(query)
        assert answer.rcode() == rcode
        assert (answer.question, answer.edns) == (query.question, query.edns)


def test_malformed_questions_get_formerr() -> None:
    responder = DnsBed().server.responder
    packets = [
        *(whole[:cut] for whole in (QUERY, WITH_EDNS) for cut in range(12, len(whole))),
        QUERY + b"\0",
        WITH_EDNS + b"\0",
        QUERY[:5] + b"\2" + QUERY[6:] + QUERY[12:],
        QUERY[:12] + b"\xc0\x0c\0\1\0\1",
        QUERY[:12] + b"\1a" * 200 + b"\0\0\1\0\1",
    ]

    for packet in packets:
        answer = dns.message.from_wire(responder.over_udp(packet, b""))
        assert answer.rcode() == dns.rcode.FORMERR
    assert responder.malformed == len(packets)
    assert responder.answers_by_rcode()["FORMERR"] == len(packets)


def test_answers_and_other_protocols_get_nothing() -> None:
    responder = DnsBed().server.responder
    packets = [b"", QUERY[:11], QUERY[:2] + b"\x81" + QUERY[3:], b"Monday, 12:00:00"]

    assert {responder.over_udp(packet, b"") for packet in packets} == {None}
    assert responder.malformed == len(packets)
