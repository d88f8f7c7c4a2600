"""A probe has no more rights than the client that registered it."""

import json
import re
import subprocess
import sys
from contextlib import ExitStack, contextmanager

import pytest

from bench.launchers.replica import COMMAND, ReplicaProcess
from bench.launchers.waiting import wait_for, wait_until
from tests.support.machine.lan import lan

pytestmark = pytest.mark.e2e

REGISTRY, CLIENT = "10.77.0.1", "10.77.0.2"
ASK = """
import sys, urllib.request
method, url, body = sys.argv[1:]
request = urllib.request.Request(url, body.encode() or None, method=method)
direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
print(direct.open(request, timeout=10).read().decode() or "done")
"""
DRAIN = "http://127.0.0.1:8100/instances/shop-1/drain"


def _ask(host, at, method, path, body=None):
    text = "" if body is None else json.dumps(body)
    return host.run(
        sys.executable, "-S", "-c", ASK, method, f"http://{at}:8100{path}", text
    )


def test_a_check_cannot_drain_a_service(tmp_path):
    hosts = {"registry": (REGISTRY,), "client": (CLIENT,)}
    with lan(tmp_path, hosts, names="127.0.0.1 localhost own\n") as found:
        near, far = (found["registry"], "127.0.0.1"), (found["client"], REGISTRY)
        settings = {"SERVICE_REGISTRY_DATA_DIR": str(tmp_path / "data")}
        replica = ReplicaProcess("a", "", settings, tmp_path / "a.log")
        replica.command = found["registry"].command(*COMMAND)
        replica.start()
        try:
            shop = {"name": "shop", "host": CLIENT, "port": 80, "service_id": "shop-1"}
            wait_until(lambda: _ask(*far, "POST", "/register", shop), "the replica")

            def output(client, name, **check):
                check = {"HTTP": DRAIN, "Method": "POST", "Interval": "1s"} | check
                body = {"Name": name, "Address": "127.0.0.1", "Port": 1, "Check": check}
                assert _ask(*client, "PUT", "/v1/agent/service/register", body)

                def probed():
                    checks = json.loads(_ask(*far, "GET", f"/v1/health/checks/{name}"))
                    text = checks[0]["Output"]
                    return text if text[:3].isdigit() or "loopback" in text else None

                return wait_for(probed, "the first probe")

            refused = "a check from elsewhere sends only GET or HEAD to loopback"
            assert output(far, "literal") == refused
            assert (
                output(far, "named", HTTP=DRAIN.replace("127.0.0.1", "own")) == refused
            )
            assert output(far, "smuggled", Method="GET", Body="POST /") == refused
            health = "http://127.0.0.1:8100/health"
            assert output(far, "reading", HTTP=health, Method="GET") == "200"
            assert output(near, "local", Header={"X-Registry-Probe": []}) == "403"
            assert output(near, "own", Header={"X-Registry-Probe": [""]}) == "403"
            shown = json.loads(_ask(*far, "GET", "/instances/shop-1"))
        finally:
            replica.end()

    assert shown["status"] == "healthy"


SERVE = """
import http.server, sys
class Pages(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(302 if "?" in self.path else 503)
        self.send_header("Location", self.path.partition("?")[2])
        self.end_headers()
        self.wfile.write(f"page of {sys.argv[1]}".encode())
http.server.HTTPServer(("", 80), Pages).serve_forever()
"""
LISTED = "10.77.0.3"


@contextmanager
def _serving(host, name):
    command = host.command(sys.executable, "-S", "-c", SERVE, name)
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def test_a_check_keeps_bodies_only_from_its_client_and_listed_networks(tmp_path):
    hosts = {"registry": (REGISTRY,), "client": (CLIENT,), "listed": (LISTED,)}
    names = f"127.0.0.1 localhost\n{CLIENT} client\n"
    with lan(tmp_path, hosts, names=names) as found, ExitStack() as stack:
        for name, host in found.items():
            stack.enter_context(_serving(host, name))
        far = (found["client"], REGISTRY)
        settings = {
            "SERVICE_REGISTRY_DATA_DIR": str(tmp_path / "data"),
            "HEALTH_CHECK_KEEP_BODY_FROM": LISTED,
            "HEALTH_CHECK_INTERVAL": "1",
        }
        replica = ReplicaProcess("a", "", settings, tmp_path / "a.log")
        replica.command = found["registry"].command(*COMMAND)
        replica.start()
        stack.callback(replica.end)
        wait_until(lambda: _ask(*far, "GET", "/ready"), "the replica")

        away = f"/?http://{REGISTRY}/"
        cases = {
            "typical": ({"health_endpoint": "/"}, "page of client"),
            "named": ({"host": "client", "check": {"failures": 1}}, "page of client"),
            "listed": ({"checks": [{"path": "/", "host": LISTED}]}, "page of listed"),
            "other": ({"checks": [{"path": "/", "host": REGISTRY}]}, None),
            "loopback": ({"host": "127.0.0.1", "health_endpoint": "/"}, None),
            "redirected": ({"checks": [{"path": away}]}, None),
        }
        for name, (fields, _) in cases.items():
            body = {"name": name, "host": CLIENT, "port": 80, **fields}
            assert _ask(*far, "POST", "/register", body)
        consul = {"HTTP": f"http://{CLIENT}/", "Interval": "1s"}
        body = {"Name": "consul", "Address": CLIENT, "Port": 80, "Check": consul}
        assert _ask(*far, "PUT", "/v1/agent/service/register", body)
        cases["consul"] = ({}, "page of client")

        for name, (_, page) in cases.items():
            path = f"/services/{name}?status=unhealthy"
            wait_until(lambda path=path: ": 503" in _ask(*far, "GET", path), name)
            shown = _ask(*far, "GET", f"/why?q={name}")
            assert set(re.findall(r"page of \w+", shown)) == {page} - {None}, name
        assert "page of" not in _ask(*far, "GET", "/history")

        post = {"path": "/", "method": "POST", "host": "127.0.0.1", "failures": 1}
        body = {"name": "post", "host": CLIENT, "port": 80, "checks": [post]}
        assert _ask(*far, "POST", "/register", body)
        path = "/services/post?status=all"
        wait_until(lambda: "only GET or HEAD" in _ask(*far, "GET", path), "the refusal")

    assert "page of" not in (tmp_path / "a.log").read_text()
