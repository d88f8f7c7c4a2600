"""Why something is, or is not, in the list: one replica's answer to `registry why`.

It collects what the catalog, the refused writes and the cluster view know about a name,
an id, an address, a host or a machine; `findings` turns that into text. All of it is of
one moment, except for the ids of clients and similar names, which take a search.
"""

import heapq
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import NamedTuple

import msgspec

from registry.addresses import canonical_host, host_port, split_host_port
from registry.catalog import cause_texts
from registry.catalog.commands import Key
from registry.catalog.records import key_of
from registry.catalog.tombstones import Gone
from registry.errors import NotPermitted
from registry.health.plan import CheckSettings, Plan, plans_of
from registry.model import (
    Copy,
    Drain,
    Instance,
    Registration,
    ServiceId,
    Status,
    Transition,
)
from registry.replication.context import ReplicaContext
from registry.selection.steps import is_routed
from registry.services.advice import Finding, finding
from registry.services.barred_names import barred_findings
from registry.services.client_troubles import ENDED_BY_OTHER, ClientTrouble
from registry.services.failures import LOST_FOR_MS
from registry.services.findings import Explanation, findings_of, gone_text, is_well
from registry.services.machines import Machine, Sees, machine_named, machines_known_as
from registry.services.nearest import nearest_names
from registry.services.refusals import Refusal, Refusals, Sent, Warned
from registry.services.syncs import has_trouble, sync_findings

MAX_INSTANCES = 50
# Services at one address or host, to search their histories.
MAX_NAMES = 50
MAX_REFUSALS = 20
MAX_WARNINGS = 10
MAX_HISTORY = 10
MAX_NEAREST = 5
MAX_UNRESOLVED = 10
MAX_MACHINES = 5
MAX_OF_SYNCS = 5
# The search for a client's id ends when it has found so many registrations.
MAX_NAMESAKES = 10_000

# What ``cause_texts.replaced`` returns. A long one is cut, perhaps within the name.
_REPLACED = re.compile(r"replaced: (\S+) belongs to (\S+)( now)?")
_WORDS = re.compile(r"[\w.~-]+")
_HOST_IN_ORIGIN = re.compile(r"(?:pod [^/ ]+/|container )([\w.-]+)")


class _Match(NamedTuple):
    """What a query names."""

    # See ``Explanation.matched``.
    kind: str
    found: Sequence[Instance] = ()
    left: Sequence[Gone] = ()
    machines: Sequence[Machine] = ()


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
        known_ids: Callable[[Registration], tuple[str, ...]] = lambda _: (),
    ) -> None:
        """``look_up_failure`` says why DNS and xDS have no address for a host.

        ``known_ids`` returns a registration's ids besides ours, its client's first.
        """
        self._known_ids = known_ids
        self._look_up_failure = look_up_failure
        self.catalog = context.catalog
        self._lane = context.pacer.lane("why")
        self._refusals = refusals
        self._view = context.view
        self._clock = context.clock
        self._settings = settings

    async def explain(
        self, query: str, sees: Sees = sees_all, *, is_exact: bool = False
    ) -> Explanation:
        """Explain a service name, an id, ``host:port``, a host or a machine.

        ``sees(name)`` tells whether the client may know of a service. The answer is as
        if there were no others. ``is_exact``: do not search the ids of clients.
        """
        nearest: tuple[str, ...] = ()
        match = self._match(query, sees)
        is_former_service = match.kind == "service" and not match.found
        if match.kind in ("registration", "nothing") or is_former_service:
            namesakes = [] if is_exact else await self._namesakes(query, sees)
            if match.kind == "nothing" and not namesakes:
                known = chain(self.catalog.names(), self.catalog.historic_names())
                nearest = await nearest_names(
                    query, filter(sees, known), MAX_NEAREST, self._lane
                )
            # Again after the search, so that the whole answer is of one moment.
            match = self._match(query, sees, namesakes)
            if match.kind == "service" and not match.found and not is_exact:
                # The history of a service must not hide registrations that live.
                by_id = self._by_id(query, sees, namesakes)
                match = by_id if by_id.found else match
        matched, found, left, _ = match
        claims = [each.registration for each in found]
        claims += [each.registration for each in left]
        names = (query,) if matched == "service" else _names(claims)
        lines = self._lines(query, matched, names, claims)
        if is_former_service and matched != "service":
            lines += self.catalog.history(query)
            lines.sort(key=lambda line: line.position, reverse=True)
        # Instances with problems come first, so that they are not cut off the answer.
        listed = tuple(sorted(found, key=is_well)[:MAX_INSTANCES])
        ids = {claim.service_id for claim in claims}
        ends = tuple(map(_end_of, left[:MAX_INSTANCES])) or self._gone(lines)
        sharing = self._sharing(listed)
        shown = [each.registration.service_id for each in listed]
        named = (*shown, *chain(*sharing.values()), *(end.service_id for end in ends))
        machines = self._machines(match.machines, listed, sees)
        records = (r.shown.registration for one in machines for r in one.records)
        checked = (*shown, *(record.service_id for record in records))

        def may_show(sent: Sent) -> bool:
            # Heartbeats have only an id. Without a name, "" stands for any service.
            return sees(sent.name) or (not sent.name and sent.service_id in ids)

        refusals = filter(may_show, self._refused(query))
        warnings = self._warned(query, claims)
        shared = self._shared(listed, sees)
        holders = filter(None, map(self.catalog.last_holder, named))
        copies = {r.service_id: r.copy for r in holders if r.copy and sees(r.name)}
        of_syncs = chain(
            self._of_syncs(query, copies.values(), sees, is_missing=not found),
            _listed_twice(found if copies else ()),
        )
        explanation = Explanation(
            lost=self._lost(query, sees) if matched == "host" and found else {},
            copies=copies,
            of_syncs=tuple(islice(of_syncs, MAX_OF_SYNCS)),
            query=query,
            matched=matched,
            names=names,
            total=len(found),
            healthy=sum(i.status is Status.HEALTHY for i in found),
            instances=listed,
            drains=self._drains(listed),
            sharing=sharing,
            gone=tuple(line_for(end, sees) for end in ends),
            history=tuple(line_for(line, sees) for line in lines[:MAX_HISTORY]),
            shared=shared,
            refusals=tuple(r if sees("") else _without_rights(r) for r in refusals),
            nearest=nearest,
            findings=(),
            view=self._view(),
            unrouted=tuple(filter(self._is_unrouted, listed)),
            barred=barred_findings(self.catalog, found, sees),
            panicking=tuple(filter(self._is_panic, names)),
            warnings=tuple(each for each in warnings if may_show(each[0])),
            in_maintenance=frozenset(self._in_maintenance(listed)),
            unresolved=tuple(islice(self._unresolved(found), MAX_UNRESOLVED)),
            client_ids={i: own for i in named if (own := self.client_id(i))},
            machines=machines,
            client_troubles=self._troubles(query, names, sees),
            with_body=frozenset(
                (i, check_id) for i in checked for check_id, _ in self.catalog.bodies(i)
            ),
            revivable={
                end.service_id: holder
                for end in ends
                if (holder := self.catalog.holder(end.service_id))
            },
            shared_by_choice=frozenset(
                address for address, _ in shared if self._is_by_choice(address, sees)
            ),
            service_names={}
            if matched == "service"
            else self._services(named, names, sees),
        )
        findings = tuple(findings_of(explanation, self._settings))
        return msgspec.structs.replace(explanation, findings=findings)

    def plans(self, registration: Registration) -> list[Plan]:
        """Return how each check of a registration is probed, with the defaults."""
        return plans_of(registration, self._settings)

    def client_id(self, service_id: str) -> str:
        """Return the id that a registration's client knows; empty if it is ours."""
        registration = self.catalog.last_holder(service_id)
        ids = () if registration is None else self._known_ids(registration)
        return ids[0] if ids else ""

    async def page(
        self,
        name: str,
        *,
        after: str,
        limit: int,
        address: tuple[str, int] | None = None,
        shared: bool = False,
    ) -> tuple[list[ServiceId], int]:
        """Return a page of a service's ids, sorted, and how many all pages have.

        ``shared``: only at addresses that have several. Some may have ended meanwhile.
        """
        catalog = self.catalog
        keys: Iterable[Key] = ()
        if address is not None:
            keys = catalog.keys_of(name, *address)
        elif (view := catalog.service(name)) is not None:
            keys = (key_of(each.registration) for each in view.instances)
        ids: list[ServiceId] = []
        total = 0
        async for part in self._lane.slices(keys):
            for key in part:
                here = [i for slot in catalog.slots_at(key) for i in slot.ids]
                if len(here) > 1 or not shared:
                    total += len(here)
                    ids += [service_id for service_id in here if service_id > after]
            if len(ids) > 2 * limit:
                ids = heapq.nsmallest(limit, ids)
        return heapq.nsmallest(limit, ids), total

    async def _namesakes(self, query: str, sees: Sees) -> list[ServiceId]:
        """Search for present and ended registrations whose client has this id."""
        catalog = self.catalog
        slots = (slot for key in catalog.keys() for slot in catalog.slots_at(key))  # noqa: SIM118
        present = (catalog.registration(i) for slot in slots for i in slot.ids)
        ended = (gone.registration for gone in catalog.gone_lately())
        found: list[ServiceId] = []
        async for part in self._lane.slices(chain(present, ended)):
            found += [
                r.service_id
                for r in part
                if r is not None and self._is_known_as(r, query) and sees(r.name)
            ]
            if len(found) >= MAX_NAMESAKES:
                break
        return found

    def _lost(self, host: str, sees: Sees) -> dict[str, Finding]:
        """Find what a host has lost in the last hour, or what is still down."""
        catalog, since_ms = self.catalog, self._clock.wall_ms() - LOST_FOR_MS
        last: dict[Key, Gone] = {}
        for gone in _seen(catalog.gone_from(host), sees):
            last.setdefault(key_of(gone.registration), gone)
        lost: dict[str, Finding] = {}
        for key, gone in last.items():
            r = gone.registration
            if not r.name or r.name in lost or catalog.count_at(key):
                continue
            is_recent_loss = gone.at_ms > since_ms and cause_texts.is_loss(gone.cause)
            if is_recent_loss or r.name in catalog.outages.down:
                where = f"{r.name} at {host_port(r.host, r.port)}"
                text = gone_text(line_for(_end_of(gone), sees), where, r.service_id)
                lost[r.name] = Finding("gone", text)
            if len(lost) == MAX_NAMES:
                break
        return lost

    def _is_known_as(self, r: Registration, query: str) -> bool:
        if r.copy is not None:  # Its id is the name of a pod or container, and a hash.
            return r.service_id.rpartition("-")[0] == query
        return query in self._known_ids(r)

    def _machines(
        self, named: Sequence[Machine], instances: Iterable[Instance], sees: Sees
    ) -> tuple[Machine, ...]:
        """Add the machines that are in trouble under these instances."""
        machines = {one.name.lower(): one for one in named if one.records}
        for instance in instances:
            for record in self.catalog.machine_records_over(instance.registration):
                name = record.registration.machine[0]
                is_new = name.lower() not in machines and len(machines) < MAX_MACHINES
                if is_new and record.status is not Status.HEALTHY:
                    machines[name.lower()] = machine_named(self.catalog, name, sees)
        return tuple(machines.values())

    def _of_syncs(
        self, query: str, copies: Collection[Copy], sees: Sees, *, is_missing: bool
    ) -> Iterator[Finding]:
        """Any sync may be the reason why something is missing."""
        names = dict.fromkeys(copy.sync for copy in copies)
        records, now_ms = self.catalog.syncs.records, self._clock.wall_ms()
        origins = tuple({copy.origin for copy in copies})
        pods = (o.removeprefix("pod ") for o in origins if o.startswith("pod "))
        origins += tuple({f"namespace {pod.partition('/')[0]}:" for pod in pods})

        def concerns(problem: str) -> bool:
            return problem.startswith(origins) or query in _WORDS.findall(problem)

        others = 0
        for name in names | (dict.fromkeys(records) if is_missing and sees("") else {}):
            if (record := records.get(name)) is None:
                continue
            if name in names or any(
                query in one and concerns(one) for one in record.report.problems
            ):
                yield from sync_findings(
                    self.catalog, name, now_ms, has_details=sees(""), concerns=concerns
                )
            else:
                others += has_trouble(record, now_ms)
        if others:
            text = f"if a sync should list it: {others} of {len(records)} have trouble"
            yield Finding("sync_problems", text, "`registry sync list`")

    def _unresolved(self, instances: Iterable[Instance]) -> Iterator[tuple[str, str]]:
        for host in dict.fromkeys(each.registration.host for each in instances):
            if reason := self._look_up_failure(host):
                yield host, reason

    def _is_unrouted(self, instance: Instance) -> bool:
        registration = instance.registration
        routes = self.catalog.policy_in_force(registration.name).routes
        return instance.status is Status.HEALTHY and not is_routed(registration, routes)

    def _is_panic(self, name: str) -> bool:
        view = self.catalog.service(name)
        return view is not None and view.is_panic

    def _match(self, query: str, sees: Sees, namesakes: Sequence[str] = ()) -> _Match:
        """``namesakes``: the registrations whose clients know them by this query."""
        catalog = self.catalog
        service = catalog.service(query)
        if (service is not None or catalog.history(query)) and sees(query):
            return _Match("service", list(service.every() if service else ()))
        by_id = self._by_id(query, sees, namesakes)
        if by_id.found or by_id.left:
            return by_id
        place = _place(query)
        if place is not None:
            if found := self._shown(catalog.keys_at(*place), sees):
                return _Match("address", found)
            if left := _seen(catalog.gone_from(*place), sees):
                return _Match("address", (), left)
        machines = machines_known_as(catalog, query, sees)
        on_it = chain(
            self._shown(catalog.keys_of_host(query), sees),
            *(machine.instances for machine in machines),
        )
        found = list({each.registration.service_id: each for each in on_it}.values())
        found.sort(key=lambda each: each.registration.generation)
        left = [] if found else _seen(catalog.gone_from(query), sees)
        kind = "host" if found or left or machines else "nothing"
        return _Match(kind, found, left, machines)

    def _by_id(self, query: str, sees: Sees, namesakes: Sequence[str]) -> _Match:
        ids = dict.fromkeys((query, *namesakes))
        # Several registrations may stand behind one instance.
        instances = {
            each.registration.service_id: each
            for each in map(self.catalog.instance, ids)
            if each is not None and sees(each.registration.name)
        }
        left = _seen(filter(None, map(self.catalog.gone, ids)), sees)
        return _Match("registration", list(instances.values()), left)

    def _services(
        self, ids: Iterable[ServiceId], names: Iterable[str], sees: Sees
    ) -> dict[ServiceId, str]:
        """Return the service of each id; nothing if all have the same as ``names``."""
        holders = filter(None, map(self.catalog.last_holder, ids))
        found: dict[ServiceId, str] = {
            r.service_id: r.name for r in holders if sees(r.name)
        }
        return found if len({*names, *found.values()}) > 1 else {}

    def _is_by_choice(self, address: str, sees: Sees) -> bool:
        place = _place(address)
        here = self._shown(self.catalog.keys_at(*place), sees) if place else []
        return bool(here) and all(each.registration.shares_address for each in here)

    def _shown(self, keys: Iterable[Key], sees: Sees) -> list[Instance]:
        at = self.catalog.instances_at
        return [instance for key in keys if sees(key[0]) for instance in at(key)]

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

    def _troubles(
        self, query: str, names: Sequence[str], sees: Sees
    ) -> tuple[ClientTrouble, ...]:
        """Return the troubles of a client or of services, in both directions."""
        seen = [
            one
            for one in self._refusals.troubles.recent(self._clock.now_s())
            if sees(one.subject if one.code == ENDED_BY_OTHER else "")
        ]
        own = {
            one
            for one in seen
            if query in (one.client, one.owner)
            or (one.code == ENDED_BY_OTHER and one.subject in names)
        }
        pairs = {(one.owner, one.client) for one in own}
        return tuple(t for t in seen if t in own or (t.client, t.owner) in pairs)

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
        return {r.service_id: self.catalog.slot_of(r).ids for r in shared}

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


def _listed_twice(instances: Sequence[Instance]) -> Iterator[Finding]:
    """Find pods and containers that have also registered under their host names."""
    all_of = [each.registration for each in instances]
    own = {(r.name, r.host.partition(".")[0], r.port): r for r in all_of if not r.copy}
    for r in all_of if own else ():
        named = _HOST_IN_ORIGIN.match(r.copy.origin) if r.copy else None
        if named and (twin := own.get((r.name, named[1], r.port))):
            text = (
                f"{named[0]} is listed twice: as {twin.host}, and by a sync as {r.host}"
            )
            yield finding("listed_twice", text)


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
