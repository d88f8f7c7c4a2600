"""A service for a first try. `python hello.py PORT` answers each GET with a greeting."""

import sys
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer


class Hello(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"Hello from my-service\n")


# HTTPServer would look up its own host name before it listens, which takes 35 s on some Macs.
ThreadingTCPServer.allow_reuse_address = ThreadingTCPServer.daemon_threads = True
ThreadingTCPServer(("127.0.0.1", int(sys.argv[1])), Hello).serve_forever()
