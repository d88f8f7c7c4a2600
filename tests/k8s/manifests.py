"""Rendered manifests, and how their objects find each other."""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import kubernetes_validate  # type: ignore[import-untyped]
import yaml

K8S = Path(__file__).parents[2] / "k8s"
OVERLAYS = ("dev", "prod")
# In an order that works: `raft-tls-five` needs `raft-tls`, and `tls` must be the last.
COMPONENTS = (
    "backup",
    "five",
    "openshift",
    "raft-tls",
    "raft-tls-five",
    "servicemonitor",
    "tokens",
    "service-accounts",
    "tls",
)
# Versions of Kubernetes that the manifests are for.
OLDEST, NEWEST = "1.27", "1.37"
# Kinds that Kubernetes itself has no schema of.
CUSTOM = frozenset(
    {
        ("monitoring.coreos.com/v1", "ServiceMonitor"),
        ("monitoring.coreos.com/v1", "PrometheusRule"),
        ("cert-manager.io/v1", "Certificate"),
        ("cert-manager.io/v1", "Issuer"),
    }
)
RENDER_WITHIN_S = 60.0
_UNITS = {"Ki": 2**10, "Mi": 2**20, "Gi": 2**30}
_VARIABLE = re.compile(r"\$\$|\$\(([^)]+)\)")

Document = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Pods:
    """An object that makes pods, with their template."""

    name: str
    maker: Document
    template: Document
    # The data of the ConfigMaps that the pods may refer to, by name.
    config_maps: Mapping[str, Mapping[str, str]] = field(default_factory=dict)

    @property
    def spec(self) -> Document:
        """What each pod is."""
        return dict(self.template["spec"])

    @property
    def labels(self) -> Mapping[str, str]:
        """The labels that selectors match."""
        return dict(self.template["metadata"].get("labels", {}))

    def containers(self) -> Iterator[tuple[str, Document]]:
        """Yield each container with a name for messages."""
        for one in (*self.spec["containers"], *self.spec.get("initContainers", ())):
            yield f"{self.name}/{one['name']}", one

    def environment(self, pod_name: str, namespace: str) -> dict[str, str]:
        """Return the variables of the first container, as the kubelet sets them.

        Values that no manifest holds, such as secrets and the pod's IP, are left out.
        """
        container = self.spec["containers"][0]
        fields = {"metadata.name": pod_name, "metadata.namespace": namespace}
        for kind in ("labels", "annotations"):
            for key, text in (self.template["metadata"].get(kind) or {}).items():
                fields[f"metadata.{kind}['{key}']"] = text
        found = self.imported(container)
        for variable in container.get("env", ()):
            value: str | None = None
            match variable.get("valueFrom"):
                case None:
                    value = expanded(variable.get("value", ""), found)
                case {"fieldRef": {"fieldPath": path}}:
                    value = fields.get(path)
                case {"configMapKeyRef": {"name": name, "key": key}}:
                    value = self.config_maps.get(name, {}).get(key)
            if value is not None:
                found[variable["name"]] = value
        return found

    def imported(self, container: Document) -> dict[str, str]:
        """Return the variables that ``envFrom`` takes from ConfigMaps."""
        found = {}
        for source in container.get("envFrom", ()):
            name = source.get("configMapRef", {}).get("name")
            for key, value in self.config_maps.get(name, {}).items():
                found[source.get("prefix", "") + key] = value
        return found


class Manifests:
    """All objects of one overlay."""

    def __init__(self, documents: list[Document]) -> None:
        self.documents = documents
        self._by_name = {(d["kind"], d["metadata"]["name"]): d for d in documents}

    def find(self, kind: str, name: str) -> Document | None:
        """Return an object, or None."""
        return self._by_name.get((kind, name))

    def of(self, *kinds: str) -> Iterator[tuple[str, Document]]:
        """Yield the objects of some kinds, each with a name for messages."""
        for document in self.documents:
            if document["kind"] in kinds:
                yield f"{document['kind']}/{document['metadata']['name']}", document

    def servers(self) -> Iterator[Pods]:
        """Yield all objects that run replicas."""
        for pods in self.workloads():
            if pods.spec["containers"][0]["name"] not in ("sync", "test"):
                yield pods

    def workloads(self) -> Iterator[Pods]:
        """Yield all objects that keep pods running."""
        for name, maker in self.of("StatefulSet", "Deployment", "DaemonSet"):
            yield Pods(name, maker, maker["spec"]["template"], self._config_maps())

    def jobs(self) -> Iterator[Pods]:
        """Yield all objects whose pods end by themselves."""
        for name, maker in self.of("CronJob", "Job"):
            yield Pods(name, maker, job_of(maker)["template"], self._config_maps())

    def pods(self) -> Iterator[Pods]:
        """Yield all objects that make pods."""
        yield from self.workloads()
        yield from self.jobs()

    def chosen(self, selector: Mapping[str, str]) -> list[Pods]:
        """Return the pods that a selector finds."""
        return [p for p in self.pods() if selector.items() <= p.labels.items()]

    def _config_maps(self) -> dict[str, Mapping[str, str]]:
        maps = (one for _, one in self.of("ConfigMap"))
        return {one["metadata"]["name"]: one.get("data") or {} for one in maps}


def expanded(text: str, variables: Mapping[str, str]) -> str:
    """Replace ``$(NAME)`` as the kubelet does: an unknown name stays as it is."""
    return _VARIABLE.sub(
        lambda used: variables.get(used[1], used[0]) if used[1] else "$", text
    )


def volume_files(volume: Document) -> Iterator[tuple[str, str | None, bool]]:
    """Yield the files that a volume takes from secrets, ConfigMaps and tokens.

    Each is the source's name, the file's path, and whether the source may be missing.
    None as a path stands for each key of the source.
    """
    for source in volume.get("projected", {}).get("sources", [volume]):
        if token := source.get("serviceAccountToken"):
            yield "the ServiceAccount", token["path"], False
        elif given := source.get("secret") or source.get("configMap"):
            name = given.get("secretName") or given["name"]
            for item in given.get("items", [{"path": None}]):
                yield name, item["path"], given.get("optional", False)


def job_of(maker: Document) -> Document:
    """Return the specification of a job, or of the jobs of a CronJob."""
    spec: Document = maker["spec"]
    return dict(spec["jobTemplate"]["spec"]) if "jobTemplate" in spec else spec


def bytes_of(quantity: str) -> int:
    """Return how many bytes ``512Mi`` are."""
    return int(quantity[:-2]) * _UNITS[quantity[-2:]]


def render(folder: Path) -> Manifests:
    """Return what ``kubectl apply -k`` would send."""
    command = _renderer()
    done = subprocess.run(
        [*command, str(folder)],
        capture_output=True,
        text=True,
        check=False,
        timeout=RENDER_WITHIN_S,
    )
    assert done.returncode == 0, done.stderr
    return Manifests([d for d in yaml.load_all(done.stdout, yaml.CSafeLoader) if d])


def render_with(
    overlay: str, components: tuple[str, ...], folder: Path, **fields: object
) -> Manifests:
    """Write and render a user's overlay, with more ``fields`` of a kustomization.

    ``overlay`` is one of `OVERLAYS`, or another folder in k8s/. So are transformers.
    """
    base = K8S / "overlays" / overlay if overlay in OVERLAYS else K8S / overlay
    here = folder.resolve()
    kustomization = {
        "apiVersion": "kustomize.config.k8s.io/v1beta1",
        "kind": "Kustomization",
        "resources": [os.path.relpath(base, here)],
        "components": [
            os.path.relpath(K8S / "components" / name, here) for name in components
        ],
    }
    if "transformers" in fields:
        named = fields["transformers"]
        fields["transformers"] = [os.path.relpath(K8S / name, here) for name in named]
    (here / "kustomization.yaml").write_text(yaml.safe_dump(kustomization | fields))
    return render(here)


def schema_mistakes(manifests: Manifests, version: str) -> list[str]:
    """Return what this version of Kubernetes would refuse, unknown kinds included."""
    mistakes = []
    for document in manifests.documents:
        name = f"{document['kind']}/{document['metadata']['name']}"
        if (document["apiVersion"], document["kind"]) in CUSTOM:
            continue
        try:
            kubernetes_validate.validate(document, version, strict=True)
        except kubernetes_validate.ValidationError as error:
            place = ".".join(map(str, error.path))
            mistakes.append(f"{name}: {place}: {error.message[:200]}")
        except kubernetes_validate.SchemaNotFoundError as error:
            mistakes.append(f"{name}: {error.message}")
    return mistakes


def _renderer() -> list[str]:
    if shutil.which("kubectl"):
        return ["kubectl", "kustomize"]
    assert shutil.which("kustomize"), "neither kubectl nor kustomize is here"
    return ["kustomize", "build"]
