"""The manual's commands for kustomize name what exists. No cluster runs them here."""

import os
import re
import subprocess
from pathlib import Path

import click
import pytest
import yaml

from deploy.version import VERSION
from registry.commands.root import root
from registry.config.load import load
from tests.k8s.manifests import K8S, Manifests, render, render_with
from tests.support.pages import block_with

pytestmark = pytest.mark.slow

RECOVERY = "docs/operations/recovery.md"
_, JOBS = (K8S.parent / RECOVERY).read_text().split("\n## Commands for kustomize\n")
PAGE = (K8S.parent / "docs/operations/kustomize.md").read_text() + JOBS
BLOCKS = [part.partition("```")[0] for part in PAGE.split("```bash\n")[1:]]
_COMMAND = re.compile(
    r"(?:^|-- |/dev/stdin |`)registry ([a-z][^`#|&<\n]*)", re.MULTILINE
)
_OBJECT = re.compile(r"\b(?:data-)?service-registry-[a-z0-9-]+")
_BIND = re.compile(r"`(SERVICE_REGISTRY_[A-Z_]*BIND)=([^`]+)`")
_FOLDER = re.compile(r"k8s/[a-z0-9/.-]+[a-z]")


def read(command: click.Command, words: list[str]) -> str:
    """Return a command's name, having read its arguments. Raises ClickException."""
    if not isinstance(command, click.Group) or not words:
        command.make_context(command.name, list(words), resilient_parsing=not words)
        return str(command.name)
    context = command.make_context(command.name, list(words))
    _, found, others = command.resolve_command(context, words)
    assert found is not None
    return f"{command.name} {read(found, others)}"


@pytest.mark.parametrize("line", sorted(set(_COMMAND.findall(PAGE))))
def test_each_registry_command_exists(line: str) -> None:
    words = line.partition(" > ")[0].split()

    assert f"{root.name} {line}".startswith(read(root, words))


def test_each_folder_and_file_is_there() -> None:
    """Commands run in the repository's top folder."""
    named = set(_FOLDER.findall(PAGE))

    assert {name for name in named if not (K8S.parent / name).exists()} == set()
    assert "k8s/recover" in named


def test_each_named_object_is_in_a_manifest(tmp_path: Path) -> None:
    installed = render_with("prod", ("backup", "tokens"), tmp_path).documents
    jobs = [d for f in ("restore", "recover") for d in render(K8S / f).documents]
    made = Manifests([*installed, *jobs])
    names = {document["metadata"]["name"] for document in made.documents}
    for pods in made.servers():
        replicas = {f"service-registry-{n}" for n in range(5)}
        claims = pods.maker["spec"]["volumeClaimTemplates"]
        names |= replicas
        names |= {f"{c['metadata']['name']}-{one}" for c in claims for one in replicas}
        names |= {v["secret"]["secretName"] for v in pods.spec["volumes"][1:]}
    named = {name for block in BLOCKS for name in _OBJECT.findall(block)}

    assert named - names == set()
    assert "data-service-registry-2" in named


def test_the_overlay_of_a_user_has_its_settings_and_image(tmp_path: Path) -> None:
    overlay = block_with("yaml", "configMapGenerator", "docs/operations/kustomize.md")
    own = overlay.replace("../k8s", os.path.relpath(K8S, tmp_path.resolve()))
    (tmp_path / "kustomization.yaml").write_text(own)
    manifests = render(tmp_path)

    (settings,) = [made["data"] for _, made in manifests.of("ConfigMap")]
    assert settings["SERVICE_TTL"] == "60"
    assert settings["SERVICE_REGISTRY_EXCLUSIVE_ADDRESS"] == "replace"
    images = {pods.spec["containers"][0]["image"] for pods in manifests.pods()}
    assert images == {f"YOUR.REGISTRY/service-registry:{VERSION}"}


# The log of a job is empty at first, as the kubelet takes a pod that starts for ended.
KUBECTL = """#!/bin/sh
printf '%s\\n' "$*" >> "$CALLS"
case "$*" in *"$FAILS"*) exit 1;; esac
case "$*" in *" logs "*) [ "$(grep -c ' logs ' "$CALLS")" = 1 ] || echo whole;; esac
"""


class NotingKubectl:
    """Runs a block of the page with a `kubectl` that only notes its arguments."""

    def __init__(self, folder: Path) -> None:
        self._log = folder / "calls"
        self._path = f"{folder}{os.pathsep}{os.environ['PATH']}"
        for name, script in (("kubectl", KUBECTL), ("sleep", "#!/bin/sh\n")):
            (folder / name).write_text(script)
            (folder / name).chmod(0o700)

    def paste(self, block: str, fails: str = "nothing") -> list[str]:
        """Return the calls, of which those that contain ``fails`` fail."""
        self._log.write_text("")
        environ = {"PATH": self._path, "CALLS": str(self._log), "FAILS": fails}
        subprocess.run(["bash", "-c", block], env=environ, check=False, timeout=60)
        return self._log.read_text().splitlines()


@pytest.mark.parametrize("job", ["recover", "restore"])
def test_replicas_start_only_after_their_job_has_succeeded(
    job: str, tmp_path: Path
) -> None:
    block = block_with("bash", f"apply -k k8s/{job}", RECOVERY)
    kubectl = NotingKubectl(tmp_path)
    calls = kubectl.paste(block)

    scaled = [call.split()[-1] for call in calls if " scale " in call]
    assert scaled == ["--replicas=0", "--replicas=3"]
    assert calls[-1].endswith("--replicas=3")
    assert "--for=jsonpath" in calls[-3 if job == "restore" else -4]
    assert [" logs " in call for call in calls].count(True) == 2 + (job == "restore")
    for fails in ("--for=delete", "delete pvc", "apply", "--for=jsonpath"):
        stopped = kubectl.paste(block, fails)
        assert fails in stopped[-1]
        # The commands of a pipe start in any order.
        assert sorted(stopped) == sorted(calls[: len(stopped)])


@pytest.mark.parametrize("fails", ["patch", "create", "--for=jsonpath"])
def test_a_restore_touches_no_replica_unless_its_trial_has_succeeded(
    fails: str, tmp_path: Path
) -> None:
    block = block_with("bash", "apply -k k8s/restore", RECOVERY)
    calls = NotingKubectl(tmp_path).paste(block, fails)

    assert any(fails in call for call in calls)
    assert not [call for call in calls if " scale " in call or "delete pvc" in call]


@pytest.mark.parametrize("job", ["recover", "restore"])
def test_volumes_of_removed_replicas_do_not_survive_their_cluster(job: str) -> None:
    block = block_with("bash", f"apply -k k8s/{job}", RECOVERY)

    assert {f"data-service-registry-{n}" for n in (1, 2, 3, 4)} <= set(block.split())


@pytest.mark.parametrize("job", ["recover", "restore"])
def test_the_steps_can_be_repeated_after_a_failed_job(job: str) -> None:
    """Its pod uses the claim, which would wait for ever to be deleted."""
    block = block_with("bash", f"apply -k k8s/{job}", RECOVERY)

    assert block.index("delete job --ignore-not-found") < block.index("delete pvc")


def test_the_trial_restore_mounts_no_volume_of_a_replica() -> None:
    block = block_with("bash", "trial=", RECOVERY)
    made = block[block.index("trial=") :].partition(" &&\n")[0]
    script = f'{made}; printf %s "$job"'
    job = yaml.safe_load(
        subprocess.check_output(["bash", "-c", script], cwd=K8S.parent, timeout=60)
    )

    data, backups = job["spec"]["template"]["spec"]["volumes"]
    assert data == {"name": "data", "emptyDir": {}}
    assert backups["persistentVolumeClaim"] == {"claimName": "service-registry-backup"}


def test_no_command_waits_for_a_success_that_cannot_come() -> None:
    """This condition does not end the wait when the job fails."""
    assert "condition=complete" not in PAGE


@pytest.mark.parametrize("number", [4, 3])
def test_a_replica_is_removed_only_when_its_pod_is_gone(
    number: int, tmp_path: Path
) -> None:
    remove = f"member remove service-registry-{number}"
    block = block_with("bash", remove, "docs/operations/kustomize.md")
    kubectl = NotingKubectl(tmp_path)
    scaled, waited, removed = kubectl.paste(block)

    assert scaled.endswith(f"--replicas={number}")
    assert waited.endswith(f"pod/service-registry-{number}")
    assert removed.endswith(remove)
    assert kubectl.paste(block, "--for=delete") == [scaled, waited]


def test_the_settings_for_ipv6_listen_there(tmp_path: Path) -> None:
    peers = ",".join(f"{name}={name}.headless:8101" for name in "abc")
    pod = {
        "SERVICE_REGISTRY_NODE_ID": "a",
        "SERVICE_REGISTRY_PEERS": peers,
        "SERVICE_REGISTRY_RAFT_KEY_FILE": "raft.key",
        "SERVICE_REGISTRY_DATA_DIR": str(tmp_path),
    }
    config = load(pod | dict(_BIND.findall(PAGE)), directory=tmp_path).config

    assert config.bind_address == ("::", 8100)
    assert config.cluster.raft_bind == ("::", 8101)
