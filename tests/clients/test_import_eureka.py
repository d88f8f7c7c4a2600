"""A service moves here from Netflix's Eureka server, and callers of both find it."""

import json
import signal
import sys

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.eureka_server import SERVER, eureka_server
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import Program
from bench.launchers.waiting import wait_until
from tests.clients.running import installed
from tests.clients.site import Site
from tests.support.pages import TOP
from tests.support.processes.signals import heard

pytestmark = pytest.mark.clients

SHOP = """
import signal, sys
from py_eureka_client import eureka_client

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
eureka_client.init(
    eureka_server=sys.argv[1] + "/eureka",
    app_name="shop",
    instance_host="127.0.0.1",
    instance_ip="127.0.0.1",
    instance_port=int(sys.argv[2]),
    metadata={"colour": "blue"},
    renewal_interval_in_secs=1,
    duration_in_secs=15,
    should_discover=False,
)
try:
    signal.pause()
finally:
    eureka_client.stop()
"""
COPY, EXPORT = "registry-import", "registry-export"


def shown(url: str) -> list[tuple[int, str, str]]:
    """Return the port, the status and the import's mark of each instance."""
    reply = ask(url, "/eureka/apps/", headers={"Accept": "application/json"})
    applications = json.loads(reply.body)["applications"]["application"]
    found = []
    for one in (one for each in applications for one in each["instance"]):
        assert one["metadata"]["colour"] == "blue"
        marks = "".join(one["metadata"].keys() & {COPY, EXPORT})
        found.append((one["port"]["$"], one["status"], marks))
    return sorted(found)


def wait_shown(url: str, *expected: tuple[int, str, str]) -> None:
    wait_until(lambda: shown(url) == sorted(expected), f"{expected} at {url}")


def override(url: str, method: str, port: int, status: str) -> None:
    path = f"/eureka/apps/SHOP/{LOOPBACK}:shop:{port}/status?value={status}"
    assert ask(url, path, method=method).status == 200


def test_service_moves_while_callers_of_both_registries_find_it(site: Site) -> None:
    installed(SERVER)
    library = str(installed("eureka-python"))
    staying, moving = site.ports.take(), site.ports.take()

    def shop(url: str, port: int) -> Program:
        return site.run(sys.executable, "-c", SHOP, url, str(port), PYTHONPATH=library)

    with (
        process_cluster(site.folder, size=1) as cluster,
        eureka_server(site.folder) as there,
    ):
        here = cluster.urls[0]
        shop(there, staying)
        before = shop(there, moving)
        with heard():
            importing = site.run(
                *(sys.executable, "-m", "registry", "import", there, "--url", here),
                *("--follow", "--both-ways"),
                PYTHONPATH=str(TOP),
            )
        wait_shown(here, (staying, "UP", COPY), (moving, "UP", COPY))

        override(there, "PUT", staying, "OUT_OF_SERVICE")
        before.process.send_signal(signal.SIGTERM)
        before.assert_succeeds()
        shop(here, moving)
        wait_shown(here, (staying, "OUT_OF_SERVICE", COPY), (moving, "UP", ""))
        wait_shown(there, (staying, "OUT_OF_SERVICE", ""), (moving, "UP", EXPORT))

        override(there, "DELETE", staying, "UP")
        override(here, "PUT", moving, "OUT_OF_SERVICE")
        wait_shown(here, (staying, "UP", COPY), (moving, "OUT_OF_SERVICE", ""))
        wait_shown(there, (staying, "UP", ""), (moving, "DOWN", EXPORT))
        override(here, "DELETE", moving, "UP")
        wait_shown(there, (staying, "UP", ""), (moving, "UP", EXPORT))

        importing.process.send_signal(signal.SIGINT)
        importing.assert_succeeds()
        wait_shown(there, (staying, "UP", ""))
        assert (moving, "UP", "") in shown(here)
