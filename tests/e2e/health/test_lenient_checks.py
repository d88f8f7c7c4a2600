"""A living service stays listed although its check cannot be made as it asked."""

import time

import pytest

from bench.launchers.cluster import ALONE, process_cluster
from bench.launchers.http import ask
from tests.support.processes.duties import (
    Heartbeats,
    history,
    listed,
    told,
    wait_listed,
)
from tests.support.services.small import LOOPBACK, SmallServices

pytestmark = pytest.mark.e2e

TTL_S = 2.0


def test_a_pass_at_either_port_or_a_heartbeat_proves_life(tmp_path):
    with (
        process_cluster(tmp_path, size=1) as cluster,
        SmallServices(*[LOOPBACK] * 5) as services,
    ):
        url = cluster[ALONE].url
        well, other, *failing = (services[number] for number in range(5))
        for service in failing:
            service.status = 404
        wanted = {
            "own": (well, {"kind": "http", "path": "/health", "port": failing[0].port}),
            "named": (failing[0], {"path": "/health", "port": other.port}),
            "beats": (failing[1], {"path": "/health", "port": failing[0].port}),
            "dead": (failing[2], {"script": "/check.sh"}),
        }
        for service_id, (service, check) in wanted.items():
            body = {"name": "web", "host": LOOPBACK, "port": service.port}
            body |= {"service_id": service_id, "ttl_seconds": TTL_S, "check": check}
            reply = ask(url, "/register", method="POST", body=body)
            assert "is not possible, so send heartbeats" in reply["warnings"][0]

        with Heartbeats([url], ["beats"], every_s=0.2):
            wait_listed([url], "web", {"own", "named", "beats"})
            time.sleep(TTL_S / 2)
            assert listed(url, "web") == {"own", "named", "beats"}
            assert len(history(url, "web")) == len(wanted) + 1
            probe = f"http://{LOOPBACK}:{other.port}/health"
            assert told(url, "named")["check"]["http"] == probe
            advice = f"this probe: http /health at {failing[2].address}"
            assert advice in ask(url, "/why?q=dead").body.decode()
            well.close()
            failing[2].status = 200
            wait_listed([url], "web", {"named", "beats", "dead"})
