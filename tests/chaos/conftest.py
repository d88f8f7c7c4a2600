"""Three replicas in containers, which the tests of a module share."""

from collections.abc import Iterator

import pytest

from tests.programs.chaos.beds.containers import ContainerBed, container_bed
from tests.support.container_asking import SERVICE
from tests.support.processes.duties import listed


@pytest.fixture(scope="module")
def bed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ContainerBed]:
    """Run three replicas in containers for the tests of a module."""
    with container_bed(tmp_path_factory.mktemp("bed")) as running:
        yield running


@pytest.fixture
def healed(bed: ContainerBed) -> Iterator[None]:
    """Put right what a test has done, and judge: nothing acknowledged is lost."""
    before = listed(bed.url("a"), SERVICE)
    yield
    bed.heal()
    for node_id in bed.node_ids:
        bed.resume(node_id)
        bed.feed(node_id)
        bed.mend_disk(node_id)
        bed.start(node_id)
    bed.wait_ready()
    for node_id in bed.node_ids:
        assert listed(bed.url(node_id), SERVICE) >= before
