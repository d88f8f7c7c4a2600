"""Encodes and decodes OData's ``$batch``, an atomic group of requests.

Every service with ``$batch`` has to accept the multipart format. JSON is optional
(OData 4.01 Protocol, section 12), but smaller, and its responses are easier for people
to read.
"""

from collections.abc import Sequence
from email.parser import BytesParser
from typing import NamedTuple
from uuid import uuid4

import orjson

JSON = "application/json"
MULTIPART = "multipart/mixed"
FORMATS = (JSON, MULTIPART)


class Write(NamedTuple):
    """A request of a batch; ``url`` is relative to the service's root."""

    method: str
    url: str
    body: dict[str, object]


class BatchResponse(NamedTuple):
    """The response to one request of a batch."""

    status: int
    body: bytes


_HEADERS = {"content-type": JSON, "prefer": "return=minimal"}


def encode(writes: Sequence[Write], kind: str) -> tuple[str, bytes]:
    """Return the content type and the body of a batch in this format."""
    if kind == JSON:
        requests = [
            {
                "id": str(number),
                "atomicityGroup": "entries",
                "method": write.method,
                "url": write.url,
                "headers": _HEADERS,
                "body": write.body,
            }
            for number, write in enumerate(writes)
        ]
        return JSON, orjson.dumps({"requests": requests})
    batch, group = f"batch_{uuid4()}", f"entries_{uuid4()}"
    headers = "".join(f"{name}: {value}\r\n" for name, value in _HEADERS.items())
    lines = [f"--{batch}\r\ncontent-type: {MULTIPART}; boundary={group}\r\n".encode()]
    for number, write in enumerate(writes):
        head = (
            f"--{group}\r\ncontent-type: application/http\r\n"
            f"content-transfer-encoding: binary\r\ncontent-id: {number}\r\n\r\n"
            f"{write.method} {write.url} HTTP/1.1\r\n{headers}"
        )
        lines += [head.encode(), orjson.dumps(write.body)]
    lines += [f"--{group}--".encode(), f"--{batch}--\r\n".encode()]
    return f"{MULTIPART}; boundary={batch}", b"\r\n".join(lines)


def decode(content_type: str, body: bytes) -> list[BatchResponse]:
    """Return the individual responses to a batch. Raises ValueError if malformed."""
    if content_type.lower().startswith(MULTIPART):
        return _of_multipart(content_type, body)
    try:
        return [
            BatchResponse(int(part["status"]), orjson.dumps(part.get("body")))
            for part in orjson.loads(body)["responses"]
        ]
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError("no answers") from error


def _of_multipart(content_type: str, body: bytes) -> list[BatchResponse]:
    head = f"content-type: {content_type}\r\n\r\n".encode()
    replies = []
    for part in BytesParser().parsebytes(head + body).walk():
        if part.get_content_type() != "application/http":
            continue
        content = part.get_payload(decode=True)
        assert isinstance(content, bytes)
        status_line, _, rest = content.lstrip().partition(b"\n")
        if not status_line.startswith(b"HTTP/"):
            raise ValueError("an answer without a status")
        _, _, text = rest.replace(b"\r\n", b"\n").partition(b"\n\n")
        # As in: HTTP/1.1 204 No Content
        replies.append(BatchResponse(int(status_line.split()[1]), text))
    return replies
