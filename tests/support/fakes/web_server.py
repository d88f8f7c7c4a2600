"""An HTTP server on loopback, in threads, whose answers are a function's."""

import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from types import MappingProxyType

from bench.launchers.ports import LOOPBACK

# An answer that is none: the connection is closed after the request was read.
HANG_UP = (0, "")

# From method, path and body to status and body.
Answer = Callable[[str, str, bytes], tuple[int, str]]


class _Server(ThreadingTCPServer):
    """Takes many connections at once, as servers do.

    HTTPServer would look up its own name, which takes 35 s on some Macs.
    """

    request_queue_size = 128
    daemon_threads = True

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore clients that have left: tests read stderr as a command's output."""
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(request, client_address)


@contextmanager
def web_server(
    answer: Answer, headers: Mapping[str, str] = MappingProxyType({})
) -> Iterator[str]:
    """Serve at a free port while the context lasts; yield the URL."""

    class Handler(BaseHTTPRequestHandler):
        def answer(self) -> None:
            """Ask the function."""
            length = int(self.headers.get("Content-Length", 0))
            status, text = answer(self.command, self.path, self.rfile.read(length))
            if (status, text) == HANG_UP:
                self.close_connection = True
                return
            body = text.encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            for name, value in headers.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

        def do_GET(self) -> None:
            """Answer."""
            self.answer()

        def do_POST(self) -> None:
            """Answer."""
            self.answer()

        def do_PUT(self) -> None:
            """Answer."""
            self.answer()

        def do_DELETE(self) -> None:
            """Answer."""
            self.answer()

        def log_message(self, format: str, *args: object) -> None:
            """Say nothing."""

    with _Server((LOOPBACK, 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield f"http://{LOOPBACK}:{server.server_address[1]}"
        finally:
            server.shutdown()
            thread.join()
