"""Our parser reads the same as dnspython: valid, changed and truncated packets."""

import struct
from random import Random

import dns.message
import pytest

from tests.programs.fuzz.dns_packets import SAMPLES, compare
from tests.support.dns_bed import DnsBed
from tests.support.examples import examples

LABELS = (
    b"web",
    b"SeRvIcE",
    b"_tcp",
    b"a.b",
    b"\0",
    b"\xff\xc0",
    "Ü".encode(),
    b"x" * 63,
)
OPTIONS = (b"", b"\0\x0a\0\x08" + b"c" * 8, b"\0\x0c\0\x40" + bytes(64), b"junk")


def name_of(*labels: bytes) -> bytes:
    return b"".join(bytes([len(label)]) + label for label in labels) + b"\0"


def random_packet(random: Random) -> bytes:
    def one_of(*usual: int) -> int:
        return random.choice((*usual, random.getrandbits(16)))

    has_edns = random.random() < 0.6
    flags = one_of(0, 0x0100, 0x0130, 0x2000, 0x2800)
    packet = struct.pack("!6H", one_of(), flags, 1, 0, 0, has_edns)
    packet += name_of(*random.choices(LABELS, k=random.randrange(9)))
    packet += struct.pack("!HH", one_of(1, 6, 33, 41, 251, 252), one_of(1, 1, 254, 255))
    if has_edns:
        options = random.choice(OPTIONS)
        fields = one_of(0, 1_232), one_of(0, 0, 1), one_of(0, 0x8000), len(options)
        packet += b"\0\0\x29" + struct.pack("!4H", *fields) + options
    return packet


def changed(random: Random, packet: bytes) -> bytes:
    at = random.randrange(len(packet))
    new = random.choice((b"", b"\0", b"\1", b"\x40", b"\xc0\x0c", random.randbytes(1)))
    return packet[:at] + new + packet[at + random.choice((0, 1, len(new))) :]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(examples(8)))
def test_random_packets_are_read_as_by_dnspython(seed: int) -> None:
    random = Random(seed)
    whole = [random_packet(random) for _ in range(400)]
    broken = [changed(random, packet) for packet in [*whole, *SAMPLES * 40]]

    for packets in (whole, broken):
        assert 0.1 < sum(map(compare, packets)) / len(packets) < 0.9


def test_no_truncated_packet_is_a_question() -> None:
    parts = [whole[:cut] for whole in SAMPLES for cut in range(len(whole))]

    assert not any(map(compare, parts))


@pytest.mark.parametrize(("last", "is_valid"), [(61, True), (62, False)])
def test_a_name_has_at_most_255_bytes(last: int, is_valid: bool) -> None:
    name = name_of(*[b"x" * 63] * 3, b"y" * last)

    assert compare(SAMPLES[0][:12] + name + b"\0\1\0\1") == is_valid


def test_a_new_name_is_answered_without_dnspython(monkeypatch) -> None:
    responder = DnsBed().server.responder
    query = dns.message.make_query("never.seen.service.consul", "A", payload=1_111)
    packet = query.to_wire()

    with monkeypatch.context() as patch:
        patch.delattr(dns.message, "from_wire")
        patch.delattr(dns.message, "Message")
        answer = responder.over_udp(packet, b"")

    assert query.is_response(dns.message.from_wire(answer))
