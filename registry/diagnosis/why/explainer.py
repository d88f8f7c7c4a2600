"""Explains why an instance is or is not listed, for `registry why` at one replica.

``why_match`` finds what a query names. This file collects what the catalog, the refused
writes and the cluster view know about the match, and ``findings`` turns those facts
into text.
"""

import heapq
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import chain, islice

import msgspec

from registry.diagnosis.barred_names import barred_findings
from registry.diagnosis.client_troubles import ENDED_BY_OTHER
from registry.diagnosis.refusals import Refusal, Refusals, Sent, Warned
from registry.diagnosis.refused_tokens import TOKEN_REFUSED, FormerToken
from registry.diagnosis.why import why_links
from registry.diagnosis.why.findings import (
    Explanation,
    findings_of,
    gone_text,
    is_reached,
    is_well,
    may_be_blocked,
)
from registry.diagnosis.why.why_match import (
    KnownIds,
    Match,
    Matcher,
    instances_at,
    place_of,
    seen_of,
)
from registry.discovery.copies.coordinator import has_problem, sync_findings
from registry.discovery.hidden_names import Sees, line_for, sees_all
from registry.discovery.machines.failures import LOST_FOR_MS
from registry.discovery.machines.records import AT_ONCE, Machine, machine_named
from registry.errors import NotPermitted, UnknownToken
from registry.health.leases.check_plan import CheckSettings, Plan, plans_of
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
from registry.routing.policies.takers import within
from registry.selection.destinations import SUBSET, CallKind, taker
from registry.selection.lookups import callee_in, destinations_in
from registry.selection.shares import shares_of
from registry.state.catalog.causes.cause_kinds import LOSSES, kind_of
from registry.state.catalog.commands import Key
from registry.state.catalog.instances.tombstones import Gone
from registry.state.catalog.policies.policy_texts import routes_of
from registry.state.catalog.records import Lease, instance_key, key_of
from registry.support.names.addresses import canonical_host, host_port, split_host_port
from registry.support.names.remote_names import (
    datacenter_of,
    is_remote,
    link_name,
    linked_datacenter,
    plain_name,
)
from registry.support.wording.enumerations import listed
from registry.wire.advice import finding
from registry.wire.explanations import MAX_NAMES, ClientTrouble
from registry.wire.fields import ANY_NAME
from registry.wire.findings import Finding

MAX_INSTANCES = 50
MAX_REFUSALS = 20
MAX_WARNINGS = 10
MAX_HISTORY = 10
MAX_UNRESOLVED = 10
MAX_MACHINES = 5
MAX_OF_SYNCS = 5
MAX_OF_TOKENS = 5
# To find out whether a network policy blocks the probes, we search for an instance that
# the probes can reach. The search covers at most this many instances of a service.
MAX_SEARCHED = 200

_WORDS = re.compile(r"[\w.~-]+")
_ADDRESS = re.compile(r"[\d.]+|.*:\d+|.*::.*")
_HOST_IN_ORIGIN = re.compile(r"(?:pod [^/ ]+/|container )([\w.-]+)")


class _Summary:
    """A summary of the matching instances, of which there may be very many."""

    def __init__(self) -> None:
        self.healthy = 0
        # The first few instances with problems, and the first few without problems.
        self.unwell: list[Instance] = []
        self.well: list[Instance] = []
        # The instances that are kept from getting calls for one of two reasons. Either
        # lookups of a name omit the instance, because another service had that name
        # first. Or the instance's own datacenter has rolled back or retired its
        # version.
        self.restricted: list[Instance] = []
        self.hosts: dict[str, None] = {}
        # The next three collections also cover registrations that have ended.
        self.names: dict[str, None] = {}
        self.ids: set[str] = set()
        self.places: set[tuple[str, int]] = set()

    def add(self, instance: Instance) -> None:
        r = instance.registration
        self.healthy += instance.status is Status.HEALTHY
        if len(self.unwell) < MAX_INSTANCES:
            first = self.well if is_well(instance) else self.unwell
            if len(first) < MAX_INSTANCES:
                first.append(instance)
        if r.bars or r.is_held_back:
            self.restricted.append(instance)
        self.hosts[r.host] = None
        self.add_registration(r)

    def add_registration(self, r: Registration) -> None:
        self.names[r.name] = None
        self.ids.add(r.service_id)
        self.places.add(_at(r.host, r.port))


class Why:
    """Answers `registry why QUERY` with the facts that this replica knows."""

    def __init__(
        self,
        context: ReplicaContext,
        refusals: Refusals,
        settings: CheckSettings,
        lookup_failure: Callable[[str], str] = lambda _host: "",
        known_ids: KnownIds = lambda _: (),
        *,
        is_in_kubernetes: bool = False,
    ) -> None:
        """``lookup_failure`` says why DNS and xDS have no address for a host.

        ``known_ids`` returns a registration's other ids, starting with the one that its
        client uses.
        """
        self._known_ids = known_ids
        self._is_in_kubernetes = is_in_kubernetes
        self._matcher = Matcher(context, known_ids)
        self._lookup_failure = lookup_failure
        self.catalog = context.catalog
        self._lane = context.pacer.lane("why")
        self._refusals = refusals
        self._view = context.view
        self._clock = context.clock
        self._settings = settings

    async def explain(
        self,
        query: str,
        sees: Sees = sees_all,
        *,
        is_exact: bool = False,
        may_set_policy: bool = False,
    ) -> Explanation:
        """Explain a service name, an id, ``host:port``, a host, a machine or a link.

        ``sees(name)`` returns True if the client may discover a service. All other
        services are treated as nonexistent. With ``is_exact``, the query is not
        compared with client-chosen ids.
        """
        twins: list[Finding] = []
        if self.catalog.failovers.datacenters() and not self.catalog.counts(query)[0]:
            twins = await why_links.twins_of(self.catalog, query, sees, self._lane)
        match = await self._matcher.match(query, sees, is_exact=is_exact)
        if twins and match.kind == "nothing":
            match = Match("address" if place_of(query) else "host")
        summary = await self._summary(match)
        # Instances with problems come first, so that truncation does not drop them.
        first = (*summary.unwell, *summary.well)[:MAX_INSTANCES]
        machines = await self._machines(match.machines, _ours(first), sees)
        # The rest of this method does not await, so it sees one state of the catalog.
        # The steps above yield to the event loop only if very many instances match.
        is_service = match.kind == "service"
        names = (query,) if is_service else tuple(islice(summary.names, MAX_NAMES))
        known = Explanation(query, match.kind, names, self._view(), match.nearest)
        known.total, known.healthy = len(match.found), summary.healthy
        known.instances, known.machines = first, machines
        self._add_instances(known, sees)
        self._add_routing(known, summary, sees)
        self._add_past(known, match, summary, sees, may_set_policy=may_set_policy)
        self._add_links(known, sees, [*why_links.held_back(summary.restricted), *twins])
        self._add_origins(known, match, sees)
        self._add_requests(known, summary, sees)
        known.findings = tuple(findings_of(known, self._settings))
        return known

    async def _summary(self, match: Match) -> _Summary:
        summary = _Summary()
        async for part in self._lane.slices(match.found, AT_ONCE):
            for instance in part:
                summary.add(instance)
        async for ended in self._lane.slices(match.left, AT_ONCE):
            for gone in ended:
                summary.add_registration(gone.registration)
        return summary

    def _add_instances(self, known: Explanation, sees: Sees) -> None:
        """Add the drains and shared addresses of the instances in the response."""
        # Look only at this datacenter's instances. Our drains, maintenances and shared
        # addresses do not concern an instance of another datacenter.
        listed = _ours(known.instances)
        known.drains = self._drains(listed)
        known.in_maintenance = frozenset(self._in_maintenance(listed))
        known.sharing = self._sharing(listed)
        replaced = filter(self.catalog.is_replaced, listed)
        known.replaced = frozenset(one.registration.service_id for one in replaced)
        if self._is_in_kubernetes:
            names = {one.registration.name for one in listed if may_be_blocked(one)}
            known.blocked = tuple(sorted(filter(self._is_never_reached, names)))
        known.shared = self._shared(listed, sees)
        known.shared_by_choice = frozenset(
            address for address, _ in known.shared if self._is_by_choice(address, sees)
        )
        records = (record.shown for one in known.machines for record in one.records)
        checked = (each.registration.service_id for each in (*listed, *records))
        bodies_of = self.catalog.results.bodies_of
        known.with_body = frozenset(
            (i, check_id) for i in checked for check_id, _ in bodies_of(i)
        )

    def _add_routing(self, known: Explanation, summary: _Summary, sees: Sees) -> None:
        """Add the reasons why a healthy instance may get no calls."""
        healthy = [one for one in known.instances if one.status is Status.HEALTHY]
        for name in dict.fromkeys(one.registration.name for one in healthy):
            own = [one for one in healthy if one.registration.name == name]
            self._add_uncalled(known, name, own)
        known.barred = barred_findings(self.catalog, _ours(summary.restricted), sees)
        known.panicking = tuple(filter(self._is_panic, known.names))
        known.unresolved = tuple(
            islice(self._unresolved(summary.hosts), MAX_UNRESOLVED)
        )

    def _add_past(
        self, known: Explanation, match: Match, summary: _Summary, sees: Sees,
        *, may_set_policy: bool,
    ) -> None:  # fmt: skip
        """Add the history, and the registrations that have ended."""
        lines = self._lines(known.query, match.kind, known.names, summary)
        if match.is_former_service and match.kind != "service":
            lines += self.catalog.history.of(known.query)
            lines.sort(key=lambda line: line.position, reverse=True)
        known.history = tuple(
            line_for(line, sees, may_set_policy=may_set_policy)
            for line in lines[:MAX_HISTORY]
        )
        ends = tuple(map(_end_of, match.left[:MAX_INSTANCES])) or self._gone(lines)
        known.gone = tuple(line_for(end, sees) for end in ends)
        known.revivable = {
            end.service_id: holder
            for end in ends
            if (holder := self.catalog.holder(end.service_id))
        }
        if match.kind == "host" and match.found:
            known.lost = self._lost(known.query, sees)

    def _add_links(self, known: Explanation, sees: Sees, more: list[Finding]) -> None:
        """Add the relevant datacenter links, and why failover is or is not in use."""
        catalog, query = self.catalog, known.query
        links = [datacenter_of(name) for name in known.names if is_remote(name)]
        found: Iterable[Finding] = ()
        if known.matched == "link":
            links = [linked_datacenter(query)]
            found = why_links.of_link(catalog, links[0])
        elif known.matched == "service" or (
            known.matched == "nothing" and _is_name(query) and sees(query)
        ):
            links = why_links.links_of(catalog, query)
            found = why_links.of_service(catalog, query, sees)
        known.links = tuple(d for d in catalog.failovers.datacenters() if d in links)
        known.of_links = (*found, *more)

    def _add_origins(self, known: Explanation, match: Match, sees: Sees) -> None:
        """Add each registration's service name, client-chosen id and sync."""
        ids = (
            *(each.registration.service_id for each in known.instances),
            *chain(*known.sharing.values()),
            *(end.service_id for end in known.gone),
        )
        known.client_ids = {i: own for i in ids if (own := self.client_id(i))}
        if match.kind != "service":
            known.service_names = self._services(ids, known.names, sees)
        holders = filter(None, map(self.catalog.last_holder, ids))
        copies = {r.service_id: r.copy for r in holders if r.copy and sees(r.name)}
        is_missing = not match.found and match.kind != "link"
        of_syncs = chain(
            self._of_syncs(known, copies.values(), sees, is_missing=is_missing),
            _listed_twice(match.found if copies else ()),
        )
        known.copies, known.of_syncs = copies, tuple(islice(of_syncs, MAX_OF_SYNCS))

    def _add_requests(self, known: Explanation, summary: _Summary, sees: Sees) -> None:
        """Add the requests that this replica has refused or warned about."""

        def may_show(sent: Sent) -> bool:
            # Show a request if the client may discover its service. A heartbeat has an
            # id but no service name, and sees("") is True only for a client that may
            # discover all services. So also show a request without a name if its id is
            # among the query's matches.
            return sees(sent.name) or (not sent.name and sent.service_id in summary.ids)

        refusals = filter(may_show, self._refused(known.query))
        known.refusals = tuple(
            r if sees("") else _without_permissions(r) for r in refusals
        )
        warnings = self._warned(known.query, summary)
        known.warnings = tuple(each for each in warnings if may_show(each[0]))
        known.client_troubles = self._troubles(known.query, known.names, sees)
        known.of_tokens = tuple(islice(self._of_tokens(known, sees), MAX_OF_TOKENS))

    def _of_tokens(self, known: Explanation, sees: Sees) -> Iterator[Finding]:
        """Yield findings about heartbeats that were refused because of their token.

        Only refusals since an instance's last accepted heartbeat count.
        """
        catalog = self.catalog
        unwell = (one for one in known.instances if one.status is not Status.HEALTHY)
        lost = (end for end in known.gone if kind_of(end.cause) in LOSSES)
        leases: tuple[Lease | Gone | None, ...] = (
            *(catalog.lease(one.registration.service_id) for one in unwell),
            *(catalog.tombstones.get(end.service_id) for end in lost),
        )
        places: dict[FormerToken, set[str]] = {}
        for lease in (one for one in leases if one is not None):
            r = lease.registration
            ids = [r.service_id, *self._known_ids(r), *(one.id for one in r.checks)]
            ids += [r.copy.sync] if r.copy else []
            if token := self._refusals.tokens.of_heartbeats(ids, lease.heartbeat_ms):
                shown = token if sees(token.name) else token._replace(name="")
                places.setdefault(shown, set()).add(host_port(r.host, r.port))
        for token, own in places.items():
            text = (
                f"the heartbeats of {listed(sorted(own), MAX_OF_TOKENS)} were refused"
            )
            yield finding(TOKEN_REFUSED, f"{text}: {token}")

    def plans(self, registration: Registration) -> list[Plan]:
        """Return how each check of a registration is probed, with defaults applied."""
        return plans_of(registration, self._settings)

    def client_id(self, service_id: str) -> str:
        """Return the id that the client uses for a registration.

        The result is '' if the client uses the registry's id.
        """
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
        """Return up to ``limit`` of a service's ids, sorted, and the total number.

        With ``shared``, include only ids whose address has several registrations. Some
        of the registrations may have ended by the time this method returns.
        """
        catalog = self.catalog
        keys: Iterable[Key] = ()
        if address is not None:
            keys = catalog.instances.keys_of(name, *address)
        elif (view := catalog.service(name)) is not None:
            keys = (key_of(each.registration) for each in view.instances)
        ids: list[ServiceId] = []
        total = 0
        async for part in self._lane.slices(keys):
            for key in part:
                here = [i for slot in catalog.instances.slots_at(key) for i in slot.ids]
                if len(here) > 1 or not shared:
                    total += len(here)
                    ids += [service_id for service_id in here if service_id > after]
            if len(ids) > 2 * limit:
                ids = heapq.nsmallest(limit, ids)
        return heapq.nsmallest(limit, ids), total

    def _lost(self, host: str, sees: Sees) -> dict[str, Finding]:
        """Find the services that have lost an instance on this host.

        A service counts if the loss was in the last hour, or if the service is still
        down.
        """
        catalog, since_ms = self.catalog, self._clock.wall_ms() - LOST_FOR_MS
        last: dict[Key, Gone] = {}
        for gone in seen_of(catalog.tombstones.at(host), sees):
            last.setdefault(key_of(gone.registration), gone)
        lost: dict[str, Finding] = {}
        for key, gone in last.items():
            r = gone.registration
            if r.is_machine or r.name in lost or catalog.instances.slots_at(key):
                continue
            is_recent_loss = gone.at_ms > since_ms and kind_of(gone.cause) in LOSSES
            if is_recent_loss or r.name in catalog.outages.down:
                where = f"{r.name} at {host_port(r.host, r.port)}"
                text = gone_text(line_for(_end_of(gone), sees), where, r.service_id)
                lost[r.name] = Finding("gone", text)
            if len(lost) == MAX_NAMES:
                break
        return lost

    async def _machines(
        self, named: Sequence[Machine], instances: Iterable[Instance], sees: Sees
    ) -> tuple[Machine, ...]:
        """Return the named machines, and unhealthy ones on which ``instances`` run."""
        machines = {one.name.lower(): one for one in named if one.records}
        for instance in instances:
            for record in self.catalog.machines.over(instance.registration):
                name = record.registration.machine[0]
                is_new = name.lower() not in machines and len(machines) < MAX_MACHINES
                if is_new and record.status is not Status.HEALTHY:
                    machines[name.lower()] = await machine_named(
                        self.catalog, name, sees, self._lane
                    )
        return tuple(machines.values())

    def _of_syncs(
        self, known: Explanation, copies: Collection[Copy], sees: Sees,
        *, is_missing: bool,
    ) -> Iterator[Finding]:  # fmt: skip
        """Yield findings about the syncs that are relevant to the query.

        If nothing matched (``is_missing``), every sync is relevant, as it may have
        failed to register the instance that the user is looking for.
        """
        query, links = known.query, map(link_name, known.links)
        names = dict.fromkeys((*links, *(copy.sync for copy in copies)))
        records, now_ms = self.catalog.syncs.records, self._clock.wall_ms()
        origins = tuple({copy.origin for copy in copies})
        pods = (o.removeprefix("pod ") for o in origins if o.startswith("pod "))
        origins += tuple({f"namespace {pod.partition('/')[0]}:" for pod in pods})

        def concerns(problem: str) -> bool:
            if known.matched == "link" or problem.startswith(origins):
                return True
            return plain_name(query) in _WORDS.findall(problem)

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
            elif not is_remote(name):
                others += has_problem(record, now_ms)
        if others:
            text = f"if a sync should list it: {others} of {len(records)} have trouble"
            yield Finding("sync_problems", text, "`registry sync list`")

    def _unresolved(self, hosts: Iterable[str]) -> Iterator[tuple[str, str]]:
        for host in hosts:
            if reason := self._lookup_failure(host):
                yield host, reason

    def _add_uncalled(self, known: Explanation, name: str, own: list[Instance]) -> None:
        """Add the healthy instances and versions of a service that get no calls."""
        service = callee_in(self.catalog, name)
        calls = (CallKind(attributes=dict(one)) for one in routes_of(service.policy))
        *matched, usual = map(service.destination, calls)
        # ``idle`` collects the versions that have only a 0 % share of a split.
        # ``called`` collects the versions that get calls through a route with match
        # conditions.
        idle, called = set[str](), set[str]()
        for one in own:
            if any(at.reason(one, at.split.substitutes) != SUBSET for at in matched):
                called.add(one.registration.version)
            elif usual.reason(one, usual.split.substitutes) == SUBSET:
                known.unrouted += (one,)
            elif usual.reason(one, usual.split.in_use) == SUBSET:
                idle.add(one.registration.version)
        if idle:
            found = within(name, taker(destinations_in(self.catalog, service)))
            if held := idle.difference(called, shares_of(found, "")):
                known.held_back[name] = sorted(held)

    def _is_never_reached(self, name: str) -> bool:
        """True if probes reach no instance, as when a network policy blocks them."""
        service = self.catalog.instances.service(name)
        instances = service.shown.values() if service else ()
        return not any(map(is_reached, islice(instances, MAX_SEARCHED)))

    def _is_panic(self, name: str) -> bool:
        view = self.catalog.service(name)
        return view is not None and view.is_panic

    def _services(
        self, ids: Iterable[ServiceId], names: Iterable[str], sees: Sees
    ) -> dict[ServiceId, str]:
        """Map each id to its service. Empty if the response has only one service."""
        holders = filter(None, map(self.catalog.last_holder, ids))
        found: dict[ServiceId, str] = {
            r.service_id: r.name for r in holders if sees(r.name)
        }
        return found if len({*names, *found.values()}) > 1 else {}

    def _is_by_choice(self, address: str, sees: Sees) -> bool:
        place = place_of(address)
        keys = tuple(self.catalog.instances.addresses.at(*place)) if place else ()
        here = instances_at(self.catalog, keys, sees)
        return bool(here) and all(each.registration.shares_address for each in here)

    def _lines(
        self, query: str, matched: str, names: Iterable[str], summary: _Summary
    ) -> list[Transition]:
        """Return the history of the matching instances, newest first."""
        lines = [t for name in names for t in self.catalog.history.of(name)]
        if matched != "service":
            ids, places = summary.ids | {query}, summary.places.copy()
            if (place := place_of(query)) is not None:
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

    def _warned(self, query: str, summary: _Summary) -> tuple[tuple[Warned, int], ...]:
        """Return warnings about requests that concern the query or its instances."""
        place = split_host_port(query)
        subjects = {query, place[0]} if place else {query}
        subjects.update(summary.names, summary.ids)
        return tuple(self._refusals.warnings(subjects, MAX_WARNINGS))

    def _troubles(
        self, query: str, names: Sequence[str], sees: Sees
    ) -> tuple[ClientTrouble, ...]:
        """Return the recorded requests that suggest a misconfigured client.

        Only requests that concern the query or the services ``names`` are returned,
        with one addition. If machine A has deregistered instances of machine B, the
        result also shows the reverse: B's requests that deregistered instances of A.
        """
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
            drain = self.catalog.drains.get(key_of(registration))
            drain = drain or self.catalog.maintenance(registration.service_id)
            if drain is not None:
                found.append((registration.service_id, drain))
        return tuple(found)

    def _in_maintenance(self, instances: tuple[Instance, ...]) -> Iterator[ServiceId]:
        for r in (i.registration for i in instances):
            is_drained = self.catalog.drains.get(key_of(r)) is not None
            if not is_drained and self.catalog.maintenance(r.service_id):
                yield r.service_id

    def _sharing(
        self, instances: tuple[Instance, ...]
    ) -> dict[ServiceId, tuple[ServiceId, ...]]:
        shared = (i.registration for i in instances if i.registrations > 1)
        slots = {
            r.service_id: self.catalog.instances.slot(instance_key(r)) for r in shared
        }
        # An instance may have ended while the search yielded to the event loop.
        return {i: slot.ids for i, slot in slots.items() if slot is not None}

    def _shared(
        self, instances: tuple[Instance, ...], sees: Sees
    ) -> tuple[tuple[str, tuple[str, ...]], ...]:
        places = dict.fromkeys(
            (i.registration.host, i.registration.port) for i in instances
        )
        services_at = self.catalog.instances.addresses.services_at
        used = (
            (host_port(h, p), tuple(filter(sees, services_at(h, p))))
            for h, p in places
            # Port 0 means no port. Services without a port share only a host, which is
            # normal.
            if p
        )
        return tuple((address, names) for address, names in used if len(names) > 1)


def _is_name(query: str) -> bool:
    return ANY_NAME.fullmatch(query) is not None and not _ADDRESS.fullmatch(query)


def _ours(instances: Iterable[Instance]) -> tuple[Instance, ...]:
    return tuple(one for one in instances if not one.registration.datacenter)


def _listed_twice(instances: Sequence[Instance]) -> Iterator[Finding]:
    """Yield a finding for each pod or container that is listed twice.

    This happens if a sync has registered the pod or container, and the program in it
    has also registered itself under its host name.
    """
    all_of = [each.registration for each in instances]
    own = {(r.name, r.host.partition(".")[0], r.port): r for r in all_of if not r.copy}
    for r in all_of if own else ():
        named = _HOST_IN_ORIGIN.match(r.copy.origin) if r.copy else None
        if named and (twin := own.get((r.name, named[1], r.port))):
            text = (
                f"{named[0]} is listed twice: as {twin.host}, and by a sync as {r.host}"
            )
            yield finding("listed_twice", text)


def _without_permissions(refusal: Refusal) -> Refusal:
    """Hide the name of the sender's token, and which services that token may use."""
    for error in (NotPermitted, UnknownToken):
        if refusal.code == error.code:
            return msgspec.structs.replace(refusal, detail=error.title)
    return refusal


def _end_of(gone: Gone) -> Transition:
    """Build the history line for a registration's end from its tombstone.

    The service's history may no longer hold that line.
    """
    r = gone.registration
    return Transition(
        gone.position, gone.at_ms, r.service_id, r.host, r.port,
        before=gone.status.value, after="", cause=gone.cause,
    )  # fmt: skip


def _at(host: str, port: int) -> tuple[str, int]:
    return canonical_host(host), port
