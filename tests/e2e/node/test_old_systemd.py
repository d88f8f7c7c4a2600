"""A replica under the filter of system calls that RHEL 8 makes of our unit."""

import signal
import sys
from pathlib import Path

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.replica import COMMAND, TOP
from tests.support.processes.duties import register

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux has seccomp"),
]

FILTERED = (sys.executable, "-m", "tests.support.processes.filtered")
SLOWER = "System call filter forbids uvloop; using a slower event loop"


def error_of_the_unit() -> str:
    unit = (TOP / "deploy/service-registry.service").read_text()
    return unit.partition("\nSystemCallErrorNumber=")[2].partition("\n")[0]


@pytest.mark.parametrize(
    ("error", "is_slower"),
    [(error_of_the_unit(), False), ("", True)],
    ids=["this unit", "the unit of 0.3.0"],
)
def test_replica_runs_although_the_filter_does_not_know_io_uring(
    tmp_path: Path, error: str, is_slower: bool
) -> None:
    with process_cluster(tmp_path, size=1, start=False) as cluster:
        (replica,) = cluster
        replica.command = (*FILTERED, error, *COMMAND)
        replica.start()
        cluster.wait_ready()
        register(replica.url, "shop", "10.0.0.9", 9000)

        assert "10.0.0.9" in str(ask(replica.url, "/services/shop").json)
        assert bool(replica.logged(SLOWER)) == is_slower
        replica.send(signal.SIGTERM)
        assert replica.wait() == 0
