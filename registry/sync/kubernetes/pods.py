"""Joins a Service and its slices, and builds the copies of its pods. Does no I/O.

Services and slices arrive through different watches, so either may be ahead. The module
``lives`` decides which pods exist.

1. While a Service has a mistake, its last valid settings apply. If this process has
   seen no valid settings, the Service's invalid labels and annotations are ignored, and
   the others apply.
2. Ignoring the invalid labels and annotations can leave the name or port in doubt.
   Ready pods then keep their existing copies. They also keep their copies if a slice
   lacks the port.
3. With ``--read-pods`` a third watch delivers the pods' labels. A pod that appears
   before its labels waits for them, at most for LABELS_S. After that its copy is
   partial: it has no version, and replaces an existing copy only if the pod's health
   has changed.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Protocol

from registry.support.names.addresses import AppProtocol
from registry.sync.kubernetes.lives import Lives, Pod, pods_in
from registry.sync.kubernetes.objects import (
    PREFIX,
    Key,
    KubernetesService,
    Port,
    Slice,
)
from registry.sync.kubernetes.pod_labels import UNKNOWN, Labels
from registry.sync.kubernetes.schemes import scheme_of, serves_grpc
from registry.sync.kubernetes.settings import Reading, ServiceSettings, read
from registry.sync.source_listing import WantedInstance, stored
from registry.wire.syncs import Copy

# The maximum number of a pod's ports that are written into its metadata, because the
# number of metadata keys is limited.
MAX_PORTS = 16
LABELS_S = 5.0
_NO_LABELS = Labels()


class LabelSource(Protocol):
    """Provides the labels of pods. ``PodWatch`` implements it."""

    def labels(self, namespace: str, pod: Pod) -> Labels | None: ...

    def error(self, namespace: str) -> str: ...


@dataclass(slots=True)
class Copies:
    """The copies that one Service adds to the source's listing."""

    wanted: dict[Pod, WantedInstance] = field(default_factory=dict)
    # The pods whose existing copies must be neither changed nor removed. Each pod is
    # given by its origin, the text by which its copy refers to it.
    kept: set[str] = field(default_factory=set)
    # The origins of those pods in ``wanted`` whose labels are unknown. Their copies
    # lack the fields that the labels would set.
    partial: set[str] = field(default_factory=set)
    problems: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


class Joined:
    """A Service and its slices. Either may be missing."""

    def __init__(self, sync: str, pods: LabelSource | None = None) -> None:
        """Without ``pods``, all copies have the fields of the Service."""
        self._sync = sync
        self._pods = pods
        # Maps a pod's uid to the labels that its copy has. The labels are kept here
        # because a copy may outlast its pod.
        self._labels: dict[str, Labels] = {}
        # The pods that appeared in a slice before their labels arrived. Maps each pod's
        # uid to the time at which we stop waiting for those labels.
        self._waiting: dict[str, float] = {}
        self.service: KubernetesService | None = None
        self.lives = Lives(self._origin)
        self.slices = self.lives.slices
        self.reading = Reading()
        self._last_valid: ServiceSettings | None = None
        # The settings in force.
        self.settings: ServiceSettings | None = None
        self._copies = Copies()
        self._is_current = True

    @property
    def listed_name(self) -> str:
        """The service name under which the pods are listed; '' if they are not listed.

        If the Service has no valid settings, the name is a guess. It is then the value
        of the Service's ``name`` setting, or else the Service's own name.
        """
        if self.settings is not None:
            return "" if self.settings.gets_slices else self.settings.name
        if not (self.service and self.service.spec.selector and self.reading.is_broken):
            return ""
        about = self.service.metadata
        return (about.labels | about.annotations).get(f"{PREFIX}name") or about.name

    def set_service(self, service: KubernetesService | None) -> None:
        """Store the Service's new state."""
        self.service, self.reading = service, read(service) if service else Reading()
        has_selector = service is not None and bool(service.spec.selector)
        # Once a Service has a selector, Kubernetes writes its slices. So the slices
        # that we wrote must be deleted.
        is_taken_over = has_selector and self.settings and self.settings.gets_slices
        if is_taken_over or not self.reading.is_broken:
            self._last_valid = self.reading.settings
        self.settings = self._last_valid or self.reading.settings
        self._copies, self._is_current = Copies(), False
        if not self.listed_name:
            self.lives.forget_failures()

    def set_slice(self, name: str, new: Slice | None, now_s: float) -> list[float]:
        """Store a slice's new state. Return the times at which to call ``expire``."""
        self._is_current = False
        due_s = self._await_labels(self.slices.get(name), new, now_s + LABELS_S)
        is_listed = bool(self.listed_name)
        return due_s + self.lives.set_slice(name, new, now_s, is_listed=is_listed)

    def _await_labels(
        self, former: Slice | None, new: Slice | None, until_s: float
    ) -> list[float]:
        if not (self._pods and new) or self._pods.error(new.metadata.namespace):
            return []
        older = {pod.uid for pod in pods_in(former)}
        ahead = {
            pod.uid: until_s
            for pod in pods_in(new)
            if pod.uid not in older
            if self._pods.labels(new.metadata.namespace, pod) is None
        }
        self._waiting = ahead | self._waiting
        return [until_s] if ahead else []

    def relabel(self) -> None:
        """Rebuild the copies at the next read, as the pods' labels may have changed."""
        self._is_current = False

    def recall(self, copies: Iterable[Copy], now_s: float) -> None:
        """Restore the pods' history from copies that predate this process."""
        wanted = self.copies().wanted
        pods = {one.service_id: pod for pod, one in wanted.items()}
        origins = {one.origin for one in wanted.values()}
        for copy in copies:
            if (pod := pods.get(copy.service_id)) is not None:
                self.lives.recall(pod, copy.trouble, now_s)
            elif copy.origin not in origins:
                self.lives.recall_gone(copy.origin, copy.trouble)
        self._is_current = False

    def expire(self, now_s: float) -> None:
        """End the waits whose time is over.

        ``lives`` drops the pods that it kept for a limited time, and pods that have
        waited LABELS_S for their labels stop waiting.
        """
        self.lives.expire(now_s)
        self._waiting = {u: at_s for u, at_s in self._waiting.items() if at_s > now_s}
        self._is_current = False

    def copies(self) -> Copies:
        """Return the Service's copies, rebuilding only those of changed pods."""
        if not self._is_current and self.service is not None:
            self._copies, self._is_current = self._make(self.service), True
        return self._copies

    def _make(self, service: KubernetesService) -> Copies:
        made, settings = Copies(), self.settings
        port_name = settings.port if settings else None
        by_address: dict[tuple[str, int], Pod] = {}
        without_port = []
        living = self.lives.living(service.spec.ip_families[0])
        # A pod may be in two slices while its ports change.
        for pod in {pod.uid: pod for pod in living}.values():
            port = next((n for name, n, _ in pod.ports if name == port_name), None)
            if port is not None:
                if not pod.is_serving:
                    pod = pod._replace(problem=self.lives.problem(pod))
                by_address[pod.host, port] = pod
            elif pod.is_serving:
                made.kept.add(self._origin(pod))
                without_port.append(pod.name)
        if settings is None:
            return made
        if without_port:
            made.warnings.append(
                f"pod {min(without_port)} lacks the port; if this lasts, compare the"
                " Service's targetPort with the names of the pod's ports"
            )
        former, self._labels = self._labels, {}
        # Group pods by their labels, so that a mistake in a Deployment's labels causes
        # one message, not one per pod.
        alike: dict[Labels, list[tuple[Pod, int]]] = {}
        for (_, port), pod in by_address.items():
            labels = self._labels_of(service, pod) or former.get(pod.uid, UNKNOWN)
            if labels is UNKNOWN:
                # A failed pod does not wait for labels: its copy must turn unhealthy
                # now.
                may_wait = pod.is_serving or self.lives.is_starting(pod)
                if may_wait and pod.uid in self._waiting:
                    made.kept.add(self._origin(pod))
                    continue
                made.partial.add(self._origin(pod))
            self._labels[pod.uid] = labels
            alike.setdefault(labels, []).append((pod, port))
        for labels, pods in alike.items():
            fields, problem = labels.over(settings.fields)
            first = min(pod.name for pod, _ in pods)
            made.problems += [f"pod {first}: {problem}"] if problem else []
            made.warnings += (
                [f"pod {first}: {labels.warning}"] if labels.warning else []
            )
            for pod, port in pods:
                is_same = former.get(pod.uid) == labels
                known = self._copies.wanted.get(pod) if is_same else None
                made.wanted[pod] = known or self._wanted(settings, fields, pod, port)
        return made

    def _labels_of(self, service: KubernetesService, pod: Pod) -> Labels | None:
        if self._pods is None:
            return _NO_LABELS
        return self._pods.labels(service.metadata.namespace, pod)

    def _wanted(
        self,
        settings: ServiceSettings,
        fields: Mapping[str, object],
        pod: Pod,
        port: int,
    ) -> WantedInstance:
        service = self.service
        assert service is not None
        metadata = {"namespace": service.metadata.namespace, "pod": pod.name}
        for name, number, _ in sorted(pod.ports)[:MAX_PORTS]:
            if name != settings.port:
                metadata[f"port_{name}"] = str(number)
        declared = _port(service, settings, pod)
        if scheme := scheme_of(declared, port, settings.metadata):
            metadata["scheme"] = scheme
        if serves_grpc(declared):
            metadata["protocol"] = AppProtocol.HTTP_AND_GRPC.value
        body = {
            "name": settings.name,
            "host": pod.host,
            "port": port,
            "metadata": {**metadata, **settings.metadata},
            **({"zone": pod.zone} if pod.zone else {}),
            **fields,
        }
        key = (pod.name, pod.uid, *service.metadata.key, settings.name, str(port))
        return WantedInstance.of(self._sync, key, self._origin(pod), body, pod.problem)

    def _origin(self, pod: Pod) -> str:
        """Return a pod's origin text.

        It includes the address, as a StatefulSet reuses the names of ended pods.
        """
        assert self.service is not None
        namespace, name = self.service.metadata.key
        return stored(f"pod {namespace}/{pod.name} at {pod.host} of Service {name}")


def _port(service: KubernetesService, settings: ServiceSettings, pod: Pod) -> Port:
    """Return the definition of the port that the settings name.

    Look in the Service first, and then among the pod's ports in the slice. While the
    Service has a mistake, older settings may apply, and the Service may no longer have
    their port.
    """
    in_slice = (Port(name, app_protocol=protocol) for name, _, protocol in pod.ports)
    ports = (*service.spec.ports, *in_slice)
    return next(one for one in ports if one.name == settings.port)


def service_in(origin: str) -> Key:
    """Return the Service that an origin names. A truncated origin matches none."""
    namespace = origin.removeprefix("pod ").partition("/")[0]
    return namespace, origin.rpartition(" of Service ")[2]
