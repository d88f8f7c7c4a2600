"""What Envoy does by itself about sick instances: timeouts and ejections."""

import threading
import time
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest

from bench.launchers.http import TIMEOUT_S, ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from tests.clients.proxied_site import proxied_site
from tests.support.services.small import SmallServices

pytestmark = pytest.mark.clients

TIMEOUT_MS, PAUSE_S = 2_000, 2.5


def slowly():
    yield b"a"
    time.sleep(PAUSE_S)
    yield b"b"


class SlowHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/hang":
            self.rfile.read()
            return
        self.send_response(200)
        self.end_headers()
        self.wfile.writelines(slowly() if self.path == "/stream" else [b"ok"])

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()


@contextmanager
def slow_service():
    with ThreadingHTTPServer((LOOPBACK, 0), SlowHandler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield SimpleNamespace(port=server.server_port)
        finally:
            server.shutdown()


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with proxied_site(tmp_path_factory.mktemp("sick")) as site:
        site.cluster.start()
        yield site


@pytest.mark.parametrize("attempts", [1, 2])
def test_the_timeout_ends_neither_streams_nor_slow_uploads(site, attempts):
    name = f"gateway-slow-{attempts}"
    policy = {"timeout_ms": TIMEOUT_MS, "retry": {"attempts": attempts}}
    site.ask(f"/services/{name}/policy", "PUT", policy | {"explicit": ["retry"]})
    with slow_service() as service:
        site.add(name, service)
        with site.proxy("gateway", name) as (route,):
            assert ask(route.origin, f"{route.path}stream").body == b"ab"

            address = route.origin.removeprefix("http://")
            with closing(HTTPConnection(address, timeout=TIMEOUT_S)) as upload:
                upload.request("POST", route.path, slowly(), {"Content-Length": "2"})
                assert upload.getresponse().read() == b"ok"

            began_s = time.monotonic()
            assert ask(route.origin, f"{route.path}hang").status == 504
            assert time.monotonic() - began_s > 0.9 * attempts * TIMEOUT_MS / 1000


def test_without_shared_breakers_envoy_ejects_an_instance_that_fails_all_calls(site):
    # The token of the way `envoy` may not report for this name.
    with SmallServices(LOOPBACK, LOOPBACK) as (good, bad):
        site.add("unreported", good, bad)
        with site.proxy("envoy", "unreported") as (route,):
            bad.status = 500
            wait_until(
                lambda: {route.failure() for _ in range(20)} == {""}, "an ejection"
            )
            assert site.listed_ports("unreported") == {good.port, bad.port}
