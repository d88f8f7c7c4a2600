"""Frames on a byte stream: four bytes of length (big endian), then the body."""

PREFIX_BYTES = 4


class FrameTooLong(ValueError):
    """The announced length of a frame exceeds the limit."""


def prefix(length: int) -> bytes:
    """Encode the length prefix that precedes a frame's body."""
    return length.to_bytes(PREFIX_BYTES, "big")


def framed(body: bytes) -> bytes:
    """Return the body with its length before it."""
    return prefix(len(body)) + body


class FrameReader:
    """Cuts received bytes into frames.

    The caller takes the frames one by one. So after each frame it can stop reading, or
    change ``limit_bytes`` for the next frame. That works even if both frames arrived in
    the same chunk of bytes.

    Invariant: the buffer never holds more than one frame plus the chunk that was fed
    last.
    """

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self._buffer = bytearray()
        self._at = 0

    def feed(self, data: bytes) -> None:
        """Add received bytes; then call ``next_frame`` until it returns None."""
        if self._at:
            del self._buffer[: self._at]
            self._at = 0
        self._buffer += data

    def next_frame(self) -> bytes | None:
        """Return the next whole frame, or None if more bytes are needed.

        If the frame is too long, raises FrameTooLong as soon as its length is known.
        """
        start = self._at + PREFIX_BYTES
        if len(self._buffer) < start:
            return None
        length = int.from_bytes(self._buffer[self._at : start], "big")
        if length > self.limit_bytes:
            if length == int.from_bytes(b"HTTP"):
                raise FrameTooLong("that is an HTTP port, not a Raft port")
            raise FrameTooLong(f"{length} bytes announced, {self.limit_bytes} allowed")
        if len(self._buffer) < start + length:
            return None
        self._at = start + length
        with memoryview(self._buffer) as view:
            return bytes(view[start : self._at])

    @property
    def pending_bytes(self) -> int:
        """The number of buffered bytes that do not form a complete frame yet."""
        return len(self._buffer) - self._at
