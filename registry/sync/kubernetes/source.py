"""Follows the Services and EndpointSlices of some namespaces, or of all.

It watches all objects, not just those with our label. A label selector would miss
annotations and mistyped labels, and slices inherit a new label only after a while.
"""

import asyncio
from collections.abc import Collection, Iterable

from registry.sync.kubernetes.api import Api, path_of
from registry.sync.kubernetes.exporter import Exporter
from registry.sync.kubernetes.gaps import Gaps
from registry.sync.kubernetes.names import Names
from registry.sync.kubernetes.objects import (
    PREFIX,
    Key,
    KubernetesService,
    Slice,
)
from registry.sync.kubernetes.pod_watch import PodWatch
from registry.sync.kubernetes.pods import Joined, service_in
from registry.sync.kubernetes.settings import Reading
from registry.sync.kubernetes.slices import left_over
from registry.sync.kubernetes.watch import Watch
from registry.sync.source import NOT_READ, Source
from registry.sync.source_listing import SourceListing, WantedInstance
from registry.sync.target_registry import TargetRegistry
from registry.wire.syncs import Copy

ALL = ""


class KubernetesSource(Source):
    """The pods of a cluster's Services.

    A namespace that cannot be read keeps its copies, while the others are still synced.
    """

    kind = "kubernetes"

    def __init__(
        self,
        api: Api,
        name: str,
        namespaces: Collection[str],
        writable: Collection[str] = (),
        *,
        reads_pods: bool = False,
    ) -> None:
        """Watch ``namespaces``, or all namespaces if it is empty.

        Slices are written only in the namespaces in ``writable``.
        """
        super().__init__(name)
        self.identity = api.identity
        self._api = api
        self._writable = writable
        self._joined: dict[Key, Joined] = {}
        # The Services that have one of our labels or annotations.
        self._marked: dict[Key, KubernetesService] = {}
        # The copies that ``recall`` has received from the registry, grouped by Service.
        # Once a namespace can be read, its copies are used to restore the history of
        # its pods, and are removed from here.
        self._recalled: dict[Key, list[Copy]] = {}
        self._names = Names(name, self.reserved)
        self._gaps = Gaps()
        # True while ``follow`` runs. If this is False, as in a dry run, a missing
        # Service gets no grace period here, because a dry run cannot wait for that
        # period to end.
        self._is_following = False
        self._watches = {one: self._watches_of(one) for one in namespaces or (ALL,)}
        self._pods: PodWatch | None = None
        if reads_pods:
            self._pods = PodWatch(api, self._watches, self._on_labels, self._on_state)
        self._exporter = Exporter(api, name, self._is_readable, self._announce)

    def _watches_of(
        self, namespace: str
    ) -> tuple[Watch[KubernetesService], Watch[Slice]]:
        services = path_of("services", namespace)
        slices = path_of("endpointslices", namespace)
        api, on_state = self._api, self._on_state
        return (
            Watch(api, services, KubernetesService, self._on_service, on_state),
            Watch(api, slices, Slice, self._on_slice, on_state),
        )

    async def follow(self) -> None:
        self._is_following = True
        try:
            async with asyncio.TaskGroup() as group:
                for services, slices in self._watches.values():
                    group.create_task(services.run())
                    group.create_task(slices.run())
                for pods in self._pods.watches.values() if self._pods else ():
                    group.create_task(pods.run())
        finally:
            self._is_following = False
            await self._api.close()

    async def while_writing(self, target: TargetRegistry) -> None:
        """Write the slices of the Services that ask for them."""
        await self._exporter.run(target)

    def recall(self, copies: Iterable[Copy]) -> None:
        self._recalled = _by_service(copies)

    def outdates(self, copies: Iterable[Copy]) -> bool:
        """True if a namespace that cannot be read may have outdated data.

        That is the case if some of ``copies`` come from that namespace, or if this sync
        may write slices there.
        """
        used = {*self._writable, *(service_in(copy.origin)[0] for copy in copies)}
        return not used.isdisjoint(self._errors())

    def _hand_over_recalled(self) -> None:
        errors, now_s = self._errors(), asyncio.get_running_loop().time()
        for key in [key for key in self._recalled if key[0] not in errors]:
            joined = self._joined.get(key)
            is_whole = joined and joined.service and joined.slices
            if self._is_following and not is_whole and key not in self._gaps.ends_s:
                self._await_gaps(self._gaps.begin(key, now_s))
            copies = self._recalled.pop(key)
            if joined is not None and joined.listed_name:
                joined.recall(copies, now_s)
        # When a Service is recreated, we lose the record of which of its pods had
        # failed. Restore that record from the Service's copies.
        for key, copies in _by_service(self._copies_in_gaps()).items():
            if (joined := self._joined.get(key)) and joined.listed_name:
                joined.recall(copies, now_s)

    def _copies_in_gaps(self) -> list[Copy]:
        gaps = self._gaps.ends_s
        copies = self.reserved.copies if gaps else ()
        return [copy for copy in copies if service_in(copy.origin) in gaps]

    def _decide_names(
        self, services: list[KubernetesService], errors: Collection[str]
    ) -> None:
        asking: dict[str, dict[str, list[Joined]]] = {}
        for service in services:
            joined = self._joined[key := service.metadata.key]
            # A Service without valid settings does not claim a service name.
            if joined.settings and (name := joined.listed_name):
                asking.setdefault(name, {}).setdefault(key[0], []).append(joined)

        def is_ready(name: str, namespace: str) -> bool:
            return namespace not in errors and any(
                not one.health_problem
                for joined in asking.get(name, {}).get(namespace, ())
                for one in joined.copies().wanted.values()
            )

        self._names.decide(asking, is_ready)

    def listing(self) -> SourceListing:
        self._hand_over_recalled()
        errors = self._errors()
        problems = [
            f"namespace {name}: its copies may be outdated: {error}"
            for name, error in errors.items()
        ]
        wanted, warnings, kept = list[WantedInstance](), list[str](), set[str]()
        partial: set[str] = set()
        problems += self._pods.problems() if self._pods else []
        losses: dict[str, str] = {}
        names, services = self._names, sorted(self._marked.values(), key=_age)
        self._decide_names(services, errors)
        for service in services:
            namespace, _ = key = service.metadata.key
            joined = self._joined[key]
            wrong = [*joined.reading.problems]
            unusual = [*joined.reading.warnings]
            if name := joined.listed_name:
                if joined.settings and (conflict := names.problem(name, namespace)):
                    wrong.append(conflict)
                is_listed = not joined.settings or names.is_listed(name, namespace)
                if is_listed and namespace not in errors:
                    copies = joined.copies()
                    wanted += copies.wanted.values()
                    kept |= copies.kept
                    partial |= copies.partial
                    wrong += copies.problems
                    unusual += copies.warnings
                    if not service.metadata.deletion_timestamp:
                        losses |= joined.lives.losses
            elif joined.settings and namespace not in self._writable:
                wrong.append(
                    f"{PREFIX}from needs --write-slices {namespace}"
                    " (in the Helm chart: sync.writeSlices)"
                )
            if joined.settings:
                is_filled = joined.settings.gets_slices
                wrong += left_over(service, joined.slices, is_filled=is_filled)
            problems += [f"{service.title}: {text}" for text in wrong]
            warnings += [f"{service.title}: {text}" for text in unusual]
        in_use = {namespace for namespace, _ in self._marked}
        warnings += [
            f"no Service in {f'the namespace {one}' if one else 'the cluster'} has the"
            f" label {PREFIX}sync=true"
            for one in self._watches
            if one not in errors and (one not in in_use if one else not in_use)
        ]
        kept |= {copy.origin for copy in self._copies_in_gaps()}
        unknown = tuple(f"pod {namespace}/" for namespace in errors)
        moved = names.moved()
        return SourceListing(
            wanted,
            problems + self._exporter.problems(),
            lambda o: (o in kept or o.startswith(unknown)) and o not in moved,
            warnings,
            owners=names.owners,
            crash_of=lambda origin: losses.get(origin, ""),
            lacks_details=partial.__contains__,
        )

    def _errors(self) -> dict[str, str]:
        return {
            namespace: error
            for namespace, (services, slices) in self._watches.items()
            if (error := services.error or slices.error or self._awaits_pods(namespace))
        }

    def _awaits_pods(self, namespace: str) -> str:
        """Return NOT_READ until the pods' labels have first been read, and then ''.

        NOT_READ makes the namespace count as unread. So the source's first listing
        waits until the labels have been read, or until reading them has failed.
        """
        is_awaited = self._pods and self._pods.error(namespace) == NOT_READ
        return NOT_READ if is_awaited else ""

    def _on_labels(self, namespace: str) -> None:
        for key in self._marked:
            if key[0] == namespace:
                self._joined[key].relabel()
                self._announce()

    def _is_readable(self, namespace: str) -> bool:
        return self._errors().keys().isdisjoint((namespace, ALL))

    def _on_state(self) -> None:
        errors = self._errors()
        if self.error and NOT_READ in errors.values():
            # Delay the first listing until each namespace has been read, or has failed.
            return
        namespace, error = next(iter(errors.items()), ("", ""))
        if len(errors) == len(self._watches):
            self.failed(error)
        else:
            self.failed_in_part(error and f"namespace {namespace}: {error}")

    def _announce(self) -> None:
        if not self.error:
            self.changed()

    def _on_service(
        self, former: KubernetesService | None, new: KubernetesService | None
    ) -> None:
        service = new or former
        assert service is not None
        key = service.metadata.key
        joined = self._joined.setdefault(key, Joined(self.name, self._pods))
        now_s = asyncio.get_running_loop().time()
        if joined.listed_name and (new is None or new.metadata.deletion_timestamp):
            self._await_gaps(self._gaps.begin(key, now_s))
        elif former is None:
            has_slices = bool(joined.slices)
            self._await_gaps(self._gaps.note_service(key, now_s, has_slices=has_slices))
        joined.set_service(new)
        if new is not None and joined.reading != Reading():
            self._marked[key] = new
        elif self._marked.pop(key, None):
            self._announce()
        self._on_change(key, joined)

    def _on_slice(self, former: Slice | None, new: Slice | None) -> None:
        if former and (new is None or new.service != former.service):
            self._set_slice(former.service, former.metadata.name, None)
        if new:
            self._set_slice(new.service, new.metadata.name, new)

    def _set_slice(self, key: Key, name: str, new: Slice | None) -> None:
        joined = self._joined.setdefault(key, Joined(self.name, self._pods))
        loop = asyncio.get_running_loop()
        for at_s in joined.set_slice(name, new, loop.time()):
            loop.call_at(at_s, self._expire, joined, at_s)
        if new is not None and joined.listed_name:
            self._await_gaps(self._gaps.note_slice(key, loop.time()))
        self._on_change(key, joined)

    def _await_gaps(self, times_s: list[float]) -> None:
        for at_s in times_s:
            asyncio.get_running_loop().call_at(at_s, self._end_gaps, at_s)

    def _end_gaps(self, now_s: float) -> None:
        self._gaps.expire(now_s)
        self._announce()

    def _expire(self, joined: Joined, now_s: float) -> None:
        joined.expire(now_s)
        if joined.listed_name:
            self._announce()

    def _on_change(self, key: Key, joined: Joined) -> None:
        if joined.service is None and not joined.slices:
            del self._joined[key]
        if key[0] in self._writable:
            self._exporter.update(key, joined)
        if key in self._marked:
            self._announce()


def _by_service(copies: Iterable[Copy]) -> dict[Key, list[Copy]]:
    found: dict[Key, list[Copy]] = {}
    for copy in copies:
        found.setdefault(service_in(copy.origin), []).append(copy)
    return found


def _age(service: KubernetesService) -> tuple[str, Key]:
    return service.metadata.creation_timestamp or "", service.metadata.key
