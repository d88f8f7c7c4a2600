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
6. A pod has failed if it was ready, and is not any more although it does not terminate.
   If it then terminates or vanishes, it is lost. Unlike in 1 and 2 its unhealthy copy
   stays for LINGER_S, and ends in order if the Service is deleted meanwhile.
7. A Job's pod is not ready between its exit and its removal from the slice. So a pod
   that vanishes is lost only if it had failed at least EXIT_S before.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain
from math import inf
from typing import NamedTuple

from registry.catalog.cause_texts import POD_STARTS
from registry.copying.sync.kubernetes.objects import PREFIX, Key, Service, Slice
from registry.copying.sync.kubernetes.settings import Reading, Settings, read
from registry.copying.sync.source_listing import Wanted, stored
from registry.copying.sync.target_registry import Known

MOVE_S = 0.5
# The controller waits a second before it replaces a slice that was deleted.
REPLACE_S = 2.0
START_S = 300.0
# The sidecars of a Job get so long to stop, by default.
EXIT_S = 30.0
# The deletion of a namespace may wait for its pods before it deletes the Services.
LINGER_S = 60.0
NOT_READY = "the pod is not ready"
NEVER_READY = f"{NOT_READY} after {START_S / 60:g} minutes"
DELETED = "the pod failed, and was then evicted or deleted"
VANISHED = "the pod failed, and is gone"
# So many losses of a Service are remembered, as the registry may be away.
MAX_LOSSES = 1_000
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
    # Why it is not ready; only set in the keys of ``Copies.wanted``.
    problem: str = ""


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
        # By uid: since when a pod has failed.
        self._failed: dict[str, float] = {}
        # Lost pods as they last were, each with the time at which it leaves.
        self._lingering: dict[_Pod, float] = {}
        # How pods were lost, by their origins.
        self.losses: dict[str, str] = {}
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
        if not self.listed_name:
            self._failed, self._lingering, self.losses = {}, {}, {}

    def set_slice(self, name: str, new: Slice | None, now_s: float) -> list[float]:
        """Take the new state of a slice. Return when to call ``expire``, if at all."""
        due_s = self._note_starts(new, now_s + START_S)
        former, self._is_current = self.slices.pop(name, None), False
        if new is not None:
            self.slices[name] = new
        if not self.listed_name:
            return due_s
        before = [*self._vanished, *_pods_in(former)]
        self._note_failures(before, new, now_s)
        due_s += self._note_losses(before, now_s)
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
            known = chain(self._vanished, self._lingering, self._pods())
            fresh -= {pod.uid for pod in known}
        self._starting |= dict.fromkeys(fresh, until_s)
        return [until_s] if fresh else []

    def _note_failures(
        self, before: list[_Pod], new: Slice | None, now_s: float
    ) -> None:
        unready = set()
        for pod in _pods_in(new):
            if pod.is_terminating:
                continue
            if pod.is_serving:
                self._failed.pop(pod.uid, None)
            else:
                unready.add(pod.uid)
            # It has only moved to this slice, or a successor has its name and address.
            self._lingering.pop(pod, None)
            if self.losses and pod.is_serving:
                self.losses.pop(self._origin(pod), None)
        if unready := unready - self._failed.keys():
            were_ready = {p.uid for p in chain(before, self._pods()) if p.is_serving}
            self._failed |= dict.fromkeys(unready & were_ready, now_s)

    def _note_losses(self, before: list[_Pod], now_s: float) -> list[float]:
        if not self._failed:
            return []
        pods, leaves_s = list(self._pods()), now_s + LINGER_S
        present = {(pod.uid, pod.family) for pod in pods}
        ending = {pod.uid for pod in pods if pod.is_terminating}
        for pod in before:
            failed_s = self._failed.get(pod.uid)
            if failed_s is None or pod.is_terminating or pod in self._lingering:
                continue
            is_gone = (pod.uid, pod.family) not in present
            if pod.uid in ending or (is_gone and now_s >= failed_s + EXIT_S):
                self._lingering[pod] = leaves_s
                self._lose(
                    self._origin(pod), DELETED if pod.uid in ending else VANISHED
                )
        return [leaves_s] if leaves_s in self._lingering.values() else []

    def _lose(self, origin: str, how: str) -> None:
        self.losses.setdefault(origin, how)
        if len(self.losses) > MAX_LOSSES:
            del self.losses[next(iter(self.losses))]

    def recall(self, copies: Iterable[Known], now_s: float) -> None:
        """Learn from the registry's copies what happened before this process began."""
        wanted = self.copies().wanted
        pods = {one.service_id: pod for pod, one in wanted.items()}
        origins = {one.origin for one in wanted.values()}
        for copy in copies:
            pod, trouble = pods.get(copy.service_id), copy.trouble
            if pod is None:
                if trouble == NOT_READY and copy.origin not in origins:
                    self._lose(copy.origin, VANISHED)
            elif not pod.is_serving and trouble in ("", NOT_READY, NEVER_READY):
                self._starting.pop(pod.uid, None)
                if trouble != NEVER_READY:
                    self._failed.setdefault(pod.uid, -inf if trouble else now_s)
                self._is_current = False

    def expire(self, now_s: float) -> None:
        """Forget the vanished pods, the lost ones and the starts whose time is over."""
        self._starting = {u: at_s for u, at_s in self._starting.items() if at_s > now_s}
        self._vanished = {p: at_s for p, at_s in self._vanished.items() if at_s > now_s}
        self._lingering = {p: s for p, s in self._lingering.items() if s > now_s}
        known = {p.uid for p in chain(self._vanished, self._lingering, self._pods())}
        self._failed = {u: at_s for u, at_s in self._failed.items() if u in known}
        self._is_current = False

    def copies(self) -> Copies:
        """Return its copies. Only those of pods that have changed are made again."""
        if not self._is_current and self.service is not None:
            self._copies, self._is_current = self._make(self.service), True
        return self._copies

    def _pods(self) -> Iterator[_Pod]:
        return chain(*map(_pods_in, self.slices.values()))

    def _living(self, family: str) -> list[_Pod]:
        """Return the pods. Of two with one address, the later one has precedence."""
        pods = sorted(self._pods(), key=lambda pod: (pod.is_serving, pod.name, pod.uid))
        pods = [*self._vanished, *pods]
        ended = {pod.uid for pod in pods if pod.is_terminating}
        pods = [*self._lingering, *(pod for pod in pods if pod.uid not in ended)]
        return [pod for pod in pods if pod.family == family]

    def _problem(self, pod: _Pod) -> str:
        if pod.uid in self._starting:
            return POD_STARTS
        return NOT_READY if pod.uid in self._failed else NEVER_READY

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
                by_address[pod.host, port] = (
                    pod if pod.is_serving else pod._replace(problem=self._problem(pod))
                )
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
        return Wanted.of(self._sync, key, self._origin(pod), body, pod.problem)

    def _origin(self, pod: _Pod) -> str:
        """It has the address, as a StatefulSet uses the names of ended pods again."""
        assert self.service is not None
        namespace, name = self.service.metadata.key
        return stored(f"pod {namespace}/{pod.name} at {pod.host} of Service {name}")


def service_in(origin: str) -> Key:
    """Return the Service that an origin names. One that was cut names none."""
    namespace = origin.removeprefix("pod ").partition("/")[0]
    return namespace, origin.rpartition(" of Service ")[2]
