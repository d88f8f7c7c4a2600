"""Users' overlays: other names, OpenShift, GitOps, and patches for earlier releases."""

import os
from pathlib import Path

import pytest
import yaml

from registry.config.load import ConfigMistakes, load
from tests.k8s.manifests import (
    COMPONENTS,
    K8S,
    Document,
    Manifests,
    render,
    render_with,
)
from tests.k8s.mistakes import mistakes_in
from tests.support.pages import block_with

pytestmark = pytest.mark.slow

NAMES = {"namePrefix": "blue-", "nameSuffix": "-eu", "namespace": "platform"}
RENAMED = NAMES | {"transformers": ["renamed"]}
NAME = "blue-service-registry-eu"
HEADLESS = "blue-service-registry-headless-eu"
PEERS = "SERVICE_REGISTRY_PEERS"
POD_SPEC = "/spec/template/spec"


@pytest.fixture(scope="module")
def renamed(tmp_path_factory: pytest.TempPathFactory) -> Manifests:
    return render_with(
        "prod", COMPONENTS, tmp_path_factory.mktemp("renamed"), **RENAMED
    )


@pytest.mark.parametrize(
    ("components", "scheme"), [(("backup",), "http"), (COMPONENTS, "https")]
)
def test_addresses_follow_the_names(
    components: tuple[str, ...], scheme: str, tmp_path: Path
) -> None:
    manifests = render_with("prod", components, tmp_path, **RENAMED)
    replicas, backup = manifests.pods()
    settings = replicas.environment(f"{NAME}-1", "platform")

    assert list(mistakes_in(manifests)) == []
    assert f"{NAME}-1={NAME}-1.{HEADLESS}:8101" in settings[PEERS].split(",")
    advertised = f"{scheme}://{NAME}-1.{HEADLESS}.platform.svc:8100"
    assert settings["SERVICE_REGISTRY_ADVERTISE"] == advertised
    assert backup.spec["containers"][0]["args"][-1] == f"{scheme}://{NAME}:8100"


def test_renamed_replica_names_the_missing_transformer(tmp_path: Path) -> None:
    (replicas,) = render_with("prod", (), tmp_path, **NAMES).servers()
    with pytest.raises(ConfigMistakes, match="k8s/renamed"):
        load(replicas.environment(f"{NAME}-1", "platform"))


def test_one_build_holds_two_installations_and_keeps_dollars(tmp_path: Path) -> None:
    variable = {"name": "OWN", "value": "a$$b"}
    add = {"op": "add", "path": f"{POD_SPEC}/containers/0/env/-", "value": variable}
    for name, fields in (("a", {}), ("b", RENAMED)):
        (tmp_path / name).mkdir()
        render_with(
            "prod", COMPONENTS, tmp_path / name, patches=[_patch([add])], **fields
        )
    both = render_with("prod", (), tmp_path, resources=["a", "b"]).servers()

    assert [one.spec["containers"][0]["env"][-1] for one in both] == [variable] * 2


def test_certificates_follow_the_names(renamed: Manifests) -> None:
    specs = [one["spec"] for _, one in renamed.of("Certificate")]
    names = {spec["secretName"]: spec.get("dnsNames") for spec in specs}
    ((_, monitor),) = renamed.of("ServiceMonitor")

    assert names["service-registry-tls"] == [
        "localhost",
        NAME,
        f"{NAME}.platform",
        f"{NAME}.platform.svc",
        f"{NAME}.platform.svc.cluster.local",
        f"*.{HEADLESS}.platform.svc",
    ]
    for n in range(5):
        assert names[f"service-registry-raft-{n}"] == [f"{NAME}-{n}"]
    assert monitor["spec"]["endpoints"][0]["tlsConfig"]["serverName"] == NAME


def test_certificates_find_their_renamed_issuers(renamed: Manifests) -> None:
    wanted = {one["spec"]["issuerRef"]["name"] for _, one in renamed.of("Certificate")}

    assert wanted == {one["metadata"]["name"] for _, one in renamed.of("Issuer")}


def test_a_further_overlay_may_rename(renamed: Manifests, tmp_path: Path) -> None:
    (tmp_path / "common").mkdir()
    render_with("prod", COMPONENTS, tmp_path / "common")
    outer = render_with("prod", (), tmp_path, resources=["common"], **RENAMED)

    assert outer.documents == renamed.documents


@pytest.mark.parametrize(
    ("folder", "claims"),
    [
        ("restore", [f"data-{NAME}-0", "blue-service-registry-backup-eu"]),
        ("recover", [f"data-{NAME}-0"]),
    ],
)
def test_jobs_use_the_volumes_of_the_renamed_cluster(
    folder: str, claims: list[str], tmp_path: Path
) -> None:
    own = NAMES | {"transformers": ["restore/claim-name"]}
    (job,) = render_with(folder, (), tmp_path, **own).jobs()

    assert [
        v["persistentVolumeClaim"]["claimName"] for v in job.spec["volumes"]
    ] == claims


def test_the_documented_restore_makes_the_first_replicas_claim(tmp_path: Path) -> None:
    overlay = block_with("yaml", "claim-name", "docs/operations/kustomize.md")
    own = overlay.replace("../k8s", os.path.relpath(K8S, tmp_path.resolve()))
    (tmp_path / "kustomization.yaml").write_text(own)

    assert [one["metadata"]["name"] for one in render(tmp_path).documents] == [
        "data-blue-service-registry-0",
        "blue-service-registry-restore",
    ]


@pytest.mark.parametrize(
    ("folder", "components"),
    [
        ("prod", ("backup", "openshift")),
        ("restore", ("openshift",)),
        ("recover", ("openshift",)),
    ],
)
def test_openshift_chooses_all_ids(
    folder: str, components: tuple[str, ...], tmp_path: Path
) -> None:
    text = yaml.safe_dump(render_with(folder, components, tmp_path).documents)

    assert "runAsNonRoot: true" in text
    assert [
        key for key in ("runAsUser:", "runAsGroup:", "fsGroup:") if key in text
    ] == []


def test_replicas_reach_the_dns_of_openshift(renamed: Manifests) -> None:
    assert {(5353, "UDP"), (5353, "TCP")} <= _ports_to_anywhere(renamed)


def test_only_replicas_can_ask_the_api_server(renamed: Manifests) -> None:
    replicas, backup = renamed.pods()

    assert replicas.spec["automountServiceAccountToken"]
    assert not backup.spec["automountServiceAccountToken"]
    assert {(443, "TCP"), (6443, "TCP")} <= _ports_to_anywhere(renamed)


@pytest.mark.parametrize("kind", ["Namespace", "PersistentVolumeClaim"])
def test_gitops_deletes_no_data(renamed: Manifests, kind: str) -> None:
    ((_, kept),) = renamed.of(kind)

    assert kept["metadata"]["annotations"] == {
        "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
        "kustomize.toolkit.fluxcd.io/prune": "disabled",
    }


def test_patches_by_position_find_what_earlier_releases_had(tmp_path: Path) -> None:
    released = {
        "containers/0/env": [
            "SERVICE_REGISTRY_NODE_ID",
            "POD_NAMESPACE",
            PEERS,
            "SERVICE_REGISTRY_ADVERTISE",
            "SERVICE_REGISTRY_DATA_DIR",
            "SERVICE_REGISTRY_RAFT_KEY_FILE",
            "SERVICE_REGISTRY_TOKENS_FILE",
        ],
        "containers/0/volumeMounts": ["data", "tmp", "raft-key", "tokens"],
        "volumes": ["tmp", "raft-key", "tokens"],
    }
    checks = [
        {"op": "test", "path": f"{POD_SPEC}/{path}/{n}/name", "value": name}
        for path, names in released.items()
        for n, name in enumerate(names)
    ]
    components = ("openshift", "service-accounts", "tokens")

    assert render_with("prod", components, tmp_path, patches=[_patch(checks)]).documents


def test_an_overlay_with_its_own_variables_keeps_the_peer_list(tmp_path: Path) -> None:
    """A strategic merge reorders `env`, and replaces `envFrom`."""
    container = {
        "name": "service-registry",
        "env": [{"name": "SERVICE_REGISTRY_DATA_DIR", "value": "/data/own"}],
        "envFrom": [{"secretRef": {"name": "own"}}],
    }
    merge = {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": "service-registry"},
        "spec": {"template": {"spec": {"containers": [container]}}},
    }
    (replicas,) = render_with("prod", (), tmp_path, patches=[_patch(merge)]).servers()
    settings = replicas.environment("service-registry-0", "service-registry")

    assert settings["SERVICE_REGISTRY_DATA_DIR"] == "/data/own"
    assert settings[PEERS] == ",".join(
        f"service-registry-{n}=service-registry-{n}.service-registry-headless:8101"
        for n in range(3)
    )


def _patch(content: object) -> Document:
    return {"target": {"kind": "StatefulSet"}, "patch": yaml.safe_dump(content)}


def _ports_to_anywhere(manifests: Manifests) -> set[tuple[int, str]]:
    ((_, policy),) = manifests.of("NetworkPolicy")
    rules = [rule for rule in policy["spec"]["egress"] if "to" not in rule]
    return {(p["port"], p.get("protocol", "TCP")) for r in rules for p in r["ports"]}
