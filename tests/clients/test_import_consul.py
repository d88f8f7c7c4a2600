"""`registry import` from a real Consul to real replicas."""

import json
import subprocess
import sys
from contextlib import ExitStack
from typing import Any

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.replica import environment
from bench.launchers.waiting import wait_until
from tests.clients.consul_server import start_consul
from tests.clients.running import installed
from tests.clients.site import Site
from tests.support.pages import TOP

pytestmark = pytest.mark.clients

END_S = 60.0
EXCLUSIVE = {"SERVICE_REGISTRY_EXCLUSIVE_ADDRESS": "replace"}


def put(url: str, path: str, body: object = None) -> None:
    reply = ask(url, f"/v1/agent/{path}", method="PUT", body=body)
    assert reply.status == 200, reply.body


def passing(url: str) -> list[str]:
    return sorted(
        one["Service"]["ID"]
        for name in ("pg", "exporter", "target")
        for one in json.loads(ask(url, f"/v1/health/service/{name}?passing").body)
    )


def imported(there: str, here: list[str]) -> dict[str, int]:
    """Import once; return how many instances have each result."""
    command = [sys.executable, "-m", "registry", "import", there, "--output", "json"]
    done = subprocess.run(
        [*command, "--url", ",".join(here)],
        cwd=TOP, env=environment({}), capture_output=True, timeout=END_S, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done
    told: dict[str, list[Any]] = json.loads(done.stdout)
    return {result: len(found) for result, found in told.items() if found}


def test_every_instance_arrives_and_follows_its_node(site: Site) -> None:
    program = installed("conda") / "bin" / "consul"
    assert program.exists(), "run `make install-clients` again"
    with (
        process_cluster(site.folder, settings=lambda _: EXCLUSIVE) as cluster,
        ExitStack() as stack,
    ):
        there = start_consul(program, site.folder, site.ports, site.ports.take(), stack)
        for name, role, status in (
            ("pg", "master", "passing"),
            ("pg", "replica", "critical"),
            ("exporter", "exporter", "passing"),
        ):
            check = {"TTL": "10m", "Status": status}
            body = {"Name": name, "ID": f"pg-{role}", "Port": 5432, "Check": check}
            put(there, "service/register", body | {"Tags": [role]})
        for number in range(100):
            target = {"Name": "target", "ID": f"t{number}", "Meta": {"n": f"{number}"}}
            put(there, "service/register", target)
        wait_until(lambda: len(passing(there)) == 102, "the catalog of Consul")
        here, expected = cluster.urls[0], passing(there)

        assert imported(there, cluster.urls) == {"copied": 103}
        assert passing(here) == expected
        disk = {"Name": "disk", "TTL": "10m", "Status": "critical"}
        for begin, body_of_begin, end in (
            ("maintenance?enable=true", None, "maintenance?enable=false"),
            ("check/register", disk, "check/deregister/disk"),
        ):
            put(there, begin, body_of_begin)
            wait_until(lambda: passing(there) == [], "the failure of the node")
            assert imported(there, cluster.urls) == {"known": 103}
            assert passing(here) == []
            put(there, end)
            wait_until(lambda: passing(there) == expected, "the node's recovery")
            assert imported(there, cluster.urls) == {"known": 103}
            assert passing(here) == expected
