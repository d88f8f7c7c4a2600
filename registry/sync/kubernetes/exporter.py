"""Writes the registry's instances into EndpointSlices of Kubernetes.

1. The exporter writes only while its lists from Kubernetes and from the registry are
   both current.
2. A registry that has lost its data must not empty the slices. So each slice records
   the id of the registry's cluster, which changes after such a loss. If the id has
   changed, the exporter leaves the slice alone until the service has an instance again.
   It then waits a while longer, so that the other instances have time to register.
3. If a host name cannot be resolved, the slices keep its former addresses.
4. When a Service is deleted, Kubernetes deletes its slices, as the Service owns them.
"""

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from http import HTTPStatus

import structlog

from registry.client.watching.mirror import HELD_S
from registry.support.outbound.resolver import SystemResolver
from registry.sync.kubernetes import slices
from registry.sync.kubernetes.api import Api, ApiError, path_of
from registry.sync.kubernetes.instances import OtherInstances
from registry.sync.kubernetes.objects import Key, KubernetesService, Slice
from registry.sync.kubernetes.pods import Joined
from registry.sync.kubernetes.slices import Backend, Write, family_of
from registry.sync.target_registry import TargetRegistry

# The longest and the shortest time between two updates of one Service's slices.
RETRY_S, GATHER_S = 2.0, 0.1
RESOLVE_S, RESOLVE_EACH_S = 2.0, 30.0
# Up to this many write conflicts in a row are not reported. They usually mean only that
# the watch has not delivered our own last write yet.
MAX_CONFLICTS = 5

log = structlog.get_logger()


class Resolver:
    """Caches the addresses of host names. A failed lookup gives an empty list."""

    def __init__(self, system: SystemResolver) -> None:
        self._system = system
        self._found: dict[str, list[str]] = {}
        self._due_s = 0.0

    async def addresses(self, hosts: set[str]) -> Mapping[str, list[str]]:
        """Return the addresses of these names."""
        if time.monotonic() >= self._due_s:
            self._found, self._due_s = {}, time.monotonic() + RESOLVE_EACH_S
        await asyncio.gather(*map(self._look_up, hosts - self._found.keys()))
        return self._found

    async def _look_up(self, host: str) -> None:
        try:
            async with asyncio.timeout(RESOLVE_S):
                self._found[host] = [at[0] for at in await self._system.find(host)]
        except OSError:
            self._found[host] = []


def _ours(joined: Joined) -> dict[str, Slice]:
    return {name: one for name, one in joined.slices.items() if one.is_ours}


async def needed_writes(
    joined: Joined, instances: OtherInstances, resolver: Resolver
) -> tuple[list[Write], list[str]]:
    """Return the writes that a Service needs now, and its problems."""
    service, settings, present = joined.service, joined.settings, _ours(joined)
    if not instances.name:
        return slices.deletions(present.values()), []
    if not (service and settings and instances.is_current):
        return [], [instances.error] if instances.error else []
    registry, zones = instances.registry, instances.zones
    if any(
        notes.get(slices.FROM) == settings.name
        and notes.get(slices.REGISTRY) != registry
        for notes in (one.metadata.annotations for one in present.values())
    ):
        if instances.known_since_s is None:
            return [], [
                f"the registry began again, and has no instance of {settings.name} yet;"
                " the former addresses stay unless you delete its EndpointSlices"
            ]
        if time.monotonic() < instances.known_since_s + HELD_S:
            return [], []
    resolved = await resolver.addresses({h for h, _ in zones if family_of(h) is None})
    backends, problems = _backends(service, zones, resolved, present)
    if not zones:
        problems.append(
            f"calls to it fail, as {settings.name} has no healthy instance besides the"
            f" pods of this sync: `registry why {settings.name}`"
        )
    called = {0, *(one.port for one in service.spec.ports)}
    if service.spec.cluster_ip == "None" and any(p not in called for _, p in zones):
        problems.append(
            "a headless Service maps no ports: give it a cluster IP, or the ports of"
            f" the instances of {settings.name}"
        )
    return slices.plan(service, settings, registry, backends, present), problems


def _backends(
    service: KubernetesService,
    zones: Mapping[tuple[str, int], str],
    resolved: Mapping[str, list[str]],
    present: Mapping[str, Slice],
) -> tuple[list[Backend], list[str]]:
    backends, problems, families = [], set(), service.spec.ip_families
    for (host, port), zone in zones.items():
        ips = resolved.get(host, [host])
        if not ips:
            problems.add(f"the sync cannot resolve the host name {host}")
            ips = slices.resolved_in(present.values(), host)
        usable = [ip for ip in ips if family_of(ip) in families]
        if ips and not usable:
            problems.add(
                f"the instance at {host} is left out: register it with an"
                f" {' or '.join(families)} address that pods can reach"
            )
        backends += [Backend(ip, port, zone, host) for ip in usable]
    return backends, sorted(problems)


class _Export:
    """The job of keeping one Kubernetes Service's slices up to date.

    ``name`` is the service in the registry whose instances go into the slices. If
    ``name`` is empty, the job is to delete the slices that we wrote.
    """

    def __init__(self, key: Key, joined: Joined, name: str) -> None:
        self.key, self.joined, self.name = key, joined, name
        self.updated = asyncio.Event()
        self.problems: Sequence[str] = ()


class Exporter:
    """Runs a task for each Service, so that a failing task delays no other."""

    def __init__(
        self,
        api: Api,
        sync: str,
        is_readable: Callable[[str], bool],
        on_problems: Callable[[], None],
    ) -> None:
        self._api = api
        self._sync = sync
        self._is_readable = is_readable
        self._on_problems = on_problems
        self._exports: dict[Key, _Export] = {}
        self._updated = asyncio.Event()

    def problems(self) -> list[str]:
        """Return why slices are not as they should be."""
        return [
            f"Service {'/'.join(key)}: {text}"
            for key, export in self._exports.items()
            for text in export.problems
        ]

    def update(self, key: Key, joined: Joined) -> None:
        """Note that a Service or one of its slices has changed."""
        name, export = _name_for(joined), self._exports.get(key)
        if export is not None and export.name == name:
            export.updated.set()
        elif name is not None:
            self._exports[key] = _Export(key, joined, name)
            self._updated.set()
        elif self._exports.pop(key, None):
            self._updated.set()

    async def run(self, target: TargetRegistry) -> None:
        """Run until cancelled. After a cancellation, this may be called again."""
        tasks: dict[_Export, asyncio.Task[None]] = {}
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    self._updated.clear()
                    exports = set(self._exports.values())
                    for export in tasks.keys() - exports:
                        tasks.pop(export).cancel()
                    for export in exports - tasks.keys():
                        tasks[export] = group.create_task(self._keep(export, target))
                    await self._updated.wait()
        finally:
            for export in tasks:
                export.problems = ()

    async def _keep(self, export: _Export, target: TargetRegistry) -> None:
        while True:
            instances = OtherInstances(export.name, self._sync, export.updated.set)
            try:
                async with asyncio.TaskGroup() as group:
                    if export.name:
                        group.create_task(instances.follow(target))
                    group.create_task(self._rounds(export, instances))
            except Exception:
                # A bug in the export must not stop the sync from copying pods.
                log.exception("Writing EndpointSlices failed unexpectedly")
                problem = "writing its slices failed; see the sync's log"
                self._report_problems(export, [problem])
            await asyncio.sleep(RETRY_S)

    async def _rounds(self, export: _Export, instances: OtherInstances) -> None:
        resolver, conflicts = Resolver(SystemResolver()), 0
        while self._exports.get(export.key) is export:
            export.updated.clear()
            pause_s = GATHER_S
            try:
                if self._is_readable(export.key[0]):
                    await self._round(export, instances, resolver)
                conflicts = 0
            except ApiError as error:
                conflicts += 1
                is_behind = error.status in (HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND)
                if not is_behind or conflicts > MAX_CONFLICTS:
                    self._report_problems(export, [f"cannot write its slices: {error}"])
                    pause_s = max(RETRY_S, error.retry_after_s)
                    export.updated.set()
            await asyncio.sleep(pause_s)
            with suppress(TimeoutError):
                async with asyncio.timeout(RETRY_S):
                    await export.updated.wait()

    async def _round(
        self, export: _Export, instances: OtherInstances, resolver: Resolver
    ) -> None:
        writes, problems = await needed_writes(export.joined, instances, resolver)
        path = path_of("endpointslices", export.key[0])
        for method, name, body in writes:
            await self._api.write(method, f"{path}/{name}" if name else path, body)
        if writes:
            log.info(
                "EndpointSlices written",
                kubernetes_service="/".join(export.key),
                instances=len(instances.zones),
            )
        self._report_problems(export, problems)

    def _report_problems(self, export: _Export, problems: list[str]) -> None:
        if problems != export.problems:
            export.problems = problems
            self._on_problems()


def _name_for(joined: Joined) -> str | None:
    """Return the name of the service to export.

    An empty name means: delete the slices. None means: do nothing.
    """
    service, settings = joined.service, joined.settings
    if service is None or service.metadata.deletion_timestamp:
        return None
    if settings is not None and settings.gets_slices:
        return settings.name
    is_unknown = joined.reading.is_broken and not service.spec.selector
    return "" if _ours(joined) and not is_unknown else None
