"""From the shared key to certificates and back, by `apply` and `rollout undo`."""

import copy
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.launchers.certificates import Authority
from cluster.transport.keys import generate_key
from registry.commands.root import root
from tests.k8s.applying import applied
from tests.k8s.manifests import (
    K8S,
    Document,
    Manifests,
    render,
    render_with,
    volume_files,
)

pytestmark = pytest.mark.slow

POD = "service-registry-1"
KEY_SECRET = "service-registry-raft"
KEY_SETTING = "SERVICE_REGISTRY_RAFT_KEY_FILE"
TLS_SETTING = "SERVICE_REGISTRY_RAFT_TLS_CERT_FILE"


@pytest.fixture(scope="module")
def versions(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Manifests]:
    """Render the manifests with the key alone, and with certificates."""
    both = render_with("prod", ("raft-tls",), tmp_path_factory.mktemp("raft-tls"))
    # An earlier version of the component removed the key.
    earlier = Manifests(copy.deepcopy(both.documents))
    container, volume = _container(earlier), _volume(earlier)
    container["env"] = [one for one in container["env"] if one["name"] != KEY_SETTING]
    volume["projected"]["sources"].pop()
    return {"key": render(K8S / "overlays" / "prod"), "both": both, "earlier": earlier}


def _spec(manifests: Manifests) -> Document:
    (pods,) = manifests.servers()
    spec: Document = pods.maker["spec"]["template"]["spec"]
    return spec


def _container(manifests: Manifests) -> Document:
    container: Document = _spec(manifests)["containers"][0]
    return container


def _volume(manifests: Manifests) -> Document:
    (volume,) = [v for v in _spec(manifests)["volumes"] if v["name"] == "raft-key"]
    return dict(volume)


@pytest.mark.parametrize(
    ("live", "last", "new", "files"),
    [
        pytest.param("key", "key", "both", {KEY_SETTING, TLS_SETTING}, id="added"),
        pytest.param("both", "both", "key", {KEY_SETTING}, id="removed"),
        pytest.param(
            "key", "both", "both", {KEY_SETTING, TLS_SETTING}, id="added, undone, added"
        ),
        pytest.param(
            "both", "key", "key", {KEY_SETTING}, id="removed, undone, removed"
        ),
        pytest.param(
            "key", "earlier", "earlier", {TLS_SETTING}, id="earlier one, undone, added"
        ),
        pytest.param("earlier", "earlier", "both", {TLS_SETTING}, id="no key any more"),
    ],
)
def test_replicas_start_with_what_apply_gives_them(
    versions: dict[str, Manifests],
    live: str,
    last: str,
    new: str,
    files: set[str],
    tmp_path: Path,
) -> None:
    result = applied(versions[live], versions[last], versions[new])
    secrets = _secrets(tmp_path)
    if (live, last) == ("earlier", "earlier"):
        del secrets[KEY_SECRET]
    volume = _volume(result)
    needed = {name for name, _, is_optional in volume_files(volume) if not is_optional}
    assert needed <= secrets.keys()
    environ = _environ(result, _mounted(volume, secrets, tmp_path / "raft"))

    assert {name for name in files if Path(environ[name]).exists()} == files
    missing = {KEY_SETTING, TLS_SETTING} - files
    assert not any(Path(environ.get(name, "")).is_file() for name in missing)
    checked = CliRunner().invoke(root, ["config", "check"], env=environ)
    assert checked.stdout == "the configuration is good\n"


def test_renewed_authorities_keep_their_keys(tmp_path: Path) -> None:
    """Since version 1.18 cert-manager makes a new key if it is not told otherwise."""
    made = render_with("prod", ("raft-tls", "tls"), tmp_path)
    authorities = [one for one in made.documents if one.get("spec", {}).get("isCA")]

    assert len(authorities) == 2
    policies = {one["spec"]["privateKey"]["rotationPolicy"] for one in authorities}
    assert policies == {"Never"}


def _secrets(folder: Path) -> dict[str, dict[str, str]]:
    """Make the key and the certificates."""
    authority = Authority(folder)
    made = {KEY_SECRET: {"raft.key": generate_key()}}
    for n in range(3):
        tls = authority.issue(str(n), dns=(f"service-registry-{n}",))
        files = {
            "tls.crt": tls.cert_file,
            "tls.key": tls.key_file,
            "ca.crt": tls.ca_file,
        }
        made[f"{KEY_SECRET}-{n}"] = {key: f.read_text() for key, f in files.items()}
    return made


def _mounted(
    volume: Document, secrets: dict[str, dict[str, str]], folder: Path
) -> Path:
    """Write the volume's files as the kubelet does."""
    for secret, path, _ in volume_files(volume):
        for key, text in secrets.get(secret, {}).items():
            file = folder / (path or key)
            if path is None or file.name == key:
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_text(text)
                file.chmod(0o600)
    return folder


def _environ(manifests: Manifests, mounted: Path) -> dict[str, str]:
    """Return the settings of the pod that say who it is, with the files' real paths."""
    wanted = "SERVICE_REGISTRY_RAFT_", "SERVICE_REGISTRY_PEERS"
    return {"SERVICE_REGISTRY_NODE_ID": POD} | {
        one["name"]: one["value"]
        .replace("$(SERVICE_REGISTRY_NODE_ID)", POD)
        .replace("/run/secrets/raft", str(mounted))
        for one in _container(manifests)["env"]
        if one["name"].startswith(wanted)
    }
