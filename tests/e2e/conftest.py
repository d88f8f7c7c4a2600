"""Fixtures of the end-to-end tests: a running cluster, a wheel, a closed port."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.ports import ReservedPorts
from tests.support.machine.installed import build_wheel


@pytest.fixture(scope="session")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the distribution once for all that install it."""
    return build_wheel(tmp_path_factory.mktemp("wheel"))


@pytest.fixture(scope="module")
def _replicas(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    folder = tmp_path_factory.mktemp("cluster")
    with process_cluster(folder, with_key=True, start=False) as replicas:
        yield replicas


@pytest.fixture
def cluster(_replicas: ProcessCluster) -> ProcessCluster:
    """Return the module's three replicas, which share a key, when all are ready."""
    _replicas.start()
    return _replicas


@pytest.fixture(scope="module")
def closed_port() -> Iterator[int]:
    """Return a port of loopback where nothing listens during the module's tests.

    Addresses that a replica or a client connects to must belong to the test.
    """
    ports = ReservedPorts()
    yield ports.take()
    ports.close()
