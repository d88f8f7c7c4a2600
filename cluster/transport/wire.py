"""Encodes and decodes the messages of the handshake.

    offer    initiator -> responder   both node ids, and the kind of authentication
    answer   responder -> initiator   its part of the key exchange, and its hello
    hello    initiator -> responder   its hello, or the reason to refuse the other's
    verdict  responder -> initiator   accepted, or the reason to refuse
    alert    responder -> initiator   instead of an answer: the reason to close

The offer, the head of the answer, and the alert are not encrypted, and begin with the
magic bytes and the version. The head of the answer is the part before the responder's
hello. Everything after that head is encrypted (see `sealing`). Later versions of the
protocol must keep the magic bytes, the offset of the version, and the format of the
alert.
"""

from dataclasses import dataclass
from enum import IntEnum

from cluster.transport.reasons import HandshakeFailed, Reason

MAGIC = b"SRLK"
VERSION = 1
KEY_ID_BYTES = 8
NONCE_BYTES = 32
POINT_BYTES = 32
REASON_BYTES = 200
# A handshake message is at most this many bytes longer than the hello in it.
OVERHEAD_BYTES = 1_024

_YES = b"\x00"
_NO = b"\x01"

# The reasons that an alert can carry. A reason's position in this tuple is its code on
# the wire.
ALERTS = (
    Reason.OTHER_VERSION,
    Reason.OTHER_SECURITY,
    Reason.OWN_ID,
    Reason.OTHER_NODE,
    Reason.UNKNOWN_NODE,
    Reason.UNKNOWN_KEY,
    Reason.WRONG_CERTIFICATE,
)


class MessageKind(IntEnum):
    """The kind of a message."""

    OFFER = 1
    ANSWER = 2
    ALERT = 3


class Mode(IntEnum):
    """How both sides authenticate themselves."""

    NONE = 0
    SHARED_KEY = 1
    TLS = 2


@dataclass(frozen=True, slots=True)
class Offer:
    """The first handshake message.

    Its last three fields are used only when the replicas authenticate by a shared key.
    """

    mode: int
    initiator: str
    responder: str
    key_id: bytes = b""
    nonce: bytes = b""
    point: bytes = b""

    def encode(self) -> bytes:
        """Return the message."""
        ids = (self.initiator.encode(), self.responder.encode())
        named = b"".join(bytes([len(one)]) + one for one in ids)
        head = _head(MessageKind.OFFER) + bytes([self.mode])
        return head + named + self.key_id + self.nonce + self.point


@dataclass(frozen=True, slots=True)
class AnswerHead:
    """The unencrypted part of the responder's answer.

    Its fields are used only with a shared key.
    """

    nonce: bytes = b""
    point: bytes = b""

    def encode(self) -> bytes:
        """Return the first bytes of the answer; the encrypted hello follows them."""
        return _head(MessageKind.ANSWER) + self.nonce + self.point


class _Cursor:
    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def take(self, count: int) -> bytes:
        part = self._data[self._at : self._at + count]
        if len(part) != count:
            raise HandshakeFailed(Reason.GARBAGE, "a message is cut short")
        self._at += count
        return part

    def name(self) -> str:
        try:
            return self.take(self.take(1)[0]).decode()
        except UnicodeDecodeError:
            raise HandshakeFailed(Reason.GARBAGE, "an id is not text") from None

    def rest(self) -> bytes:
        return self._data[self._at :]


def _head(kind: MessageKind) -> bytes:
    return MAGIC + bytes([VERSION, kind])


def _open_head(data: bytes) -> tuple[int, _Cursor]:
    cursor = _Cursor(data)
    if cursor.take(len(MAGIC)) != MAGIC:
        raise HandshakeFailed(Reason.GARBAGE)
    version, kind = cursor.take(2)
    if version != VERSION and kind != MessageKind.ALERT:
        raise HandshakeFailed(
            Reason.OTHER_VERSION,
            f"the peer speaks version {version}, we speak {VERSION}",
            farewell=encode_alert(Reason.OTHER_VERSION),
        )
    return kind, cursor


def decode_offer(data: bytes) -> Offer:
    """Return the offer. Raises HandshakeFailed."""
    kind, cursor = _open_head(data)
    if kind != MessageKind.OFFER:
        raise HandshakeFailed(Reason.GARBAGE, "not an offer")
    mode = cursor.take(1)[0]
    initiator, responder = cursor.name(), cursor.name()
    sizes = (KEY_ID_BYTES, NONCE_BYTES, POINT_BYTES) if mode == Mode.SHARED_KEY else ()
    offer = Offer(mode, initiator, responder, *(cursor.take(size) for size in sizes))
    if cursor.rest():
        raise HandshakeFailed(Reason.GARBAGE, "extra bytes follow the offer")
    return offer


def decode_answer(data: bytes, mode: Mode) -> tuple[AnswerHead, bytes]:
    """Split the responder's answer into its unencrypted part and its sealed hello.

    Raises HandshakeFailed if the message is malformed, or is an alert instead.
    """
    kind, cursor = _open_head(data)
    if kind == MessageKind.ALERT:
        code = cursor.take(1)[0]
        alert = ALERTS[code] if code < len(ALERTS) else None
        said = alert or f"code {code}"
        raise HandshakeFailed(Reason.ALERT, f"the other side says {said}", alert=alert)
    if kind != MessageKind.ANSWER:
        raise HandshakeFailed(Reason.GARBAGE, "not an answer")
    if mode != Mode.SHARED_KEY:
        return AnswerHead(), cursor.rest()
    return AnswerHead(cursor.take(NONCE_BYTES), cursor.take(POINT_BYTES)), cursor.rest()


def encode_alert(reason: Reason) -> bytes:
    """Return the alert for one of ``ALERTS``."""
    return _head(MessageKind.ALERT) + bytes([ALERTS.index(reason)])


def encode_yes(content: bytes = b"") -> bytes:
    """Return the message that accepts the peer's hello, followed by ``content``.

    The caller must encrypt (seal) the message before sending it.
    """
    return _YES + content


def encode_no(reason: str) -> bytes:
    """Return the message that refuses the peer's hello, with the reason.

    The reason is cut to REASON_BYTES. The caller must encrypt (seal) the message.
    """
    return _NO + reason.encode()[:REASON_BYTES]


def decode_judged(data: bytes) -> bytes:
    """Decode the peer's reply to our hello; return its content if the peer accepts.

    Raises HandshakeFailed otherwise. If the peer has refused, the exception's
    ``peer_refusal`` holds the reason.
    """
    if data[:1] == _YES:
        return data[1:]
    if data[:1] != _NO:
        raise HandshakeFailed(Reason.GARBAGE, "neither an acceptance nor a refusal")
    said = data[1 : 1 + REASON_BYTES].decode(errors="replace")
    raise HandshakeFailed(
        Reason.HELLO_REFUSED, f"by the other side: {said}", peer_refusal=said
    )
