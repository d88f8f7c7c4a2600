"""A probe has no more rights than the client that registered it."""

import json
import sys

import pytest

from tests.support.machine.lan import lan
from tests.support.processes.replica import COMMAND, ReplicaProcess
from tests.support.processes.waiting import wait_for, wait_until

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
