"""Joins a Service and its slices, and makes the copies of its pods. Pure.

The two kinds come by different watches, so either may be ahead. ``lives`` says which
pods there are.

1. While a Service has a mistake, its last valid settings hold. If this process has seen
   none, the wrong keys are left out.
2. If that leaves the name or port in doubt, or a slice lacks the port, ready pods keep
   the copies that they have.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from registry.copying.sync.kubernetes.lives import Lives, Pod
from registry.copying.sync.kubernetes.objects import PREFIX, Key, Service, Slice
from registry.copying.sync.kubernetes.settings import Reading, Settings, read
from registry.copying.sync.source_listing import Wanted, stored
from registry.copying.sync.target_registry import Known

# How many ports the metadata names, as its keys are limited.
MAX_PORTS = 16


@dataclass(slots=True)
class Copies:
    """What one Service adds to the list."""

    wanted: dict[Pod, Wanted] = field(default_factory=dict)
    # The origins whose copies stay as they are.
    kept: set[str] = field(default_factory=set)
    warnings: list[str] = field(default_factory=list)


class Joined:
    """A Service and its slices. Either may be missing."""

    def __init__(self, sync: str) -> None:
        self._sync = sync
        self.service: Service | None = None
        self.lives = Lives(self._origin)
        self.slices = self.lives.slices
        self.reading = Reading()
        self._last_valid: Settings | None = None
        # The settings in force.
        self.settings: Settings | None = None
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
            self.lives.forget_failures()

    def set_slice(self, name: str, new: Slice | None, now_s: float) -> list[float]:
        """Take the new state of a slice. Return when to call ``expire``, if at all."""
        self._is_current = False
        return self.lives.set_slice(name, new, now_s, is_listed=bool(self.listed_name))

    def recall(self, copies: Iterable[Known], now_s: float) -> None:
        """Learn from the registry's copies what happened before this process began."""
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
        """See Lives."""
        self.lives.expire(now_s)
        self._is_current = False

    def copies(self) -> Copies:
        """Return its copies. Only those of pods that have changed are made again."""
        if not self._is_current and self.service is not None:
            self._copies, self._is_current = self._make(self.service), True
        return self._copies

    def _make(self, service: Service) -> Copies:
        made, settings = Copies(), self.settings
        port_name = settings.port if settings else None
        by_address: dict[tuple[str, int], Pod] = {}
        without_port = []
        living = self.lives.living(service.spec.ip_families[0])
        # A pod may be in two slices while its ports change.
        for pod in {pod.uid: pod for pod in living}.values():
            port = next((n for name, n, _ in pod.ports if name == port_name), None)
            if port is not None:
                by_address[pod.host, port] = (
                    pod
                    if pod.is_serving
                    else pod._replace(problem=self.lives.problem(pod))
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
        self, service: Service, settings: Settings, pod: Pod, port: int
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

    def _origin(self, pod: Pod) -> str:
        """It has the address, as a StatefulSet uses the names of ended pods again."""
        assert self.service is not None
        namespace, name = self.service.metadata.key
        return stored(f"pod {namespace}/{pod.name} at {pod.host} of Service {name}")


def service_in(origin: str) -> Key:
    """Return the Service that an origin names. One that was cut names none."""
    namespace = origin.removeprefix("pod ").partition("/")[0]
    return namespace, origin.rpartition(" of Service ")[2]
