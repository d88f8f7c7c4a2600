"""Joins a Service and its slices, and says which pods are listed. Pure.

The two kinds come by different watches, so either may be ahead.

1. A terminating pod leaves at once, whatever another slice says of it.
2. A pod that vanishes without having terminated stays for a moment: the controller
   needs two writes to move it to another slice.
3. While a Service has a mistake, its last valid settings hold. If this process has seen
   none, the wrong keys are left out.
4. If that leaves the name or port in doubt, or a slice lacks the port, ready pods keep
   the copies that they have.
5. A slice does not say why a pod is not ready. So a new pod counts as starting until it
   is ready, but at most for START_S.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

from registry.catalog.cause_texts import POD_STARTS
from registry.copying.sync.kubernetes.objects import PREFIX, Service, Slice
from registry.copying.sync.kubernetes.settings import Reading, Settings, read
from registry.copying.sync.source_listing import Wanted, stored

MOVE_S = 0.5
# The controller waits a second before it replaces a slice that was deleted.
REPLACE_S = 2.0
START_S = 300.0
NOT_READY = "the pod is not ready"
# How many ports the metadata names, as its keys are limited.
MAX_PORTS = 16


class _Pod(NamedTuple):
    name: str
    uid: str
    family: str
    host: str
    zone: str
    # The name, number and application protocol of each.
    ports: tuple[tuple[str, int, str], ...]
    is_serving: bool
    is_terminating: bool
    is_starting: bool = False


def _pods_in(one: Slice | None) -> Iterator[_Pod]:
    if one is None or one.is_ours:
        return
    ports = tuple((p.name, p.port, p.app_protocol) for p in one.ports or () if p.port)
    for endpoint in one.endpoints or ():
        pod, state = endpoint.target_ref, endpoint.conditions
        if pod and pod.kind == "Pod" and endpoint.addresses:
            yield _Pod(
                pod.name,
                pod.uid or pod.name,
                one.address_type,
                endpoint.addresses[0],
                endpoint.zone,
                ports,
                state.is_serving,
                bool(state.terminating),
            )


@dataclass(slots=True)
class Copies:
    """What one Service adds to the list."""

    wanted: dict[_Pod, Wanted] = field(default_factory=dict)
    # The origins whose copies stay as they are.
    kept: set[str] = field(default_factory=set)
    warnings: list[str] = field(default_factory=list)


class Joined:
    """A Service and its slices. Either may be missing."""

    def __init__(self, sync: str) -> None:
        self._sync = sync
        self.service: Service | None = None
        self.slices: dict[str, Slice] = {}
        self.reading = Reading()
        self._last_valid: Settings | None = None
        # The settings in force.
        self.settings: Settings | None = None
        # Pods that have vanished, each with the time at which it leaves.
        self._vanished: dict[_Pod, float] = {}
        # By uid: until when a pod that was never ready counts as starting.
        self._starting: dict[str, float] = {}
        self._copies = Copies()
        self._is_current = True

    @property
    def listed_name(self) -> str:
        """The name that its pods have, or probably have, in the registry; or empty."""
        if self.settings is not None:
            return "" if self.settings.gets_slices else self.settings.name
        if not (self.service and self.service.spec.selector and self.reading.is_broken):
            return ""
        about = self.service.metadata
        return (about.labels | about.annotations).get(f"{PREFIX}name") or about.name

    def set_service(self, service: Service | None) -> None:
        """Take the new state of the Service."""
        self.service, self.reading = service, read(service) if service else Reading()
        has_selector = service is not None and bool(service.spec.selector)
        # Kubernetes fills a Service with a selector, so our slices must go.
        is_taken_over = has_selector and self.settings and self.settings.gets_slices
        if is_taken_over or not self.reading.is_broken:
            self._last_valid = self.reading.settings
        self.settings = self._last_valid or self.reading.settings
        self._copies, self._is_current = Copies(), False

    def set_slice(self, name: str, new: Slice | None, now_s: float) -> list[float]:
        """Take the new state of a slice. Return when to call ``expire``, if at all."""
        due_s = self._note_starts(new, now_s + START_S)
        former, self._is_current = self.slices.pop(name, None), False
        if new is not None:
            self.slices[name] = new
        if not self.listed_name:
            return due_s
        present = {(pod.uid, pod.family) for pod in _pods_in(new)}
        leaves_s = now_s + (MOVE_S if new else REPLACE_S)
        self._vanished = {
            pod: at_s
            for pod, at_s in (
                self._vanished | dict.fromkeys(_pods_in(former), leaves_s)
            ).items()
            if (pod.uid, pod.family) not in present
        }
        return [*due_s, leaves_s] if leaves_s in self._vanished.values() else due_s

    def _note_starts(self, new: Slice | None, until_s: float) -> list[float]:
        fresh = set()
        for pod in _pods_in(new):
            if pod.is_serving or pod.is_terminating:
                self._starting.pop(pod.uid, None)
            elif pod.uid not in self._starting:
                fresh.add(pod.uid)
        if fresh:
            known = chain(self._vanished, *map(_pods_in, self.slices.values()))
            fresh -= {pod.uid for pod in known}
        self._starting |= dict.fromkeys(fresh, until_s)
        return [until_s] if fresh else []

    def expire(self, now_s: float) -> None:
        """Forget the vanished pods and the starts whose time is over."""
        self._starting = {u: at_s for u, at_s in self._starting.items() if at_s > now_s}
        self._vanished = {p: at_s for p, at_s in self._vanished.items() if at_s > now_s}
        self._is_current = False

    def copies(self) -> Copies:
        """Return its copies. Only those of pods that have changed are made again."""
        if not self._is_current and self.service is not None:
            self._copies, self._is_current = self._make(self.service), True
        return self._copies

    def _living(self, family: str) -> list[_Pod]:
        """Return the pods. Of two with one address, the later one has precedence."""
        pods = [pod for one in self.slices.values() for pod in _pods_in(one)]
        pods.sort(key=lambda pod: (pod.is_serving, pod.name, pod.uid))
        pods = [*self._vanished, *pods]
        ended = {pod.uid for pod in pods if pod.is_terminating}
        return [pod for pod in pods if pod.family == family and pod.uid not in ended]

    def _make(self, service: Service) -> Copies:
        made, settings = Copies(), self.settings
        port_name = settings.port if settings else None
        by_address: dict[tuple[str, int], _Pod] = {}
        without_port = []
        living = self._living(service.spec.ip_families[0])
        # A pod may be in two slices while its ports change.
        for pod in {pod.uid: pod for pod in living}.values():
            port = next((n for name, n, _ in pod.ports if name == port_name), None)
            if port is not None:
                is_new = pod.uid in self._starting
                by_address[pod.host, port] = (
                    pod._replace(is_starting=True) if is_new else pod
                )
            elif pod.is_serving:
                made.kept.add(stored(_origin(service, pod)))
                without_port.append(pod.name)
        if settings is None:
            return made
        if without_port:
            made.warnings.append(
                f"pod {min(without_port)} lacks the port; if this lasts, compare the"
                " Service's targetPort with the names of the pod's ports"
            )
        for (_, port), pod in by_address.items():
            known = self._copies.wanted.get(pod)
            made.wanted[pod] = known or self._wanted(service, settings, pod, port)
        return made

    def _wanted(
        self, service: Service, settings: Settings, pod: _Pod, port: int
    ) -> Wanted:
        metadata = {"namespace": service.metadata.namespace, "pod": pod.name}
        for name, number, protocol in sorted(pod.ports)[:MAX_PORTS]:
            if name != settings.port:
                metadata[f"port_{name}"] = str(number)
            elif "https" in (name, protocol.lower()):
                metadata["scheme"] = "https"
        body = {
            "name": settings.name,
            "host": pod.host,
            "port": port,
            "metadata": {**metadata, **settings.metadata},
            **({"zone": pod.zone} if pod.zone else {}),
            **settings.fields,
        }
        key = (pod.name, pod.uid, *service.metadata.key, settings.name, str(port))
        problem = "" if pod.is_serving else POD_STARTS if pod.is_starting else NOT_READY
        return Wanted.of(self._sync, key, _origin(service, pod), body, problem)


def _origin(service: Service, pod: _Pod) -> str:
    """It has the address, as a StatefulSet uses the names of ended pods again."""
    namespace, name = service.metadata.key
    return f"pod {namespace}/{pod.name} at {pod.host} of Service {name}"
