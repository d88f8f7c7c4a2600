"""What the client's docstrings show, done against a real replica."""

import asyncio
import doctest
import importlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from registry.client import AsyncRegistry, Registry, ServiceRegistryClient, loop_thread

pytestmark = pytest.mark.e2e

NAMES = {
    "asyncio": asyncio,
    "AsyncRegistry": AsyncRegistry,
    "Registry": Registry,
    "ServiceRegistryClient": ServiceRegistryClient,
}


@pytest.fixture(scope="module")
def replica(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """Run one for all examples."""
    folder: Path = tmp_path_factory.mktemp("examples")
    with process_cluster(folder, size=1) as running:
        yield running


@pytest.mark.parametrize("name", ["aio", "blocking", "seed"])
def test_the_examples_are_true(
    replica: ProcessCluster, name: str, closed_port: int
) -> None:
    module = importlib.import_module(f"registry.client.{name}")
    names = NAMES | {"URLS": replica.urls}
    runner = doctest.DocTestRunner()
    for test in doctest.DocTestFinder().find(module, extraglobs=names):
        for example in test.examples:
            # The replica checks it, so the address must be one of this test.
            service = f'"127.0.0.1", {closed_port}'
            example.source = example.source.replace('"my-service", 8500', service)
            example.want = example.want.replace("8500", str(closed_port))
        runner.run(test)
    loop_thread.shared().end()  # The seed's client has no `close`.
    failed, tried = runner.summarize()

    assert tried > 0
    assert failed == 0
