"""Follows the Services and EndpointSlices of some namespaces, or of all.

It watches also those without our label: no selector finds an annotation, or a mistyped
label, and slices inherit a new label only after a while.
"""

import asyncio
from collections.abc import Collection, Iterable

from registry.copying.sync.kubernetes.api import Api, path_of
from registry.copying.sync.kubernetes.exporter import Exporter
from registry.copying.sync.kubernetes.objects import PREFIX, Key, Service, Slice
from registry.copying.sync.kubernetes.pods import Joined, service_in
from registry.copying.sync.kubernetes.settings import Reading
from registry.copying.sync.kubernetes.watch import Watch
from registry.copying.sync.source import NOT_READ, Source
from registry.copying.sync.source_listing import SourceListing, Wanted
from registry.copying.sync.target_registry import Known, TargetRegistry

ALL = ""


class KubernetesSource(Source):
    """A namespace that cannot be read keeps its copies, while the others go on."""

    kind = "kubernetes"

    def __init__(
        self,
        api: Api,
        name: str,
        namespaces: Collection[str],
        writable: Collection[str] = (),
    ) -> None:
        """No ``namespaces`` stand for all. It writes slices in those ``writable``."""
        super().__init__(name)
        self.identity = api.identity
        self._api = api
        self._writable = writable
        self._joined: dict[Key, Joined] = {}
        # The Services among them that have a label or an annotation of ours.
        self._marked: dict[Key, Service] = {}
        # The registry's copies by their Services, until their namespace can be read.
        self._recalled: dict[Key, list[Known]] = {}
        self._watches = {one: self._watches_of(one) for one in namespaces or (ALL,)}
        self._exporter = Exporter(api, name, self._is_readable, self._announce)

    def _watches_of(self, namespace: str) -> tuple[Watch[Service], Watch[Slice]]:
        services = path_of("services", namespace)
        slices = path_of("endpointslices", namespace)
        return (
            Watch(self._api, services, Service, self._on_service, self._on_state),
            Watch(self._api, slices, Slice, self._on_slice, self._on_state),
        )

    async def follow(self) -> None:
        """See Source."""
        try:
            async with asyncio.TaskGroup() as group:
                for services, slices in self._watches.values():
                    group.create_task(services.run())
                    group.create_task(slices.run())
        finally:
            await self._api.close()

    async def while_writing(self, target: TargetRegistry) -> None:
        """Write the slices of the Services that ask for them."""
        await self._exporter.run(target)

    def recall(self, copies: Iterable[Known]) -> None:
        """See Source."""
        self._recalled = {}
        for copy in copies:
            self._recalled.setdefault(service_in(copy.origin), []).append(copy)

    def _hand_over_recalled(self) -> None:
        errors = self._errors()
        for key in [key for key in self._recalled if key[0] not in errors]:
            copies, joined = self._recalled.pop(key), self._joined.get(key)
            if joined is not None and joined.listed_name:
                joined.recall(copies, asyncio.get_running_loop().time())

    def listing(self) -> SourceListing:
        """See Source."""
        self._hand_over_recalled()
        errors = self._errors()
        problems = [
            f"namespace {name}: its copies may be outdated: {error}"
            for name, error in errors.items()
        ]
        wanted, warnings, kept = list[Wanted](), list[str](), set[str]()
        owners: dict[str, Service] = {}
        losses: dict[str, str] = {}
        for service in sorted(self._marked.values(), key=_age):
            namespace, _ = key = service.metadata.key
            joined = self._joined[key]
            wrong = [*joined.reading.problems]
            unusual = [*joined.reading.warnings]
            if name := joined.listed_name:
                # A Service without valid settings takes no part in name conflicts.
                owner = owners.setdefault(name, service) if joined.settings else service
                if owner.metadata.namespace != namespace:
                    wrong.append(
                        f"the older {owner.title} has the name {name}; choose another"
                        f" one with the annotation {PREFIX}name"
                    )
                elif namespace not in errors:
                    copies = joined.copies()
                    wanted += copies.wanted.values()
                    kept |= copies.kept
                    unusual += copies.warnings
                    if not service.metadata.deletion_timestamp:
                        losses |= joined.lives.losses
            elif joined.settings and namespace not in self._writable:
                wrong.append(
                    f"{PREFIX}from needs --write-slices {namespace}"
                    " (in the Helm chart: sync.writeSlices)"
                )
            problems += [f"{service.title}: {text}" for text in wrong]
            warnings += [f"{service.title}: {text}" for text in unusual]
        in_use = {namespace for namespace, _ in self._marked}
        warnings += [
            f"no Service in {f'the namespace {one}' if one else 'the cluster'} has the"
            f" label {PREFIX}sync=true"
            for one in self._watches
            if one not in errors and (one not in in_use if one else not in_use)
        ]
        unknown = tuple(f"pod {namespace}/" for namespace in errors)
        return SourceListing(
            wanted,
            problems + self._exporter.problems(),
            lambda origin: origin in kept or origin.startswith(unknown),
            warnings,
            owner_of=lambda origin: origin.partition("/")[0],
            crash_of=lambda origin: losses.get(origin, ""),
        )

    def _errors(self) -> dict[str, str]:
        return {
            namespace: error
            for namespace, (services, slices) in self._watches.items()
            if (error := services.error or slices.error)
        }

    def _is_readable(self, namespace: str) -> bool:
        return self._errors().keys().isdisjoint((namespace, ALL))

    def _on_state(self) -> None:
        errors = list(self._errors().values())
        if self.error and NOT_READ in errors:
            return  # The first list has an answer for each namespace.
        if len(errors) == len(self._watches):
            self.failed(errors[0])
        else:
            self.changed()

    def _announce(self) -> None:
        if not self.error:
            self.changed()

    def _on_service(self, former: Service | None, new: Service | None) -> None:
        service = new or former
        assert service is not None
        key = service.metadata.key
        joined = self._joined.setdefault(key, Joined(self.name))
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
        joined = self._joined.setdefault(key, Joined(self.name))
        loop = asyncio.get_running_loop()
        for at_s in joined.set_slice(name, new, loop.time()):
            loop.call_at(at_s, self._expire, joined, at_s)
        self._on_change(key, joined)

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


def _age(service: Service) -> tuple[str, Key]:
    return service.metadata.creation_timestamp or "", service.metadata.key
