"""References between objects that lead nowhere, which a schema cannot see.

Each rule yields one message per mistake. Kubernetes would take most of these, and no
pod would ever appear.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator

from tests.k8s.manifests import Document, Manifests, Pods

Rule = Callable[[Manifests], Iterator[str]]

_USED = re.compile(r"(?<!\$)\$\(([A-Za-z_][A-Za-z0-9_]*)\)")
_QUANTITY = re.compile(r"[0-9]+(\.[0-9]+)?(m|k|Ki|M|Mi|G|Gi|T|Ti)?")
_PORT_NAME = re.compile(r"(?=.{1,15}$)(?=.*[a-z])[a-z0-9]([-a-z0-9]*[a-z0-9])?")
_REFERENCES = {
    "configMapRef": "ConfigMap",
    "configMapKeyRef": "ConfigMap",
}


def names_are_unique(manifests: Manifests) -> Iterator[str]:
    """An object would replace another one with the same name."""
    names = Counter(
        (f"{d['kind']}/{d['metadata']['name']}", d["metadata"].get("namespace"))
        for d in manifests.documents
    )
    yield from (f"{name}: twice" for (name, _), count in names.items() if count > 1)


def makers_select_their_own_pods(manifests: Manifests) -> Iterator[str]:
    """Kubernetes refuses the others."""
    for pods in manifests.workloads():
        selector = pods.maker["spec"]["selector"]["matchLabels"]
        if not selector.items() <= pods.labels.items():
            yield f"{pods.name}: its selector does not match its own pods"


def selectors_find_pods(manifests: Manifests) -> Iterator[str]:
    """A service, budget or policy without pods silently does nothing."""
    for name, one in manifests.of("Service"):
        if not manifests.chosen(one["spec"]["selector"]):
            yield f"{name}: selects no pod"
    for name, one in manifests.of("PodDisruptionBudget"):
        if not manifests.chosen(one["spec"]["selector"]["matchLabels"]):
            yield f"{name}: selects no pod"
    for name, one in manifests.of("NetworkPolicy"):
        if not manifests.chosen(one["spec"]["podSelector"].get("matchLabels", {})):
            yield f"{name}: selects no pod"


def ports_exist(manifests: Manifests) -> Iterator[str]:
    """Services, probes and network policies name ports of a container."""
    for name, service in manifests.of("Service"):
        for pods in manifests.chosen(service["spec"]["selector"]):
            for port in service["spec"]["ports"]:
                target = port.get("targetPort", port["port"])
                if target not in _ports(pods):
                    yield f"{name}: no port {target} in {pods.name}"
    for name, policy in manifests.of("NetworkPolicy"):
        wanted = policy["spec"]["podSelector"].get("matchLabels", {})
        for pods in manifests.chosen(wanted):
            for rule in policy["spec"].get("ingress", ()):
                for port in rule.get("ports", ()):
                    if port["port"] not in _ports(pods):
                        yield f"{name}: no port {port['port']} in {pods.name}"


def probes_are_possible(manifests: Manifests) -> Iterator[str]:
    """A StatefulSet accepts some probes for which its pods are refused later."""
    for pods in manifests.pods():
        for name, container in pods.containers():
            for port in container.get("ports", ()):
                if not _PORT_NAME.fullmatch(port.get("name", "x")):
                    yield f"{name}: port name {port['name']}"
            for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
                probe = container.get(kind, {})
                port = probe.get("httpGet", probe.get("tcpSocket", {})).get("port")
                if port is not None and port not in _ports(pods):
                    yield f"{name}: {kind}: no port {port}"
                if kind != "readinessProbe" and probe.get("successThreshold", 1) != 1:
                    yield f"{name}: {kind}: successThreshold must be 1"


def volumes_exist(manifests: Manifests) -> Iterator[str]:
    """Each mount names a volume and has a path of its own."""
    for pods in manifests.pods():
        claims = pods.maker["spec"].get("volumeClaimTemplates", ())
        volumes = {one["name"] for one in pods.spec.get("volumes", ())}
        volumes |= {claim["metadata"]["name"] for claim in claims}
        for one in pods.spec.get("volumes", ()):
            claim = one.get("persistentVolumeClaim", {}).get("claimName")
            if claim and not manifests.find("PersistentVolumeClaim", claim):
                yield f"{pods.name}: no PersistentVolumeClaim {claim}"
        for name, container in pods.containers():
            mounts = container.get("volumeMounts", ())
            for mount in mounts:
                if mount["name"] not in volumes:
                    yield f"{name}: no volume {mount['name']}"
            if len({mount["mountPath"] for mount in mounts}) != len(mounts):
                yield f"{name}: two volumes at one path"


def variables_are_known(manifests: Manifests) -> Iterator[str]:
    """``$(NAME)`` is replaced only if that variable is defined before."""
    for pods in manifests.pods():
        for name, container in pods.containers():
            seen: set[str] = set()
            imported = pods.imported(container)
            for variable in container.get("env", ()):
                for used in _USED.findall(variable.get("value") or ""):
                    if used not in seen and used not in imported:
                        yield f"{name}: {variable['name']} uses $({used}) too early"
                if variable["name"] in seen:
                    yield f"{name}: {variable['name']} twice"
                seen.add(variable["name"])


def references_exist(manifests: Manifests) -> Iterator[str]:
    """Config maps and accounts. Secrets are made by hand, so no manifest holds them."""
    for pods in manifests.pods():
        account = pods.spec.get("serviceAccountName", "default")
        if account != "default" and not manifests.find("ServiceAccount", account):
            yield f"{pods.name}: no ServiceAccount {account}"
        for name, container in pods.containers():
            given = (*container.get("env", ()), *container.get("envFrom", ()))
            for kind, reference in _references(given):
                found = manifests.find(kind, reference["name"])
                if found is None:
                    yield f"{name}: no {kind} {reference['name']}"
                elif reference.get("key", "") not in {"", *found.get("data", {})}:
                    yield f"{name}: {kind} {reference['name']}: no {reference['key']}"


def quantities_are_quantities(manifests: Manifests) -> Iterator[str]:
    """The schema accepts any text, as ``512 MB``."""
    for pods in manifests.pods():
        for name, container in pods.containers():
            for given in container.get("resources", {}).values():
                for resource, amount in given.items():
                    if not _QUANTITY.fullmatch(str(amount)):
                        yield f"{name}: {resource}: {amount}"


def _ports(pods: Pods) -> set[object]:
    ports = [port for _, one in pods.containers() for port in one.get("ports", ())]
    names = {port["name"] for port in ports if "name" in port}
    return {*names, *(port["containerPort"] for port in ports)}


def _references(given: tuple[Document, ...]) -> Iterator[tuple[str, Document]]:
    for one in given:
        for key, reference in (one | one.get("valueFrom", {})).items():
            if key in _REFERENCES:
                yield _REFERENCES[key], reference


RULES: tuple[Rule, ...] = (
    names_are_unique,
    makers_select_their_own_pods,
    selectors_find_pods,
    ports_exist,
    probes_are_possible,
    volumes_exist,
    variables_are_known,
    references_exist,
    quantities_are_quantities,
)
