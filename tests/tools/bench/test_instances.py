"""The fake instances, by which benchmarks and tests judge health checks."""

import sys
from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path

import pytest

from bench.fakes.instances import FakeInstances, Seen, fake_instances, host
from bench.peers.processes import certificate
from registry.support.outbound import client_tls

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")


def check(
    fakes: FakeInstances, number: int, times: int = 1, timeout_s: float = 30.0
) -> None:
    where = host(number), fakes.port
    connection = (
        HTTPSConnection(*where, timeout=timeout_s, context=client_tls.unverified())
        if fakes.scheme == "https"
        else HTTPConnection(*where, timeout=timeout_s)
    )
    with closing(connection):
        for _ in range(times):
            connection.request("GET", "/health")
            assert connection.getresponse().read() == b"ok"


@pytest.mark.parametrize("has_tls", [False, True])
@pytest.mark.parametrize(("keeps", "connections"), [(False, 4), (True, 2)])
def test_checks_connections_and_gaps_are_counted(
    tmp_path: Path, has_tls: bool, keeps: bool, connections: int
) -> None:
    tls = certificate(tmp_path) if has_tls else None
    with fake_instances(keeps_connections=keeps, tls=tls) as fakes:
        check(fakes, 254, times=3)
        check(fakes, 99_999)
        seen = fakes.take()
        assert (seen.checks, seen.connections) == (4, connections)
        assert (len(seen.gaps_s), len(seen.waits_s)) == (2, 2)
        assert fakes.take().checks == 0


def test_only_the_chosen_instances_hang() -> None:
    with fake_instances() as fakes:
        fakes.hang([1])
        with pytest.raises(TimeoutError):
            check(fakes, 1, timeout_s=0.2)
        check(fakes, 2)
        fakes.hang([])
        check(fakes, 1)
        seen = fakes.take()
        assert (seen.checks, seen.unanswered) == (2, 1)


def test_a_check_that_never_came_is_late() -> None:
    assert Seen(10.0, 2, 2, 0, gaps_s=[10.0, 13.0], waits_s=[1.0, 14.0]).late(12.0) == 2
