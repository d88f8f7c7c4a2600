"""Just enough HTTP/2 to tell a gRPC client that it is at the wrong port. No I/O."""

import struct

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
# The error message for a gRPC client. Keep it to at most 126 bytes: ``refusal`` writes
# its length as a single byte, and in HTTP/2's header encoding (HPACK), a longer length
# needs more bytes.
ADVICE = (
    "this port of `registry proxy` speaks only HTTP/1.1. For gRPC, add --tcp PORT=NAME,"
    " or use Envoy: see docs/guides/grpc.md"
)
_HEADERS, _SETTINGS, _GOAWAY = 1, 4, 7
_ACK, _END_OF_STREAM_AND_HEADERS = 1, 5
# The header of an HTTP/2 frame has three fields: 4 bytes with the frame's length (3
# bytes) and type (1 byte), then 1 byte of flags, then 4 bytes with the stream id.
_FRAME = struct.Struct("!IBI")
_MAX_BYTES = 4_096


def _frame(kind: int, flags: int = 0, stream: int = 0, body: bytes = b"") -> bytes:
    return _FRAME.pack(len(body) << 8 | kind, flags, stream) + body


GREETING = _frame(_SETTINGS) + _frame(_SETTINGS, _ACK)


def refusal(received: bytes) -> bytes:
    """Return the frames that refuse a connection's first gRPC call.

    Return b"" if ``received`` does not contain the start of that call yet.
    """
    at, stream = len(PREFACE), 0
    while not stream and at + _FRAME.size <= len(received):
        first, _, number = _FRAME.unpack_from(received, at)
        stream = number if first & 0xFF == _HEADERS else 0
        at += _FRAME.size + (first >> 8)
    end = _frame(_GOAWAY, body=struct.pack("!II", stream, 0))
    if not stream:
        return end if len(received) > _MAX_BYTES else b""
    fields = {
        b":status": b"505",
        b"content-type": b"application/grpc",
        b"grpc-status": b"12",  # UNIMPLEMENTED
        b"grpc-message": ADVICE.encode(),
    }
    block = b"".join(b"\0%c%b%c%b" % (len(k), k, len(v), v) for k, v in fields.items())
    return _frame(_HEADERS, _END_OF_STREAM_AND_HEADERS, stream, block) + end
