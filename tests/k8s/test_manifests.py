"""The manifests: valid for each supported Kubernetes, and fit for a Raft cluster."""

import copy
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.k8s.manifests import (
    COMPONENTS,
    K8S,
    NEWEST,
    OLDEST,
    OVERLAYS,
    Document,
    Manifests,
    render,
    render_with,
    schema_mistakes,
)
from tests.k8s.mistakes import mistakes_in

pytestmark = pytest.mark.slow

Harm = Callable[[Manifests], object]


@pytest.fixture(scope="module")
def rendered() -> dict[str, Manifests]:
    """Render each overlay once."""
    return {name: render(K8S / "overlays" / name) for name in OVERLAYS}


@pytest.mark.parametrize("overlay", OVERLAYS)
@pytest.mark.parametrize("version", [OLDEST, NEWEST])
def test_the_manifests_fit_the_schemas_of_kubernetes(
    rendered: dict[str, Manifests], overlay: str, version: str
) -> None:
    assert schema_mistakes(rendered[overlay], version) == []


@pytest.mark.parametrize("overlay", OVERLAYS)
def test_the_manifests_follow_the_rules(
    rendered: dict[str, Manifests], overlay: str
) -> None:
    assert list(mistakes_in(rendered[overlay])) == []


def test_every_component_is_tested() -> None:
    assert {folder.name for folder in (K8S / "components").iterdir()} == {*COMPONENTS}


@pytest.mark.parametrize(
    "components",
    [
        *(
            (one,)
            for one in COMPONENTS
            if one not in {"raft-tls-five", "service-accounts"}
        ),
        ("tokens", "service-accounts"),
        ("raft-tls", "tls"),
        ("five", "tokens", "tls"),
        ("raft-tls", "raft-tls-five", "five", "tls"),
    ],
    ids="+".join,
)
def test_components_work_alone_and_together(
    components: tuple[str, ...], tmp_path: Path
) -> None:
    manifests = render_with("prod", components, tmp_path)

    for version in (OLDEST, NEWEST):
        assert schema_mistakes(manifests, version) == []
    assert list(mistakes_in(manifests)) == []


@pytest.mark.parametrize("overlay", OVERLAYS)
def test_every_component_fits_every_overlay(overlay: str, tmp_path: Path) -> None:
    manifests = render_with(overlay, COMPONENTS, tmp_path)

    for version in (OLDEST, NEWEST):
        assert schema_mistakes(manifests, version) == []
    assert list(mistakes_in(manifests)) == []
    assert manifests.find("ServiceMonitor", "service-registry")
    assert _set(manifests)["spec"]["replicas"] == 5
    variables = [one["name"] for one in _container(manifests)["env"]]
    assert "SERVICE_REGISTRY_RAFT_TLS_CERT_FILE" in variables
    assert "SERVICE_REGISTRY_RAFT_KEY_FILE" in variables
    assert "SERVICE_REGISTRY_TOKENS_FILE" in variables
    assert "SERVICE_REGISTRY_TLS_CERT_FILE" in variables
    annotations = _set(manifests)["spec"]["template"]["metadata"]["annotations"]
    assert annotations["prometheus.io/scheme"] == "https"


# -- every rule finds its mistake


def _set(manifests: Manifests) -> Document:
    (found,) = (one for _, one in manifests.of("StatefulSet"))
    return found


def _spec(manifests: Manifests) -> Document:
    spec: Document = _set(manifests)["spec"]["template"]["spec"]
    return spec


def _container(manifests: Manifests) -> Document:
    container: Document = _spec(manifests)["containers"][0]
    return container


def _object(manifests: Manifests, kind: str, name: str = "service-registry") -> Any:
    found = manifests.find(kind, name)
    assert found is not None
    return found


def _move(kind: str, **spec: object) -> Harm:
    """Change the specification of an object."""
    return lambda m: _object(m, kind)["spec"].update(spec)


def _contain(**fields: object) -> Harm:
    """Change the container."""
    return lambda m: _container(m).update(fields)


def _env(name: str, value: str | None) -> Harm:
    def harm(manifests: Manifests) -> None:
        env = _container(manifests)["env"]
        env[:] = [one for one in env if one["name"] != name]
        if value is not None:
            env.insert(0, {"name": name, "value": value})

    return harm


SCALER = {
    "kind": "HorizontalPodAutoscaler",
    "metadata": {"name": "x"},
    "spec": {"scaleTargetRef": {"kind": "StatefulSet", "name": "service-registry"}},
}
MONITOR = {
    "kind": "ServiceMonitor",
    "metadata": {"name": "x"},
    "spec": {
        "selector": {"matchLabels": {"app.kubernetes.io/component": "replica"}},
        "endpoints": [{"port": "http"}],
    },
}
HARMS: dict[str, tuple[Harm, str]] = {
    "another selector": (
        _move("StatefulSet", selector={"matchLabels": {"a": "b"}}),
        "its selector does not match",
    ),
    "a service without pods": (_move("Service", selector={"a": "b"}), "selects no pod"),
    "a budget without pods": (
        _move("PodDisruptionBudget", selector={"matchLabels": {"a": "b"}}),
        "selects no pod",
    ),
    "a port that is not there": (
        _move("Service", ports=[{"port": 80, "targetPort": "web"}]),
        "no port web",
    ),
    "a probe of nothing": (
        _contain(livenessProbe={"httpGet": {"path": "/health", "port": 81}}),
        "no port 81",
    ),
    "two successes to live": (
        lambda m: _container(m)["livenessProbe"].update(successThreshold=2),
        "successThreshold must be 1",
    ),
    "a long port name": (
        lambda m: _container(m)["ports"][0].update(name="a-port-with-a-long-name"),
        "port name",
    ),
    "no such volume": (
        lambda m: _container(m)["volumeMounts"][0].update(name="dato"),
        "no volume dato",
    ),
    "one path twice": (
        lambda m: _container(m)["volumeMounts"][0].update(mountPath="/tmp"),
        "two volumes at one path",
    ),
    "a name used too early": (
        _env("SERVICE_REGISTRY_ADVERTISE", "$(SERVICE_REGISTRY_NODE_ID)"),
        "too early",
    ),
    "no such map": (
        _contain(envFrom=[{"configMapRef": {"name": "x"}}]),
        "no ConfigMap x",
    ),
    "no such account": (
        lambda m: _spec(m).update(serviceAccountName="x"),
        "no ServiceAccount x",
    ),
    "no quantity": (
        _contain(resources={"limits": {"memory": "512 MB"}}),
        "memory: 512 MB",
    ),
    "an object twice": (
        lambda m: m.documents.append(m.documents[0]),
        ": twice",
    ),
    "a deployment": (
        lambda m: _set(m).update(kind="Deployment"),
        "need a StatefulSet",
    ),
    "no disk": (
        _move("StatefulSet", volumeClaimTemplates=[]),
        "no disk of its own",
    ),
    "a disk without room": (
        lambda m: _set(m)["spec"]["volumeClaimTemplates"][0]["spec"]["resources"][
            "requests"
        ].update(storage="256Mi"),
        "nearly full from the start",
    ),
    "one by one": (
        _move("StatefulSet", podManagementPolicy="OrderedReady"),
        "the first would wait for ever",
    ),
    "disks that are deleted": (
        _move(
            "StatefulSet",
            persistentVolumeClaimRetentionPolicy={"whenScaled": "Delete"},
        ),
        "disks are deleted with the replicas",
    ),
    "more replicas than peers": (
        _move("StatefulSet", replicas=5),
        "SERVICE_REGISTRY_PEERS is not",
    ),
    "names only when ready": (
        lambda m: _object(m, "Service", "service-registry-headless")["spec"].pop(
            "publishNotReadyAddresses"
        ),
        "before it is ready",
    ),
    "an autoscaler": (
        lambda m: m.documents.append(SCALER),
        "must not resize the voters",
    ),
    "a job by another name": (
        lambda m: m.documents.append(MONITOR),
        "as job service-registry-headless, not service-registry",
    ),
    "two may go at once": (
        _move("PodDisruptionBudget", maxUnavailable=2),
        "maxUnavailable: 1",
    ),
    "liveness by quorum": (
        lambda m: _container(m)["livenessProbe"]["httpGet"].update(path="/ready"),
        "livenessProbe must ask /health",
    ),
    "a certificate, and probes without": (
        _env("SERVICE_REGISTRY_TLS_CERT_FILE", "/tls.crt"),
        "livenessProbe: asks by http",
    ),
    "no time to stop": (
        lambda m: _spec(m).update(terminationGracePeriodSeconds=10),
        "is killed before it has answered",
    ),
    "a CPU limit": (
        lambda m: _container(m)["resources"]["limits"].update(cpu="1"),
        "a CPU limit",
    ),
    "no way out for checks": (
        lambda m: _object(m, "NetworkPolicy")["spec"]["egress"].pop(2),
        "health checks cannot reach",
    ),
    "link-local in reach": (
        lambda m: _object(m, "NetworkPolicy")["spec"]["egress"][3]["to"][0][
            "ipBlock"
        ].pop("except"),
        "link-local",
    ),
    "a key file in no volume": (
        _env("SERVICE_REGISTRY_RAFT_KEY_FILE", "/run/secrets/rift/raft.key"),
        "/run/secrets/rift/raft.key is not mounted",
    ),
    "a certificate that no secret holds": (
        _env("SERVICE_REGISTRY_RAFT_TLS_CERT_FILE", "/run/secrets/raft/x/tls.crt"),
        "/run/secrets/raft/x/tls.crt is not mounted",
    ),
    "certificates, and a key that must stay": (
        _env("SERVICE_REGISTRY_RAFT_TLS_CERT_FILE", "/run/secrets/raft/tls.crt"),
        "does not start without the secret service-registry-raft",
    ),
    "a misspelt setting": (
        _env("SERVICE_REGISTRY_DATA_DIRECTORY", "/data"),
        "there is no setting",
    ),
    "service links": (
        lambda m: _spec(m).pop("enableServiceLinks"),
        "service links",
    ),
    "root": (
        lambda m: _spec(m)["securityContext"].update(runAsUser=0),
        "a user other than root",
    ),
    "a token without a use": (
        lambda m: _spec(m).update(automountServiceAccountToken=True),
        "holds a token that it does not need",
    ),
    "a root that can be written": (
        lambda m: _container(m)["securityContext"].pop("readOnlyRootFilesystem"),
        "readOnlyRootFilesystem",
    ),
}


@pytest.mark.parametrize("name", HARMS)
def test_each_mistake_in_a_manifest_is_found(
    rendered: dict[str, Manifests], name: str
) -> None:
    harm, expected = HARMS[name]
    harmed = Manifests(copy.deepcopy(rendered["prod"].documents))
    harm(harmed)

    assert any(expected in mistake for mistake in mistakes_in(harmed))


def test_an_unknown_kind_is_refused(
    rendered: dict[str, Manifests],
) -> None:
    harmed = Manifests(copy.deepcopy(rendered["dev"].documents))
    _object(harmed, "PodDisruptionBudget")["apiVersion"] = "policy/v1beta1"

    assert schema_mistakes(harmed, NEWEST)
