"""The findings of `registry why` about links, failovers and other datacenters.

Commands act on the instances that a response includes. So a response includes an
instance of another datacenter in only two cases: the query names it with its datacenter
(as in ``shop@west``), or the instance is a stand-in.

An instance of another datacenter may also just happen to have the address or id in the
query. Such a "twin" is only mentioned in a finding.
"""

import shlex
from collections.abc import Iterable, Iterator
from itertools import islice

from registry.diagnosis.barred_names import stand_in_findings
from registry.diagnosis.why.why_match import place_of
from registry.discovery.copies.coordinator import age_s, state_of
from registry.discovery.hidden_names import Sees
from registry.limits.budgets.pacer import Lane
from registry.model import Instance, Registration
from registry.routing.picks.explain import LEADER_STAYS, why_unused
from registry.selection.destinations import Destination, stays_local, taker
from registry.selection.lookups import callee_in, destinations_in
from registry.state.catalog.views import Catalog
from registry.support.names.addresses import canonical_host, host_port
from registry.support.names.prefix_patterns import matches
from registry.support.names.remote_names import (
    datacenter_of,
    link_name,
    plain_name,
    remote_name,
)
from registry.support.wording.enumerations import listed
from registry.support.wording.phrases import sent_to_failover
from registry.wire.advice import finding
from registry.wire.explanations import LinkState
from registry.wire.findings import Finding
from registry.wire.times import time_of

# The most links, remote instances, services or patterns that one response names.
MAX_NAMED = 5


def link_states(catalog: Catalog, links: Iterable[str], now_ms: int) -> list[LinkState]:
    """Describe the links to these datacenters."""
    records = ((there, catalog.syncs.records[link_name(there)]) for there in links)
    return [
        LinkState(there, state_of(record, now_ms), round(age_s(record, now_ms)))
        for there, record in records
    ]


def links_of(catalog: Catalog, name: str) -> list[str]:
    """Return the datacenters that matter to a service.

    First comes the datacenter that the service has failed over to. Then come the
    datacenters that also have the service, and last the datacenters that the service
    may fail over to.
    """
    linked = catalog.failovers.datacenters()
    if there := datacenter_of(name):
        return [there] if there in linked else []
    failover = catalog.failovers.get(name)
    used = [failover.datacenter] if failover else []
    having = [d for d in linked if catalog.instances.service(remote_name(name, d))]
    allowed = [there for there in linked if _may_fail_over(catalog, name, there)]
    found = dict.fromkeys((*used, *having, *allowed))
    return [there for there in found if there in linked][:MAX_NAMED]


def of_service(catalog: Catalog, name: str, sees: Sees) -> Iterator[Finding]:
    """Report a service's failover, or why an empty service has no failover."""
    own = catalog.instances.service(name)
    if there := datacenter_of(name):
        if not catalog.failovers.has_link(there):
            yield finding("not_linked", f"there is no link to the datacenter {there}")
        elif own is None:
            yield _not_copied(catalog, f"{name} has no instance", there)
    elif (failover := catalog.failovers.get(name)) is not None:
        since = time_of(failover.since_ms)
        text = f"{name} is failed over to {failover.datacenter} since {since}"
        yield Finding("failed_over", f"{text}: it lists no instance of its own")
        yield from stand_in_findings(catalog, name, sees)
    elif own is None or not own.lists_any:
        yield from _of_empty_service(catalog, name, sees)


def _of_empty_service(catalog: Catalog, name: str, sees: Sees) -> Iterator[Finding]:
    """Explain where the calls of a service without listed instances go.

    This covers both kinds of failover: to another service by the policy, and to another
    datacenter by a link. Both matter because some callers ignore policies.
    """
    every = list(destinations_in(catalog, callee_in(catalog, name)))
    found = taker(every)
    # Routing tries each service several times, for example first without its ejected
    # instances and then with them. So ``every`` can have several entries for one
    # service. Keep one entry per service, and prefer an entry that has instances.
    tried = {d.name: d for d in every} | {d.name: d for d in every if not d.is_empty}
    if found is not None and found.name != name and sees(found.name):
        yield Finding("policy_failover", f"{name}: {sent_to_failover(found.name)}")
    for there in links_of(catalog, name):
        of_link = _not_failed_over(catalog, tried, name, there, sees)
        if stays_local(tried[name]):
            text = f"{name} does not fail over to {there}: its policy asks for the"
            yield Finding("no_failover", f"{text} leader, and {LEADER_STAYS}")
            if of_link.code == "no_failover":
                continue
        yield of_link


def _not_failed_over(
    catalog: Catalog, tried: dict[str, Destination], name: str, there: str, sees: Sees
) -> Finding:
    remote = remote_name(name, there)
    start = f"{name} does not fail over to {there}"
    names = {"service": shlex.quote(name), "remote": shlex.quote(remote)}
    if remote in tried and not tried[remote].is_empty:
        start += " for callers that ignore policies"
    if (source := catalog.instances.service(remote)) is None:
        return _not_copied(catalog, start, there)
    if not _may_fail_over(catalog, name, there):
        if remote in tried and tried[remote].is_empty:
            text = (
                f"{start}: its policy names {remote}, but {why_unused(tried[remote])}"
            )
            return Finding("no_failover", text)
        has = f"{remote} has {source.healthy} of {len(source.shown)} instances healthy"
        text = f"{start}: {has}, but the link has no failover for it"
        return finding("no_failover", text, **names)
    if not source.healthy:
        text = f"{start}: none of the instances of {remote} is healthy"
        return finding("none_healthy_there", text, **names)
    for other in catalog.claims.spellings_of(name):
        if (rival := catalog.instances.service(other)) is not None and rival.lists_any:
            shown = other if sees(other) else "a service"
            text = f"{start}: {shown} lists instances here under the same name"
            return Finding("listed_in_other_case", f"{text}, in another letter case")
    text = f"{start}: each healthy instance there has an address that was in use here"
    return finding("addresses_overlap", text)


def _not_copied(catalog: Catalog, start: str, there: str) -> Finding:
    if not catalog.syncs.records[link_name(there)].term:
        return Finding("not_copied", f"{start}: the link has expired")
    return finding("not_copied", f"{start}: the link has no copy of it")


def _may_fail_over(catalog: Catalog, name: str, there: str) -> bool:
    patterns = catalog.syncs.records[link_name(there)].report.failover
    return bool(patterns) and matches(patterns, name)


def held_back(instances: Iterable[Instance]) -> Iterator[Finding]:
    """Report each version that was rolled back or retired in its own datacenter."""
    held = (one.registration for one in instances if one.registration.is_held_back)
    versions = {(r.datacenter, plain_name(r.name), r.version) for r in held}
    for there, name, version in sorted(versions)[:MAX_NAMED]:
        text = f"{there} has rolled back or retired {name} {version or '(no version)'}"
        yield Finding("held_back", f"{text}: it gets calls only if no other is left")


def of_link(catalog: Catalog, there: str) -> Iterator[Finding]:
    """Yield findings that describe a link's copied instances and its failover.

    Call this only for a client that may discover all services.
    """
    syncs, link = catalog.syncs, link_name(there)
    report = syncs.records[link].report
    text = f"copies of the link to {there}: {len(syncs.copies_of(link))}"
    text += f", of services: {len(syncs.services.get(link, ()))}"
    yield Finding("link_copies", text, f"`registry services --datacenter {there}`")
    if not report.failover:
        yield Finding("link_failover", "it has no failover")
        return
    text = f"it has a failover for {listed(report.failover, MAX_NAMED)}"
    yield Finding("link_failover", f"{text}, with the order {report.order}")
    each = filter(None, map(catalog.failovers.get, catalog.failovers.entries))
    if names := sorted(one.empty.name for one in each if one.datacenter == there):
        text = f"failed over to {there}: {listed(names, MAX_NAMED)}"
        yield Finding("link_in_use", text)


async def twins_of(
    catalog: Catalog, query: str, sees: Sees, lane: Lane
) -> list[Finding]:
    """Find the remote instances that the query would match in their own datacenter.

    The query is compared with their ids, addresses and hosts there.
    """
    ids = (remote_name(query, there) for there in catalog.failovers.datacenters())
    found = [r for r in map(catalog.registration, ids) if r and sees(r.name)]
    host, port = place_of(query) or (canonical_host(query), None)
    async for keys in lane.slices(catalog.remote_keys()):
        same = (k for k in keys if k[1] == host and port in (None, k[2]))
        shown = (catalog.shown(k) for k in same if datacenter_of(k[0]) and sees(k[0]))
        found += (one.registration for one in islice(shown, MAX_NAMED) if one)
        if len(found) >= MAX_NAMED:
            break
    return list(map(_twin, found[:MAX_NAMED]))


def _twin(r: Registration) -> Finding:
    what = f"{plain_name(r.name)} at {host_port(r.host, r.port)}"
    text = f"the datacenter {r.datacenter} has {what} ({r.service_id})"
    return finding("remote_twin", text, id=shlex.quote(r.service_id))
