"""The tests of names share their replicas, as starting one costs most time."""

from collections.abc import Iterator

import pytest

from tests.surface.replica import Replica, running_replica


@pytest.fixture(scope="session")
def replica(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Replica]:
    with running_replica(tmp_path_factory.mktemp("replica")) as running:
        yield running


@pytest.fixture(scope="session")
def replica_url(replica: Replica) -> str:
    return replica.url
