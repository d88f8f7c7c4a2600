"""Pods as containers, with the test as kubelet.

What stands in for Kubernetes is names, volumes, secrets, variables, security contexts,
probes with the manifest's own numbers, and how a pod ends. `statefulset.py` has the
controller, `kubectl.py` what users do. There is no scheduler, and no network policy.
"""

import http.client
import re
import ssl
import time
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from tests.k8s.manifests import Document, Manifests, bytes_of
from tests.k8s.node import Node
from tests.programs.chaos.beds import container_engine as engine
from tests.support.processes.background import Background
from tests.support.processes.ports import LOOPBACK

NAMESPACE = "service-registry"
JOB_S = 60.0
# How long the endpoints of a service take to follow a pod, on all nodes.
ENDPOINTS_LAG_S = 1.0
_USED = re.compile(r"\$\((\w+)\)")


@dataclass(frozen=True, slots=True)
class Ended:
    """A command or a job that has run to its end."""

    code: int
    said: str


class Pod:
    """One pod of a StatefulSet. A new one under its name has its disk and its port."""

    def __init__(self, name: str, port: int, node: Node) -> None:
        self.name = name
        # What the present one was made from.
        self.template: Document = {}
        self.started_s = 0.0
        self._port = port
        self._node = node
        self._made: Any = None
        self._probes: Probes | None = None
        self._undo = ExitStack()

    @property
    def _spec(self) -> Document:
        return dict(self.template["spec"])

    @property
    def _container(self) -> Document:
        (container,) = self.template["spec"]["containers"]
        return dict(container)

    @property
    def url(self) -> str:
        """Where its HTTP answers."""
        is_tls = self._container["livenessProbe"]["httpGet"].get("scheme") == "HTTPS"
        return f"http{'s' if is_tls else ''}://{LOOPBACK}:{self._port}"

    # -- its life

    @property
    def is_there(self) -> bool:
        """Whether it has a container, running or ended."""
        return self._made is not None

    def start(self, manifests: Manifests, template: Document) -> None:
        """Make the pod, at another address than the last one under its name."""
        assert not self.is_there
        self.template = template
        client, network = self._node.client, self._node.network
        address = self._node.new_address()
        endpoint = client.api.create_endpoint_config(ipv4_address=address)
        security = self._spec["securityContext"] | self._container["securityContext"]
        self._node.names.tell(self.name, address)
        self._made = client.containers.run(
            engine.IMAGE,
            self._container.get("args"),
            detach=True,
            name=f"{self._node.run}-{self.name}",
            labels=engine.labels(self._node.run),
            environment=dict(self._variables(manifests)),
            hostname=self.name,
            user=f"{security['runAsUser']}:{security['runAsGroup']}",
            group_add=[str(security["fsGroup"])],
            read_only=security["readOnlyRootFilesystem"],
            cap_drop=security["capabilities"]["drop"],
            security_opt=["no-new-privileges"],
            mem_limit=bytes_of(self._container["resources"]["limits"]["memory"]),
            network=network,
            networking_config={network: endpoint},
            ports={"8100/tcp": (LOOPBACK, self._port)},
            **self._mounts(),
        )
        self.started_s = time.monotonic()
        self._probes = self._undo.enter_context(Probes(self.url, self._container))

    def delete(self) -> None:
        """Delete the pod, if it is there. It must end by itself and in time."""
        if self._probes is None:
            return
        self._probes.leave()
        grace_s = float(self._spec["terminationGracePeriodSeconds"])
        began_s = time.monotonic()
        hook = self._container["lifecycle"]["preStop"]["exec"]["command"]
        ended = self.execute(*hook)
        assert ended.code == 0, ended.said
        self._made.kill("SIGTERM")
        code = self.wait_end(grace_s - (time.monotonic() - began_s))
        assert code == 0, f"{self.name} ended with {code}:\n{self.logs()}"
        self.remove()

    def remove(self) -> None:
        """Kill the pod at once, if it is there; its disk stays."""
        self._undo.close()
        self._probes = None
        if self._made is not None:
            self._made.remove(force=True, v=True)
            self._made = None

    def wait_end(self, deadline_s: float) -> int:
        """Wait until the container has ended by itself; return its exit code."""
        return int(self._made.wait(timeout=deadline_s)["StatusCode"])

    # -- what it says

    def execute(self, *command: str) -> Ended:
        """Run a command in it, as ``kubectl exec`` does."""
        code, said = self._made.exec_run(list(command))
        return Ended(code, said.decode())

    def logs(self, *, lines: int = 20) -> str:
        """Return the last lines that it has written."""
        return self._made.logs(tail=lines).decode() if self.is_there else ""

    def passes(self, probe: str) -> bool:
        """Run a probe of the manifest now, with its time-out."""
        return passes(self.url, self._container[probe])

    @property
    def ready_for_s(self) -> float:
        """How long the kubelet has found it ready; 0: it does not."""
        since_s = None if self._probes is None else self._probes.ready_since_s
        return 0.0 if since_s is None else time.monotonic() - since_s

    @property
    def is_endpoint(self) -> bool:
        """Whether new connections of clients may go to it."""
        return self._probes is not None and self._probes.is_endpoint

    # -- what the kubelet makes

    def _variables(self, manifests: Manifests) -> Mapping[str, str]:
        fields = {"metadata.name": self.name, "metadata.namespace": NAMESPACE}
        found: dict[str, str] = {}
        for source in self._container["envFrom"]:
            name = source["configMapRef"]["name"]
            found |= (manifests.find("ConfigMap", name) or {})["data"]
        for one in self._container["env"]:
            if "valueFrom" in one:
                value = fields[one["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                value = _USED.sub(lambda used: found[used[1]], one["value"])
            found[one["name"]] = value
        return found | {"KUBERNETES_SERVICE_HOST": "10.96.0.1"}

    def _mounts(self) -> dict[str, Any]:
        """Mount claims, secrets, and folders that are empty."""
        volumes = {one["name"]: one for one in self._spec["volumes"]}
        binds = {str(self._node.names.file): {"bind": "/etc/hosts", "mode": "ro"}}
        memory = {}
        for mount in self._container["volumeMounts"]:
            name, path = mount["name"], mount["mountPath"]
            if "emptyDir" in volumes.get(name, {}):
                size = volumes[name]["emptyDir"]["sizeLimit"]
                memory[path] = f"size={bytes_of(size)}"
            elif name in volumes:
                shown = self._node.volumes.show(volumes[name])
                binds[shown] = {"bind": path, "mode": "ro"}
            else:
                disk = self._node.volumes.claim(f"{name}-{self.name}")
                binds[disk] = {"bind": path, "mode": "rw"}
        return {"volumes": binds, "tmpfs": memory}


class Probes(Background):
    """The probes of one container, repeated as the kubelet does."""

    def __init__(self, url: str, container: Document) -> None:
        super().__init__("probes")
        self.ready_since_s: float | None = None
        self._url = url
        self._startup = container["startupProbe"]
        self._readiness = container["readinessProbe"]
        # When it stopped being ready.
        self._left_s = float("-inf")
        self._is_leaving = False

    def run(self) -> None:
        """See Background."""
        while not self.is_over and not passes(self._url, self._startup):
            self.pause(self._startup["periodSeconds"])
        failures = 0
        while not self.is_over:
            failures = 0 if passes(self._url, self._readiness) else failures + 1
            if self._is_leaving:
                return
            if failures == 0 and self.ready_since_s is None:
                self.ready_since_s = time.monotonic()
            elif failures == self._readiness["failureThreshold"]:
                self._end_ready()
            self.pause(self._readiness["periodSeconds"])

    def leave(self) -> None:
        """The pod is being deleted."""
        self._is_leaving = True
        self._end_ready()

    @property
    def is_endpoint(self) -> bool:
        """Whether nodes send new connections to it. They learn of its end late."""
        is_late = time.monotonic() - self._left_s < ENDPOINTS_LAG_S
        return self.ready_since_s is not None or is_late

    def _end_ready(self) -> None:
        if self.ready_since_s is not None:
            self._left_s = time.monotonic()
            self.ready_since_s = None


def passes(url: str, probe: Document) -> bool:
    """Run a probe, and judge the answer as the kubelet does."""
    parts = urlsplit(url)
    host, port = parts.hostname or "", parts.port
    within_s = float(probe.get("timeoutSeconds", 1))
    connection = http.client.HTTPConnection(host, port, timeout=within_s)
    if parts.scheme == "https":
        # The kubelet does not verify certificates either.
        context = ssl._create_unverified_context()
        connection = http.client.HTTPSConnection(
            host, port, timeout=within_s, context=context
        )
    try:
        connection.request("GET", probe["httpGet"]["path"])
        with connection.getresponse() as answer:
            return 200 <= answer.status < 400
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()


def run_job(node: Node, spec: Document) -> Ended:
    """Run the pod of a job to its end, which may be a failure."""
    (container,) = spec["containers"]
    claims = {
        volume["name"]: volume["persistentVolumeClaim"]["claimName"]
        for volume in spec["volumes"]
    }
    security = spec["securityContext"]
    made = node.client.containers.run(
        engine.IMAGE,
        container["args"],
        detach=True,
        user=f"{security['runAsUser']}:{security['runAsGroup']}",
        group_add=[str(security["fsGroup"])],
        read_only=True,
        cap_drop=["ALL"],
        network_mode="none",
        labels=engine.labels(node.run),
        volumes={
            node.volumes.claim(claims[mount["name"]]): {
                "bind": mount["mountPath"],
                "mode": "ro" if mount.get("readOnly") else "rw",
            }
            for mount in container["volumeMounts"]
        },
    )
    try:
        code = int(made.wait(timeout=JOB_S)["StatusCode"])
        return Ended(code, made.logs().decode())
    finally:
        made.remove(force=True)
