"""An OData service that is replaced by its next version during log shipping."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import orjson

from registry.telemetry.sinks.entry import FIELDS, read
from registry.telemetry.sinks.odata import ODataSink
from registry.telemetry.sinks.sink import Destination
from tests.support.sinks.contract import closing
from tests.support.sinks.fake import log_line


class Service(ThreadingHTTPServer):
    """Refuses whole batches with an unknown column, as CAP does."""

    columns = FIELDS
    written = 0

    @property
    def metadata(self) -> bytes:
        """The document of `$metadata`."""
        properties = "".join(f'<Property Name="{name}"/>' for name in self.columns)
        return (
            '<Edmx Version="4.0"><EntitySet Name="Logs" EntityType="L.Log"/>'
            '<EntityType Name="Log"><PropertyRef Name="event_id"/>'
            f"{properties}</EntityType></Edmx>"
        ).encode()


class Handler(BaseHTTPRequestHandler):
    """Answers the requests to a Service."""

    server: Service
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        """Return the metadata."""
        self._answer(self.server.metadata)

    def do_POST(self) -> None:
        """Accept or refuse a batch."""
        length = int(self.headers["Content-Length"])
        requests = orjson.loads(self.rfile.read(length))["requests"]
        is_known = all(set(r["body"]) <= set(self.server.columns) for r in requests)
        self.server.written += is_known
        parts = [{"status": 204 if is_known else 400} for _ in requests]
        self._answer(orjson.dumps({"responses": parts}))

    def _answer(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""


@contextmanager
def serving() -> Iterator[Service]:
    """Run a service on loopback."""
    with Service(("127.0.0.1", 0), Handler) as service:
        thread = threading.Thread(target=service.serve_forever)
        thread.start()
        try:
            yield service
        finally:
            service.shutdown()
            thread.join()


def test_a_removed_column_is_noticed_without_a_restart() -> None:
    """Otherwise all lines would wait until the replica restarts, and the oldest ones
    would be lost.
    """
    entry = read(log_line(1))
    with serving() as service:
        url = f"http://127.0.0.1:{service.server_port}/Logs"
        with closing(ODataSink(Destination(url, "user", "Secret1234"))) as sink:
            sink.send([entry])
            service.columns = tuple(name for name in FIELDS if name != "attributes")

            sink.send([entry])

            assert service.written == 2
