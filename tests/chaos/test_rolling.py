"""A rolling upgrade under load: clients notice nothing."""

import shutil
from pathlib import Path

import pytest

from bench.launchers.waiting import wait_until
from tests.programs.chaos.beds import container_engine
from tests.programs.chaos.beds.containers import ContainerBed
from tests.programs.chaos.rolling import WRITES, rolling
from tests.support.processes import newer_registry
from tests.support.processes.duties import register

pytestmark = [pytest.mark.docker, pytest.mark.before_release]

NEWER_IMAGE = "service-registry-newer:test"


@pytest.fixture(scope="module")
def newer_image(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Build the next version's image from this one's."""
    container_engine.build_images()
    folder = tmp_path_factory.mktemp("newer")
    source = Path(newer_registry.__file__)
    shutil.copy(source, folder)
    command = f'["python", "/opt/{source.name}"]'
    (folder / "Dockerfile").write_text(
        f"FROM {container_engine.IMAGE}\n"
        f"COPY {source.name} /opt/\n"
        f'ENTRYPOINT {command}\nCMD ["serve"]\n'
    )
    container_engine.build(NEWER_IMAGE, folder)
    return NEWER_IMAGE


def registry(bed: ContainerBed, node_id: str, *words: str) -> tuple[int, str]:
    """Run a command beside a replica, which takes some from nowhere else."""
    code, output = bed.nodes[node_id].container.exec_run(["registry", *words])
    return code, output.decode()


def drain(bed: ContainerBed, node_id: str) -> tuple[int, str]:
    """Ask for what needs the newer schema in the newer version."""
    return registry(bed, node_id, "drain", "--host", "10.2.2.0")


def test_clients_notice_no_rolling_upgrade(bed: ContainerBed, newer_image: str) -> None:
    for number in range(3):
        register(bed.url("a"), "drained", f"10.2.2.{number}", 80, ttl_seconds=0)
    with rolling(bed) as under_way:
        for node_id in bed.node_ids:
            with under_way.away(bed, node_id):
                bed.replace(node_id, newer_image)
            assert "(upgrade_pending)" in drain(bed, node_id)[1]
        assert registry(bed, "b", "upgrade", "finalize")[0] == 0
        assert drain(bed, "a")[0] == 0
        under_way.load.wait_acknowledged(WRITES)

    # Back again: the log holds what the old version does not know.
    bed.replace("b", container_engine.IMAGE)
    wait_until(lambda: bed.nodes["b"].has_ended, "the end of the old version")
    assert b"upgrade this replica" in bed.nodes["b"].logs
    bed.nodes["b"].make(newer_image)
    bed.wait_ready()
    under_way.load.verify(bed.url("b"))
