"""Why something is, or is not, in the list: one replica's answer to `registry why`.

It collects what the catalog, the refused writes and the cluster view know about a name,
a service id, an address or a host; `findings` turns that into text. All of it is of one
moment, except for the instances of a host and similar names, which take a search.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice

import msgspec

from registry.addresses import canonical_host, host_port, split_host_port
from registry.catalog import cause_texts
from registry.catalog.commands import Key
from registry.catalog.records import key_of
from registry.catalog.tombstones import Gone
from registry.errors import NotPermitted
from registry.health.plan import CheckSettings, Plan, plan_of
from registry.model import (
    Drain,
    Instance,
    Registration,
    ServiceId,
    Status,
    Transition,
)
from registry.replication.context import ReplicaContext
from registry.services.discovery import keys_of_host
from registry.services.findings import Explanation, findings_of, is_well
from registry.services.nearest import nearest_names
from registry.services.refusals import Refusal, Refusals, Sent, Warned

MAX_INSTANCES = 50
# Services at one address or host, to search their histories.
MAX_NAMES = 50
MAX_REFUSALS = 20
MAX_WARNINGS = 10
MAX_HISTORY = 10
MAX_NEAREST = 5
MAX_UNRESOLVED = 10

# What ``cause_texts.replaced`` returns. A long one is cut, perhaps within the name.
_REPLACED = re.compile(r"replaced: (\S+) belongs to (\S+)( now)?")

# How the query matched, the instances, and without any, the ended registrations.
Matched = tuple[str, list[Instance], list[Gone]]


Sees = Callable[[str], bool]


def sees_all(_name: str) -> bool:
    """Stands for a client without limits."""
    return True


def cause_for(cause: str, sees: Sees) -> str:
    """Return a cause without the name of a service that the client may not know of."""
    found = _REPLACED.match(cause)
    if found is None or sees(found[2] if found[3] else ""):
        return cause
    return cause_texts.replaced(found[1], "another service")


def line_for(line: Transition, sees: Sees) -> Transition:
    """Return a line of the history with its cause as ``cause_for`` shows it."""
    return msgspec.structs.replace(line, cause=cause_for(line.cause, sees))


class Why:
    def __init__(
        self,
        context: ReplicaContext,
        refusals: Refusals,
        settings: CheckSettings,
        look_up_failure: Callable[[str], str] = lambda _host: "",
    ) -> None:
        """``look_up_failure`` says why DNS and xDS have no address for a host."""
        self._look_up_failure = look_up_failure
        self.catalog = context.catalog
        self._lane = context.pacer.lane("why")
        self._refusals = refusals
        self._view = context.view
        self._settings = settings

    async def explain(self, query: str, sees: Sees = sees_all) -> Explanation:
        """Explain a service name, a service id, ``host:port`` or a host.

        ``sees(name)`` tells whether the client may know of a service. The answer is as
        if there were no others.
        """
        of_host: list[Key] | None = None
        nearest: tuple[str, ...] = ()
        if self._match(query, sees)[0] == "nothing":
            of_host = await keys_of_host(query, self.catalog.keys(), self._lane)
            if self._match(query, sees, of_host)[0] == "nothing":
                known = chain(self.catalog.names(), self.catalog.historic_names())
                nearest = await nearest_names(
                    query, filter(sees, known), MAX_NEAREST, self._lane
                )
        # Again after the search, so that the whole answer is of one moment.
        matched, found, left = self._match(query, sees, of_host)
        claims = [each.registration for each in found or left]
        names = (query,) if matched == "service" else _names(claims)
        lines = self._lines(query, matched, names, claims)
        # Instances with problems come first, so that they are not cut off the answer.
        listed = tuple(sorted(found, key=is_well)[:MAX_INSTANCES])
        ids = {claim.service_id for claim in claims}
        ends = tuple(map(_end_of, left[:MAX_INSTANCES])) or self._gone(lines)

        def may_show(sent: Sent) -> bool:
            # Heartbeats have only an id. Without a name, "" stands for any service.
            return sees(sent.name) or (not sent.name and sent.service_id in ids)

        refusals = filter(may_show, self._refused(query))
        warnings = self._warned(query, claims)
        explanation = Explanation(
            query=query,
            matched=matched,
            names=names,
            total=len(found),
            healthy=sum(i.status is Status.HEALTHY for i in found),
            instances=listed,
            drains=self._drains(listed),
            sharing=self._sharing(listed),
            gone=tuple(line_for(end, sees) for end in ends),
            history=tuple(line_for(line, sees) for line in lines[:MAX_HISTORY]),
            shared=self._shared(listed, sees),
            refusals=tuple(r if sees("") else _without_rights(r) for r in refusals),
            nearest=nearest,
            findings=(),
            view=self._view(),
            panicking=tuple(filter(self._is_panic, names)),
            warnings=tuple(each for each in warnings if may_show(each[0])),
            in_maintenance=frozenset(self._in_maintenance(listed)),
            unresolved=tuple(islice(self._unresolved(found), MAX_UNRESOLVED)),
        )
        findings = tuple(findings_of(explanation, self._settings))
        return msgspec.structs.replace(explanation, findings=findings)

    def plan(self, registration: Registration) -> Plan | None:
        """Return how a registration is checked, with the defaults filled in."""
        return plan_of(registration, self._settings)

    def _unresolved(self, instances: list[Instance]) -> Iterator[tuple[str, str]]:
        for host in dict.fromkeys(each.registration.host for each in instances):
            if reason := self._look_up_failure(host):
                yield host, reason

    def _is_panic(self, name: str) -> bool:
        view = self.catalog.service(name)
        return view is not None and view.is_panic

    def _match(
        self, query: str, sees: Sees, of_host: list[Key] | None = None
    ) -> Matched:
        """``of_host``: the instances at this host; None before the search for them."""
        catalog = self.catalog
        service = catalog.service(query)
        if (service is not None or catalog.history(query)) and sees(query):
            return "service", list(service.instances if service else ()), []
        instance = catalog.instance(query)
        if instance is not None and sees(instance.registration.name):
            return "registration", [instance], []
        gone = catalog.gone(ServiceId(query))
        if gone is not None and sees(gone.registration.name):
            return "registration", [], [gone]
        place = _place(query)
        if place is not None:
            if found := self._shown(catalog.keys_at(*place), sees):
                return "address", found, []
            if left := _seen(catalog.gone_from(*place), sees):
                return "address", [], left
        if of_host is not None:
            found = self._shown(of_host, sees)
            left = [] if found else _seen(catalog.gone_from(query), sees)
            if found or left:
                return "host", found, left
        return "nothing", [], []

    def _shown(self, keys: Iterable[Key], sees: Sees) -> list[Instance]:
        shown = (self.catalog.shown(key) for key in keys if sees(key[0]))
        return [instance for instance in shown if instance is not None]

    def _lines(
        self, query: str, matched: str, names: Iterable[str], claims: list[Registration]
    ) -> list[Transition]:
        """Return the history of the matching instances, newest first."""
        lines = [t for name in names for t in self.catalog.history(name)]
        if matched != "service":
            ids = {claim.service_id for claim in claims} | {query}
            places = {_at(claim.host, claim.port) for claim in claims}
            if (place := _place(query)) is not None:
                places.add(place)
            lines = [
                t for t in lines if t.service_id in ids or _at(t.host, t.port) in places
            ]
        return sorted(lines, key=lambda t: t.position, reverse=True)

    def _refused(self, query: str) -> tuple[Refusal, ...]:
        place = split_host_port(query)
        for subject in (query, place[0] if place else ""):
            if subject and (latest := self._refusals.latest(subject, MAX_REFUSALS)):
                return tuple(latest)
        return ()

    def _warned(
        self, query: str, claims: Iterable[Registration]
    ) -> tuple[tuple[Warned, int], ...]:
        """Return what clients sent wrong about a query, or about its instances."""
        place = split_host_port(query)
        subjects = {query, place[0]} if place else {query}
        for claim in claims:
            subjects |= {claim.name, claim.service_id}
        return tuple(self._refusals.warnings(subjects, MAX_WARNINGS))

    def _gone(self, newest_first: list[Transition]) -> tuple[Transition, ...]:
        last: dict[tuple[str, str, int], Transition] = {}
        for line in newest_first:
            last.setdefault((line.service_id, line.host, line.port), line)
        gone = [t for t in last.values() if not t.after]
        still = self.catalog.instance
        return tuple([t for t in gone if still(t.service_id) is None][:MAX_INSTANCES])

    def _drains(
        self, instances: tuple[Instance, ...]
    ) -> tuple[tuple[ServiceId, Drain], ...]:
        found = []
        for registration in (i.registration for i in instances):
            drain = self.catalog.drain(key_of(registration))
            drain = drain or self.catalog.maintenance(registration.service_id)
            if drain is not None:
                found.append((registration.service_id, drain))
        return tuple(found)

    def _in_maintenance(self, instances: tuple[Instance, ...]) -> Iterator[ServiceId]:
        for r in (i.registration for i in instances):
            is_drained = self.catalog.drain(key_of(r)) is not None
            if not is_drained and self.catalog.maintenance(r.service_id):
                yield r.service_id

    def _sharing(
        self, instances: tuple[Instance, ...]
    ) -> dict[ServiceId, tuple[ServiceId, ...]]:
        shared = (i.registration for i in instances if i.registrations > 1)
        slots = ((r.service_id, self.catalog.slot(key_of(r))) for r in shared)
        return {service_id: slot.ids for service_id, slot in slots if slot is not None}

    def _shared(
        self, instances: tuple[Instance, ...], sees: Sees
    ) -> tuple[tuple[str, tuple[str, ...]], ...]:
        places = dict.fromkeys(
            (i.registration.host, i.registration.port) for i in instances
        )
        used = (
            (host_port(h, p), tuple(filter(sees, self.catalog.services_at(h, p))))
            for h, p in places
            if p  # Services without a port share only their host.
        )
        return tuple((address, names) for address, names in used if len(names) > 1)


def _seen(left: Iterable[Gone], sees: Sees) -> list[Gone]:
    return [gone for gone in left if sees(gone.registration.name)]


def _without_rights(refusal: Refusal) -> Refusal:
    """Hide which other services the sender's token permits."""
    if refusal.code != NotPermitted.code:
        return refusal
    return msgspec.structs.replace(refusal, detail=NotPermitted.title)


def _names(claims: Iterable[Registration]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(claim.name for claim in claims))[:MAX_NAMES]


def _end_of(gone: Gone) -> Transition:
    """Return the end of a registration, which the history may no longer hold."""
    r, before = gone.registration, gone.status.value
    place = (r.service_id, r.host, r.port)
    return Transition(gone.position, gone.at_ms, *place, before, "", gone.cause)


def _at(host: str, port: int) -> tuple[str, int]:
    return canonical_host(host), port


def _place(query: str) -> tuple[str, int] | None:
    """Parse HOST:PORT; None if it is something else."""
    place = split_host_port(query)
    return None if place is None else _at(*place)
