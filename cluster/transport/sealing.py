"""Encrypts frames after the handshake, with an AEAD cipher and a counter as nonce.

ChaCha20-Poly1305 is constant-time, and fast without AES instructions. AES-GCM would
gain little. On a server, both ciphers take about a microsecond for a small frame. For
256 KiB, AES-GCM takes 14 microseconds instead of 51, which would save a sixth of a
percent of a core at our highest write rate.
"""

from typing import Protocol

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

NONCE_BYTES = 12
TAG_BYTES = 16


class Forged(ValueError):
    """A frame failed authentication: it was forged, altered, or is out of order."""


class Sealer(Protocol):
    """Encrypts and authenticates (seals) the frames that we send, in order."""

    def seal(self, frame: bytes) -> bytes:
        """Return the bytes to send for ``frame``."""


class Opener(Protocol):
    """Verifies and decrypts (opens) the frames that we receive, in order."""

    # The bytes that sealing adds to a frame.
    overhead_bytes: int

    def open(self, sealed: bytes) -> bytes:
        """Return the frame. Raises Forged; the connection must then end."""


class Plain:
    """Leaves frames unencrypted: for loopback, and for TLS, which encrypts them."""

    overhead_bytes = 0

    def seal(self, frame: bytes) -> bytes:
        """Return the frame as it is."""
        return frame

    def open(self, sealed: bytes) -> bytes:
        """Return the frame as it is."""
        return sealed


class AeadSealer:
    """Encrypts and authenticates the frames of one direction of a connection.

    Invariant: each nonce is used once, since the session key belongs to one direction
    of one connection, and the counter only grows.
    """

    def __init__(self, key: bytes) -> None:
        self._cipher = ChaCha20Poly1305(key)
        self._count = 0

    def seal(self, frame: bytes) -> bytes:
        """Return the encrypted frame, with its authentication tag."""
        nonce = self._count.to_bytes(NONCE_BYTES, "big")
        self._count += 1
        return self._cipher.encrypt(nonce, frame, None)


class AeadOpener:
    """Verifies and decrypts the frames from the other side's `AeadSealer`.

    The nonce of a frame is not sent. Instead, each side counts the frames and uses that
    count as the nonce. So authentication fails if frames were repeated, dropped or
    reordered. It also fails for a frame that was reflected to its sender.
    """

    overhead_bytes = TAG_BYTES

    def __init__(self, key: bytes) -> None:
        self._cipher = ChaCha20Poly1305(key)
        self._count = 0

    def open(self, sealed: bytes) -> bytes:
        """Return the frame. Raises Forged."""
        nonce = self._count.to_bytes(NONCE_BYTES, "big")
        self._count += 1
        try:
            return self._cipher.decrypt(nonce, sealed, None)
        except InvalidTag:
            raise Forged("the seal does not open") from None
