"""A service that starts slowly, needs 2 s for a POST, and drops calls on SIGTERM."""

import os
import signal
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

VERSION = b"unknown"
# Longer than a drain, so that a recipe fails if it does not wait for the new instance.
START_S = 5.0
CALL_S = 2.0


class Shop(BaseHTTPRequestHandler):
    """Answers with its version."""

    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(CALL_S)
        self.send_response(200)
        self.send_header("Content-Length", str(len(VERSION)))
        self.end_headers()
        self.wfile.write(VERSION)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    time.sleep(3600 if VERSION == b"broken" else START_S)
    ThreadingHTTPServer(("", int(os.environ.get("PORT", "9000"))), Shop).serve_forever()
