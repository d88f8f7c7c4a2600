"""An OData service with only what the specification demands."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from email.parser import BytesParser
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import orjson
import pytest
from click.testing import CliRunner

from registry.commands.root import root
from registry.telemetry.sinks.entry import FIELDS
from registry.telemetry.sinks.odata import ODataSink
from registry.telemetry.sinks.sink import Destination
from tests.support.sinks.contract import ENTRIES, closing

PROPERTIES = "".join(f'<Property Name="{name}" Type="Edm.String"/>' for name in FIELDS)
METADATA = (
    '<Edmx Version="4.0"><EntitySet Name="Logs" EntityType="L.Log"/>'
    f'<EntityType Name="Log"><PropertyRef Name="event_id"/>{PROPERTIES}</EntityType>'
    "</Edmx>"
).encode()
REQUEST = re.compile(rb"(\w+) Logs\('(.+)'\) HTTP/1.1\r\n.*?\r\n\r\n(.*)", re.DOTALL)


class Gateway(ThreadingHTTPServer):
    """Takes batches in the multipart format, with one method."""

    def __init__(self, method: bytes, refusal: int) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.method = method
        self.refusal = refusal
        self.rows: dict[str, object] = {}
        self.batches = 0


class Handler(BaseHTTPRequestHandler):
    """Answers the requests to a Gateway."""

    server: Gateway
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        """Return the metadata."""
        self._answer(200, "application/xml", METADATA)

    def do_POST(self) -> None:
        """Take a batch."""
        self.server.batches += 1
        body = self.rfile.read(int(self.headers["Content-Length"]))
        kind = self.headers["Content-Type"]
        if not kind.startswith("multipart/mixed"):
            self._answer(self.server.refusal, "text/plain", b"unsupported media type")
            return
        message = BytesParser().parsebytes(
            f"Content-Type: {kind}\r\n\r\n".encode() + body
        )
        found = []
        for part in message.walk():
            if part.get_content_type() == "application/http":
                match = REQUEST.fullmatch(part.get_payload(decode=True))  # type: ignore[arg-type]
                assert match, part
                found.append(match.groups())
        if any(method != self.server.method for method, _, _ in found):
            self._answer_batch([b"405 Method Not Allowed"])
            return
        for _, key, row in found:
            self.server.rows[key.decode()] = orjson.loads(row)
        self._answer_batch([b"204 No Content"] * len(found))

    def _answer_batch(self, statuses: list[bytes]) -> None:
        head = b"Content-Type: application/http\r\n\r\nHTTP/1.1 "
        parts = b"".join(b"--x\r\n" + head + s + b"\r\n\r\n\r\n" for s in statuses)
        self._answer(200, "multipart/mixed; boundary=x", parts + b"--x--\r\n")

    def _answer(self, status: int, kind: str, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""


@contextmanager
def serving(method: bytes, refusal: int) -> Iterator[Gateway]:
    """Run a gateway on loopback."""
    with Gateway(method, refusal) as gateway:
        thread = Thread(target=gateway.serve_forever)
        thread.start()
        try:
            yield gateway
        finally:
            gateway.shutdown()
            thread.join()


@pytest.mark.parametrize("method", [b"PUT", b"PATCH"])
@pytest.mark.parametrize("refusal", [400, 406, 415, 501])
@pytest.mark.slow
def test_a_batch_is_written_in_the_way_that_the_service_takes(
    method: bytes, refusal: int
) -> None:
    with serving(method, refusal) as gateway:
        url = f"http://127.0.0.1:{gateway.server_port}/Logs"
        with closing(ODataSink(Destination(url, "user", "Secret1234"))) as sink:
            sink.send(ENTRIES[:2])
            tried = gateway.batches
            sink.send(ENTRIES[1:])

        assert gateway.batches == tried + 1
        assert gateway.rows == {
            entry.event_id: {name: getattr(entry, name) for name in FIELDS}
            for entry in ENTRIES
        }


@pytest.mark.parametrize(
    ("method", "code", "told"),
    [(b"PATCH", 0, "wrote a line"), (b"POST", 3, "Error: HTTP 405\n")],
)
def test_the_check_writes_as_a_replica_does(
    method: bytes, code: int, told: str, tmp_path: Path
) -> None:
    with serving(method, 415) as gateway:
        env = {
            "HANA_ODATA_URL": f"http://127.0.0.1:{gateway.server_port}/Logs",
            "HANA_USERNAME": "user",
            "HANA_PASSWORD": "Secret1234",
            "SERVICE_REGISTRY_DATA_DIR": str(tmp_path),
        }
        done = CliRunner().invoke(root, ["hana", "check"], env=env)

    assert (done.exit_code, len(gateway.rows)) == (code, int(code == 0))
    assert told in done.output
