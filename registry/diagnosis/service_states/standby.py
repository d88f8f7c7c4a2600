"""Finds out if a service relies on another datacenter, and if the link is outdated."""

from registry.discovery.copies.coordinator import silence_s
from registry.discovery.reach import would_reach
from registry.state.catalog.outages.caller_handlers import outage_of
from registry.state.catalog.outages.outage_kinds import ServiceState
from registry.state.catalog.syncs.syncs import GONE_S
from registry.state.catalog.views import Catalog
from registry.support.names.prefix_patterns import matches
from registry.support.names.remote_names import datacenter_of, link_name, plain_name

# Callers depend on a service if one of them has asked for it within this time.
CALLED_WITHIN_MS = 3_600_000


def is_called(catalog: Catalog, name: str, now_ms: int) -> bool:
    """True if a caller has recently looked up the service."""
    callers = catalog.callers
    stored = (callers.entries[key] for key in callers.of_service.get(name, ()))
    return any(callers.seen_ms(one) > now_ms - CALLED_WITHIN_MS for one in stored)


def only_there(catalog: Catalog, name: str) -> str:
    """Return the other datacenter on which a service depends entirely, or ''.

    This finds services that, on purpose, run only in another datacenter. Such a service
    never counts as down here. So if the link to that datacenter fails, the alert about
    the link must be urgent.

    For a name such as ``shop@west``, the result is '' while ``shop`` has an available
    instance here. ``shop@west`` is then only a fallback in the policy of ``shop``.
    """
    if there := datacenter_of(name):
        own, copies = map(catalog.instances.service, (plain_name(name), name))
        return there if copies and not (own and own.has_available) else ""
    if (failover := catalog.failovers.get(name)) is None:
        return ""
    outage = outage_of(catalog, name)
    # If the service has local instances and no outage, it is failed over only because
    # all those instances are ejected. So it is meant to run here.
    if outage is None and catalog.instances.service(name):
        return ""
    is_accepted = outage is None or outage.state is ServiceState.DISMISSED
    return failover.datacenter if is_accepted or catalog.may_be_empty(name) else ""


def outdated_since_ms(catalog: Catalog, datacenter: str, now_ms: int) -> int | None:
    """Return when a link's copies were last up to date, or None if they still are.

    A link that has stopped reporting counts as up to date for another GONE_S seconds.
    That is so whether the link was stopped cleanly or was killed.
    """
    record = catalog.syncs.records.get(link_name(datacenter))
    if record is None:
        return 0
    is_recent = silence_s(record, now_ms) <= GONE_S
    if record.term and is_recent and not record.report.source_error:
        return None
    return max(0, record.at_ms - int(record.report.source_age_s * 1000))


def is_current(catalog: Catalog, name: str, now_ms: int) -> bool:
    """True unless a service gets its instances from an outdated link."""
    failover = catalog.failovers.get(name)
    there = failover.datacenter if failover else datacenter_of(name)
    return not there or outdated_since_ms(catalog, there, now_ms) is None


def has_standby(catalog: Catalog, name: str, now_ms: int) -> bool:
    """True if the service could fail over to another datacenter if it were empty.

    Only a datacenter whose link is up to date counts.
    """
    for source in catalog.failovers.remote_spellings(name):
        record = catalog.syncs.records.get(link_name(datacenter_of(source)))
        may = record is not None and matches(record.report.failover, name)
        may = may and plain_name(source) == name and is_current(catalog, source, now_ms)
        if may and would_reach(catalog, name, source):
            return True
    return False
