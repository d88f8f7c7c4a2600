"""The jobs that save and restore snapshots."""

import asyncio
import copy
import os
import re
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import CliRunner

from registry.commands.root import root
from tests.k8s.manifests import (
    K8S,
    NEWEST,
    OLDEST,
    Document,
    Manifests,
    render,
    render_with,
    schema_mistakes,
)
from tests.k8s.mistakes import mistakes_in
from tests.support.api.harness import running

pytestmark = pytest.mark.slow

Harm = Callable[[Manifests], object]
NAME = "service-registry-backup"


@pytest.fixture(scope="module")
def with_backup(tmp_path_factory: pytest.TempPathFactory) -> Manifests:
    """Render one with the job that saves snapshots."""
    return render_with("prod", ("backup",), tmp_path_factory.mktemp("backup"))


def _found(manifests: Manifests, kind: str) -> Document:
    found = manifests.find(kind, NAME)
    assert found is not None
    return found


def _job(manifests: Manifests) -> Document:
    job: Document = _found(manifests, "CronJob")["spec"]
    return job


def _job_template(manifests: Manifests) -> Document:
    template: Document = _job(manifests)["jobTemplate"]["spec"]["template"]
    return template


JOB_HARMS: dict[str, tuple[Harm, str]] = {
    "two at once": (
        lambda m: _job(m).update(concurrencyPolicy="Allow"),
        "two of them may write at once",
    ),
    "no end": (
        lambda m: _job(m)["jobTemplate"]["spec"].pop("activeDeadlineSeconds"),
        "it has no deadline",
    ),
    "a replica by its labels": (
        lambda m: _job_template(m)["metadata"]["labels"].update(
            {"app.kubernetes.io/component": "replica"}
        ),
        "sends requests to CronJob",
    ),
    "a volume that does not exist": (
        lambda m: m.documents.remove(_found(m, "PersistentVolumeClaim")),
        "no PersistentVolumeClaim",
    ),
    "root": (
        lambda m: _job_template(m)["spec"]["securityContext"].pop("runAsNonRoot"),
        "runAsNonRoot",
    ),
}


@pytest.mark.parametrize("name", JOB_HARMS)
def test_each_mistake_in_the_backup_job_is_found(
    with_backup: Manifests, name: str
) -> None:
    harm, expected = JOB_HARMS[name]
    harmed = Manifests(copy.deepcopy(with_backup.documents))
    harm(harmed)
    harmed = Manifests(harmed.documents)

    assert any(expected in mistake for mistake in mistakes_in(harmed))


@pytest.fixture(scope="module")
def restore() -> Manifests:
    """Render what is applied by hand."""
    return render(K8S / "restore")


def test_the_restored_volume_is_that_of_the_first_replica(
    with_backup: Manifests, restore: Manifests
) -> None:
    (replicas,) = with_backup.servers()
    (job,) = restore.jobs()
    (template,) = replicas.maker["spec"]["volumeClaimTemplates"]
    volume = f"{template['metadata']['name']}-{replicas.maker['metadata']['name']}-0"
    together = Manifests([*with_backup.documents, *restore.documents])

    assert restore.find("PersistentVolumeClaim", volume)
    assert job.spec["securityContext"] == replicas.spec["securityContext"]
    assert list(mistakes_in(together)) == []
    for version in (OLDEST, NEWEST):
        assert schema_mistakes(restore, version) == []


@pytest.fixture(scope="module")
def recover() -> Manifests:
    """Render what is applied when one volume is left."""
    return render(K8S / "recover")


def test_only_the_job_uses_the_survivors_volume(
    with_backup: Manifests, restore: Manifests, recover: Manifests
) -> None:
    (job,) = recover.jobs()
    claims = [one for _, one in restore.of("PersistentVolumeClaim")]
    together = Manifests([*with_backup.documents, *claims, *recover.documents])

    assert [one["kind"] for one in recover.documents] == ["Job"]
    assert job.maker["spec"]["backoffLimit"] > 0
    assert list(mistakes_in(together)) == []
    for version in (OLDEST, NEWEST):
        assert schema_mistakes(recover, version) == []


async def test_all_jobs_use_the_same_backup_volume(
    with_backup: Manifests, restore: Manifests, recover: Manifests, tmp_path: Path
) -> None:
    jobs = [*with_backup.jobs(), *restore.jobs(), *recover.jobs()]
    backups, data = tmp_path / "backups", tmp_path / "data"
    backups.mkdir()
    async with running() as harness:
        await harness.register()
        here = {
            "/backups": str(backups),
            "/data": str(data),
            "http://service-registry:8100": harness.url,
        }
        for job in jobs:
            arguments = [here.get(w, w) for w in job.spec["containers"][0]["args"]]
            done = await asyncio.to_thread(CliRunner().invoke, root, arguments)
            assert done.exit_code == 0, done.output

    (saved,) = os.listdir(backups)
    assert re.fullmatch(r"service-registry-\d{8}T\d{6}Z\.snap", saved)
    assert "1 services, 1 instances" in done.output
    assert "start it again, and nothing is lost" in done.output
