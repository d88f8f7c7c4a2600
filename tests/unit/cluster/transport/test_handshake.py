"""The handshake as it should go, and its refusals that travel."""

from collections.abc import Callable, Collection
from pathlib import Path

import pytest

from cluster.members import READER_ID
from cluster.transport.handshake import Established, Initiator, Party, Responder
from cluster.transport.keys import SharedKey
from cluster.transport.reasons import HandshakeFailed, Reason
from cluster.transport.sealing import Forged
from cluster.transport.settings import NoSecurity, Security, SharedKeys, Tls
from cluster.transport.wire import AnswerHead, Mode, Offer

ONE, TWO = SharedKey(b"1" * 32), SharedKey(b"2" * 32)
KEYED = SharedKeys((ONE,))
PLAIN = NoSecurity()
TLS = Tls(Path("c"), Path("k"), Path("a"))
SECURITIES = (PLAIN, KEYED, TLS)


class Side:
    """A replica's part: what it heard, and whether it refuses."""

    def __init__(
        self, node_id: str, security: Security = KEYED, refusal: str | None = None
    ) -> None:
        self.refusal = refusal
        self.heard: list[tuple[str, bytes]] = []
        self.party = Party(
            node_id, security, lambda: f"hello of {node_id}".encode(), self._judge
        )

    def _judge(self, peer: str, hello: bytes) -> str | None:
        self.heard.append((peer, hello))
        return self.refusal

    def dial(self, peer: str = "b", names: Collection[str] = ("b",)) -> Initiator:
        """Return an initiator towards ``peer``."""
        return Initiator(self.party, peer, names=names)

    def answer(self, names: Collection[str] = ("a",)) -> Responder:
        """Return a responder."""
        return Responder(self.party, names=names)


def shake(
    initiator: Initiator, responder: Responder
) -> tuple[Established, Established]:
    """Carry the messages until both sides are there; return what each has."""
    answer = responder.receive(initiator.start())
    hello = initiator.receive(answer.send)
    verdict = responder.receive(hello.send)
    made = initiator.receive(verdict.send)
    assert made.established is not None
    assert verdict.established is not None
    return made.established, verdict.established


def refused(step: Callable[[bytes], object], message: bytes) -> HandshakeFailed:
    """Return how the message was refused."""
    with pytest.raises(HandshakeFailed) as caught:
        step(message)
    return caught.value


def offer(**changes: object) -> bytes:
    """Return a well-formed offer of a to b, with changes."""
    fields: dict[str, object] = {
        "mode": Mode.SHARED_KEY,
        "initiator": "a",
        "responder": "b",
        "key_id": ONE.key_id,
        "nonce": b"n" * 32,
        "point": b"\x09" + bytes(31),
    }
    return Offer(**(fields | changes)).encode()  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "message",
    [
        b"",
        b"GET / HTTP/1.1\r\n\r\n",
        b"SRLK",
        b"\x80\x05\x95pickled",
        offer()[:-1],
        offer() + b"more",
        offer().replace(b"\x01a\x01b", b"\xc8a\x01b"),
        offer().replace(b"\x01a\x01b", b"\x01\xff\x01b"),
        b"SRLK\x01\x02" + bytes(64),
    ],
)
def test_garbage_gets_no_answer(message: bytes) -> None:
    b = Side("b")
    failed = refused(b.answer().receive, message)

    assert failed.reason is Reason.GARBAGE
    assert failed.farewell == b""
    assert b.heard == []


@pytest.mark.parametrize("size", range(0, 83, 7))
def test_no_prefix_of_an_offer_is_an_offer(size: int) -> None:
    assert refused(Side("b").answer().receive, offer()[:size]).reason is Reason.GARBAGE


def test_another_version_is_named() -> None:
    later = b"SRLK\x02" + offer()[5:]
    failed = refused(Side("b").answer().receive, later)

    assert failed.reason is Reason.OTHER_VERSION
    assert "version 2" in failed.detail
    assert refused(_started().receive, failed.farewell).reason is Reason.ALERT


def test_a_degenerate_point_is_refused() -> None:
    failed = refused(Side("b").answer().receive, offer(point=bytes(32)))

    assert failed.reason is Reason.FORGED


def test_without_the_key_a_responder_cannot_answer() -> None:
    a = Side("a")
    dialling = a.dial()
    dialling.start()
    head = AnswerHead(b"n" * 32, b"\x09" + bytes(31)).encode()

    assert refused(dialling.receive, head + bytes(40)).reason is Reason.FORGED
    assert a.heard == []


def test_without_the_key_an_initiator_cannot_say_hello() -> None:
    b = Side("b")
    answering = b.answer()
    answering.receive(offer())

    assert refused(answering.receive, bytes(40)).reason is Reason.FORGED
    assert b.heard == []


def test_a_recorded_session_cannot_be_replayed() -> None:
    dialling, first = Side("a").dial(), Side("b").answer()
    recorded_offer = dialling.start()
    recorded_hello = dialling.receive(first.receive(recorded_offer).send).send
    b = Side("b")
    second = b.answer()
    second.receive(recorded_offer)

    assert refused(second.receive, recorded_hello).reason is Reason.FORGED
    assert b.heard == []


def test_an_offer_sent_back_is_no_answer() -> None:
    dialling = Side("a").dial()

    assert refused(dialling.receive, dialling.start()).reason is Reason.GARBAGE


def test_an_offer_sent_back_to_our_own_port_is_refused() -> None:
    a = Side("a")
    failed = refused(a.answer().receive, a.dial().start())

    assert failed.reason is Reason.OWN_ID


def test_a_hello_sent_back_is_no_verdict() -> None:
    dialling = Side("a").dial()
    answer = Side("b").answer().receive(dialling.start())
    hello = dialling.receive(answer.send)

    assert refused(dialling.receive, hello.send).reason is Reason.FORGED


@pytest.mark.parametrize("position", range(6, 83))
def test_a_manipulated_offer_ends_the_handshake(position: int) -> None:
    dialling = Side("a").dial()
    sent = bytearray(dialling.start())
    sent[position] ^= 1
    answering = Side("b").answer()
    try:
        answer = answering.receive(bytes(sent))
    except HandshakeFailed:
        return

    assert refused(dialling.receive, answer.send).reason is Reason.FORGED


def test_frames_of_one_link_do_not_open_in_another() -> None:
    first, _ = _link()
    _, second = _link()

    with pytest.raises(Forged):
        second.opener.open(first.sealer.seal(b"frame"))


def test_a_frame_sent_back_to_its_sender_does_not_open() -> None:
    mine, _ = _link()

    with pytest.raises(Forged):
        mine.opener.open(mine.sealer.seal(b"frame"))


def _link() -> tuple[Established, Established]:
    return shake(Side("a", KEYED).dial(), Side("b", KEYED).answer())


def _started() -> Initiator:
    initiator = Side("a").dial()
    initiator.start()
    return initiator


@pytest.mark.parametrize("security", SECURITIES)
def test_both_sides_learn_the_other_id_and_hello(security: Security) -> None:
    a, b = Side("a", security), Side("b", security)
    mine, theirs = shake(a.dial(), b.answer())

    assert (mine.peer, theirs.peer) == ("b", "a")
    assert a.heard == [("b", b"hello of b")]
    assert b.heard == [("a", b"hello of a")]
    assert theirs.opener.open(mine.sealer.seal(b"frame")) == b"frame"


@pytest.mark.parametrize("security", SECURITIES)
def test_the_initiator_learns_why_it_was_refused(security: Security) -> None:
    a, b = Side("a", security), Side("b", security, refusal="other cluster")
    dialling, answering = a.dial(), b.answer()
    hello = dialling.receive(answering.receive(dialling.start()).send)
    with pytest.raises(HandshakeFailed) as refusing:
        answering.receive(hello.send)
    with pytest.raises(HandshakeFailed) as refused:
        dialling.receive(refusing.value.farewell)

    assert refusing.value.reason is Reason.HELLO_REFUSED
    assert refusing.value.peer_refusal is None
    assert refused.value.peer_refusal == "other cluster"


def test_the_responder_learns_why_it_was_refused() -> None:
    a, b = Side("a", refusal="epoch 3 here"), Side("b")
    dialling, answering = a.dial(), b.answer()
    answer = answering.receive(dialling.start())
    with pytest.raises(HandshakeFailed) as refusing:
        dialling.receive(answer.send)
    with pytest.raises(HandshakeFailed) as refused:
        answering.receive(refusing.value.farewell)

    assert refused.value.peer_refusal == "epoch 3 here"
    assert b.heard == []


def test_a_long_refusal_is_cut() -> None:
    a, b = Side("a"), Side("b", refusal="x" * 5_000)
    dialling, answering = a.dial(), b.answer()
    hello = dialling.receive(answering.receive(dialling.start()).send)
    with pytest.raises(HandshakeFailed) as refusing:
        answering.receive(hello.send)
    with pytest.raises(HandshakeFailed) as refused:
        dialling.receive(refusing.value.farewell)

    assert refused.value.peer_refusal == "x" * 200


def test_the_first_key_is_used_to_dial_and_every_key_is_accepted() -> None:
    moved, not_yet = SharedKeys((TWO, ONE)), SharedKeys((ONE, TWO))

    shake(Side("a", moved).dial(), Side("b", not_yet).answer())
    shake(Side("b", not_yet).dial("a"), Side("a", moved).answer())


@pytest.mark.parametrize(
    ("a", "b", "reason"),
    [
        (Side("a", PLAIN), Side("b", KEYED), Reason.OTHER_SECURITY),
        (Side("a", KEYED), Side("b", PLAIN), Reason.OTHER_SECURITY),
        (Side("a", SharedKeys((TWO,))), Side("b", KEYED), Reason.UNKNOWN_KEY),
        (Side("b"), Side("b"), Reason.OWN_ID),
        (Side("a"), Side("c"), Reason.OTHER_NODE),
        (Side("c", TLS), Side("b", TLS), Reason.WRONG_CERTIFICATE),
    ],
)
def test_both_sides_name_a_configuration_error(
    a: Side, b: Side, reason: Reason
) -> None:
    dialling, answering = a.dial(), b.answer()
    with pytest.raises(HandshakeFailed) as refusing:
        answering.receive(dialling.start())
    with pytest.raises(HandshakeFailed) as told:
        dialling.receive(refusing.value.farewell)

    assert refusing.value.reason is reason
    assert told.value.reason is Reason.ALERT
    assert str(reason) in told.value.detail
    assert told.value.peer_refusal is None


def test_a_dialled_node_needs_a_certificate_with_its_id() -> None:
    with pytest.raises(HandshakeFailed) as caught:
        Side("a", TLS).dial("b", names=("c", "d")).start()

    assert caught.value.reason is Reason.WRONG_CERTIFICATE
    assert "is for c, d, not for 'b'" in caught.value.detail


def test_each_handshake_asks_for_a_new_hello() -> None:
    told = iter((b"first", b"second"))
    party = Party("a", KEYED, lambda: next(told), lambda _peer, _hello: None)
    a, b = Side("a"), Side("b")
    a.party = party
    shake(a.dial(), b.answer())
    shake(a.dial(), b.answer())

    assert [hello for _, hello in b.heard] == [b"first", b"second"]


def test_a_read_key_admits_only_read_replicas() -> None:
    read_key, reader = SharedKeys((ONE.for_readers(),)), f"{READER_ID}/r1"

    _, accepted = shake(Side(reader, read_key).dial(), Side("b").answer())

    assert accepted.peer == reader
    as_member = Side("a", read_key).dial().start()
    assert refused(Side("b").answer().receive, as_member).reason is Reason.UNKNOWN_KEY


def test_the_read_replicas_certificate_is_never_a_members() -> None:
    names, reader = (READER_ID, "a", "b"), f"{READER_ID}/r1"

    _, accepted = shake(Side(reader, TLS).dial(), Side("b", TLS).answer(names))

    assert accepted.peer == reader
    for claimed in ("a", READER_ID):
        offered = Side(claimed, TLS).dial().start()
        failed = refused(Side("b", TLS).answer(names).receive, offered)
        assert failed.reason is Reason.WRONG_CERTIFICATE
    with pytest.raises(HandshakeFailed):
        Side("a", TLS).dial(names=names).start()
