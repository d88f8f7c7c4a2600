"""The handshake as two state machines without I/O: whole messages in, messages out.

    Initiator                                   Responder
    start()        -- offer ------------------>  checks version, names, key id
    judges hello  <-- answer: point, {hello_r} -
                   -- {hello_i} -------------->  judges hello
    established   <-- {verdict} ---------------  established

hello_r and hello_i are the hellos of the responder and the initiator, and "point" is an
X25519 public key. In shared-key mode, the messages in braces are encrypted and
authenticated ("sealed"), with one key per direction. Both keys are derived from the
shared key and an ephemeral X25519 exchange, salted with the hash of all plaintext
bytes: nonces, node ids, version, mode. This has two consequences:

1. If hello_r can be decrypted, the responder has the shared key and is not replaying
   another connection. If hello_i can be decrypted, the same is true of the initiator.
2. A recorded session cannot be decrypted later, even with the shared key (forward
   secrecy).

With the shared key, a process can pose as any member. In TLS mode, certificates contain
the node id, which prevents that. A read replica has a key that is derived from the
shared key, or a certificate for READER_ID. Neither credential is accepted with a
member's id.

A side that refuses the other's hello sends the reason, in place of hello_i or in the
verdict.
"""

import hashlib
import os
from collections.abc import Callable, Collection
from dataclasses import dataclass

from cryptography.hazmat.primitives.asymmetric.x25519 import (
    X25519PrivateKey,
    X25519PublicKey,
)
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from cluster.members import READER_ID, is_reader
from cluster.transport import wire
from cluster.transport.keys import SharedKey
from cluster.transport.reasons import HandshakeFailed, Reason
from cluster.transport.sealing import (
    AeadOpener,
    AeadSealer,
    Forged,
    Opener,
    Plain,
    Sealer,
)
from cluster.transport.settings import Security, SharedKeys, Tls

KEY_BYTES = 32
LABEL = b"service-registry link 1"


@dataclass(frozen=True, slots=True)
class Party:
    """This replica's side of a handshake: its id, credentials and callbacks.

    ``hello()`` returns the message that introduces this replica, and is called for each
    handshake. ``judge(peer, hello)`` checks the peer's hello: it returns None to accept
    the peer, or else the reason for the refusal.
    """

    node_id: str
    security: Security
    hello: Callable[[], bytes]
    judge: Callable[[str, bytes], str | None]

    @property
    def mode(self) -> wire.Mode:
        """How this replica authenticates itself."""
        if isinstance(self.security, SharedKeys):
            return wire.Mode.SHARED_KEY
        return wire.Mode.TLS if isinstance(self.security, Tls) else wire.Mode.NONE

    def check_hello(self, peer: str, hello: bytes, sealer: Sealer) -> None:
        """Raise HandshakeFailed if we refuse the peer's hello.

        The exception carries a last message with the reason, to be sent to the peer.
        """
        refusal = self.judge(peer, hello)
        if refusal is not None:
            farewell = sealer.seal(wire.encode_no(refusal))
            raise HandshakeFailed(Reason.HELLO_REFUSED, refusal, farewell=farewell)


@dataclass(frozen=True, slots=True)
class Established:
    """The result of a handshake: the peer, and the connection's session keys."""

    peer: str
    sealer: Sealer
    opener: Opener


@dataclass(frozen=True, slots=True)
class Step:
    """What to do after a handshake message was received.

    ``send`` is the reply, if any. ``established`` is set once the handshake is
    complete.
    """

    send: bytes = b""
    established: Established | None = None


class Share:
    """One side's ephemeral X25519 key and nonce; used for a single handshake."""

    def __init__(self) -> None:
        self._private = X25519PrivateKey.generate()
        self.point = self._private.public_key().public_bytes_raw()
        self.nonce = os.urandom(wire.NONCE_BYTES)

    def exchange(self, point: bytes) -> bytes:
        """Return the secret shared with the other side. Raises HandshakeFailed."""
        try:
            return self._private.exchange(X25519PublicKey.from_public_bytes(point))
        except ValueError:
            # The peer's public key is a point of small order, so anyone could compute
            # the resulting secret.
            raise HandshakeFailed(Reason.FORGED, "a degenerate point") from None


def initiator_keys(
    key: SharedKey, exchanged: bytes, transcript: bytes
) -> tuple[AeadSealer, AeadOpener]:
    """Return the initiator's session keys, for sending and for receiving."""
    to_responder, to_initiator = _derive(key, exchanged, transcript)
    return AeadSealer(to_responder), AeadOpener(to_initiator)


def responder_keys(
    key: SharedKey, exchanged: bytes, transcript: bytes
) -> tuple[AeadSealer, AeadOpener]:
    """Return the responder's session keys, for sending and for receiving."""
    to_responder, to_initiator = _derive(key, exchanged, transcript)
    return AeadSealer(to_initiator), AeadOpener(to_responder)


def _derive(key: SharedKey, exchanged: bytes, transcript: bytes) -> tuple[bytes, bytes]:
    """Return the session keys for frames to the responder, and to the initiator.

    The shared key and the X25519 secret both have a fixed length, so concatenating them
    is unambiguous. The salt is the hash of the handshake's transcript, which differs
    for each connection.
    """
    derived = HKDF(
        algorithm=SHA256(),
        length=2 * KEY_BYTES,
        salt=hashlib.sha256(transcript).digest(),
        info=LABEL,
    ).derive(key.secret + exchanged)
    return derived[:KEY_BYTES], derived[KEY_BYTES:]


def _opened(opener: Opener, sealed: bytes) -> bytes:
    try:
        return opener.open(sealed)
    except Forged:
        raise HandshakeFailed(Reason.FORGED, "a handshake message") from None


class Initiator:
    """The handshake's state machine for the replica that opens the connection.

    After the handshake, this replica sends the frames. In TLS mode, ``names`` are the
    node ids in the certificate of the other side (the responder).
    """

    def __init__(self, party: Party, peer: str, *, names: Collection[str] = ()) -> None:
        self._party = party
        self._peer = peer
        self._names = names
        self._offer = b""
        self._share: Share | None = None
        self._key: SharedKey | None = None
        self._ends: tuple[Sealer, Opener] | None = None

    def start(self) -> bytes:
        """Return the first message of the handshake (the offer).

        Raises HandshakeFailed if the responder's certificate is for another node id.
        """
        party = self._party
        if isinstance(party.security, Tls) and not _proves(self._names, self._peer):
            raise _wrong_certificate(self._names, self._peer)
        exchange: tuple[bytes, ...] = ()
        if isinstance(party.security, SharedKeys):
            self._share, self._key = Share(), party.security.keys[0]
            exchange = self._key.key_id, self._share.nonce, self._share.point
        offer = wire.Offer(party.mode, party.node_id, self._peer, *exchange)
        self._offer = offer.encode()
        return self._offer

    def receive(self, message: bytes) -> Step:
        """Take the responder's next message. Raises HandshakeFailed."""
        if self._ends is None:
            return self._receive_answer(message)
        sealer, opener = self._ends
        wire.decode_judged(_opened(opener, message))
        return Step(established=Established(self._peer, sealer, opener))

    def _receive_answer(self, message: bytes) -> Step:
        head, sealed_hello = wire.decode_answer(message, self._party.mode)
        sealer: Sealer = Plain()
        opener: Opener = Plain()
        if self._share is not None and self._key is not None:
            sealer, opener = initiator_keys(
                self._key, self._share.exchange(head.point), self._offer + head.encode()
            )
        self._ends = sealer, opener
        self._party.check_hello(self._peer, _opened(opener, sealed_hello), sealer)
        return Step(send=sealer.seal(wire.encode_yes(self._party.hello())))


class Responder:
    """The handshake's state machine for the replica that accepts the connection.

    After the handshake, this replica receives the frames. In TLS mode, ``names`` are
    the node ids in the certificate of the other side (the initiator).

    ``claimed`` is the node id that the initiator has sent as its own. That id is
    verified only when the handshake is complete. This class does not look for the id
    among the configured peers, since the settings may be outdated. Instead,
    ``Party.judge`` decides whether the initiator is a member.
    """

    def __init__(self, party: Party, *, names: Collection[str] = ()) -> None:
        self._party = party
        self._names = names
        self._ends: tuple[Sealer, Opener] | None = None
        self.claimed = ""

    @property
    def has_answered(self) -> bool:
        """True once this side has answered the initiator's first message."""
        return self._ends is not None

    def receive(self, message: bytes) -> Step:
        """Take the initiator's next message. Raises HandshakeFailed."""
        if self._ends is None:
            return self._receive_offer(message)
        sealer, opener = self._ends
        hello = wire.decode_judged(_opened(opener, message))
        self._party.check_hello(self.claimed, hello, sealer)
        return Step(
            send=sealer.seal(wire.encode_yes()),
            established=Established(self.claimed, sealer, opener),
        )

    def _receive_offer(self, message: bytes) -> Step:
        offer = wire.decode_offer(message)
        self._check(offer)
        self.claimed = offer.initiator
        head = wire.AnswerHead()
        sealer: Sealer = Plain()
        opener: Opener = Plain()
        if isinstance(self._party.security, SharedKeys):
            key = _find(self._party.security, offer)
            share = Share()
            head = wire.AnswerHead(share.nonce, share.point)
            sealer, opener = responder_keys(
                key, share.exchange(offer.point), message + head.encode()
            )
        self._ends = sealer, opener
        return Step(send=head.encode() + sealer.seal(self._party.hello()))

    def _check(self, offer: wire.Offer) -> None:
        if offer.mode != self._party.mode:
            raise _with_alert(Reason.OTHER_SECURITY, offer.initiator)
        if offer.initiator == self._party.node_id:
            raise _with_alert(Reason.OWN_ID, offer.initiator)
        if offer.responder != self._party.node_id:
            raise _with_alert(Reason.OTHER_NODE, f"the peer wanted {offer.responder!r}")
        tls = isinstance(self._party.security, Tls)
        if tls and not _proves(self._names, offer.initiator):
            raise _wrong_certificate(self._names, offer.initiator)


def _proves(names: Collection[str], peer: str) -> bool:
    """True if a certificate entitles its holder to use the node id ``peer``.

    ``names`` are the node ids in the certificate. A certificate for READER_ID is valid
    for any read replica, but for no member.
    """
    return is_reader(peer) if READER_ID in names else peer in names


def _find(keys: SharedKeys, offer: wire.Offer) -> SharedKey:
    for raft_key in keys.keys:
        key = raft_key.for_readers() if is_reader(offer.initiator) else raft_key
        if key.key_id == offer.key_id:
            return key
    raise _with_alert(Reason.UNKNOWN_KEY, f"key id {offer.key_id.hex()}")


def _with_alert(reason: Reason, detail: str) -> HandshakeFailed:
    return HandshakeFailed(reason, detail, farewell=wire.encode_alert(reason))


def _wrong_certificate(names: Collection[str], claimed: str) -> HandshakeFailed:
    listed = ", ".join(sorted(names)) or "no node"
    return _with_alert(
        Reason.WRONG_CERTIFICATE,
        f"the certificate is for {listed[:200]}, not for {claimed!r}",
    )
