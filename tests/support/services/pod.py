"""A pod with its own loopback address, from which it registers over TLS."""

import http.client
import json
import ssl
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit
from uuid import uuid4

from bench.launchers.cluster import ProcessCluster
from bench.launchers.issuer import CLUSTER
from bench.launchers.ports import LOOPBACK
from tests.support.registrations import registration

# With this check, the shortest lease is 6 s.
CHECK = {"path": "/", "interval_seconds": 0.5, "timeout_seconds": 0.7, "failures": 2}


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(self.server.status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Pod:
    def __init__(self, cluster: ProcessCluster, host: str, port: int) -> None:
        self.uid, self._url = str(uuid4()), urlsplit(cluster.urls[0])
        self.server = ThreadingHTTPServer((host, port), _Handler)
        self.server.status = 200
        self.host, self.port = self.server.server_address
        threading.Thread(target=self.server.serve_forever, args=(0.02,)).start()

    def register(self, name: str, at: Pod | None = None, *, named=True) -> None:
        binding = {"kubernetes.io": {"pod": {"name": name, "uid": self.uid}}}
        token = CLUSTER.token(f"shop/{name}", **binding if named else {})
        at = at or self
        body = registration(name, at.host, at.port, ttl_seconds=1, check=CHECK)
        connection = http.client.HTTPSConnection(
            LOOPBACK, self._url.port, timeout=30, source_address=(self.host, 0),
            context=ssl.create_default_context(),
        )  # fmt: skip
        with closing(connection):
            headers = {"Authorization": f"Bearer {token}"}
            headers["Content-Type"] = "application/json"
            connection.request("POST", "/register", json.dumps(body), headers)
            self.service_id = json.load(connection.getresponse())["service_id"]

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()
