"""`registry run` shows the registry's warnings about what its user has chosen."""

import socket
import sys
from contextlib import closing
from pathlib import Path

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.ports import LOOPBACK, ReservedPorts
from tests.support.pages import Shell

pytestmark = pytest.mark.e2e

ENDS_WHEN_LISTED = """
import socket, sys, time, urllib.request
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
for _ in range(1000):
    if b"service_id" in urllib.request.urlopen(sys.argv[2] + "/services/web").read():
        sys.exit()
    time.sleep(0.05)
sys.exit("never listed")
"""


def test_run_warns_only_of_a_given_ttl_and_a_taken_port(tmp_path: Path) -> None:
    shell = Shell(tmp_path)
    with (
        process_cluster(tmp_path, size=1) as cluster,
        closing(ReservedPorts()) as ports,
    ):
        (url,), port = cluster.urls, ports.take()
        run = f"registry run --url {url} --name web --host {LOOPBACK} --port {port}"
        service = f"{sys.executable} -c '{ENDS_WHEN_LISTED}' {port} {url} 2>&1"

        said = shell.run(f"{run} --check tcp -- {service}")
        assert "warns" not in said
        assert "another program" not in said
        assert "15 counts as" in shell.run(f"{run} --check tcp --ttl 15 -- {service}")
        with socket.create_server((LOOPBACK, port)):
            assert "another program has port" in shell.run(f"{run} -- true 2>&1")
