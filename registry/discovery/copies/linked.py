"""Finds out which datacenter a service's copies come from, and how old they are."""

from registry.discovery.copies.coordinator import age_s, state_of
from registry.errors import RemoteInstance
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import datacenter_of, link_name, only_its_link
from registry.wire.syncs import SyncState


def source_of(catalog: Catalog, name: str) -> str:
    """Return the datacenter whose instances a service lists, or '' for our own."""
    failover = catalog.failovers.get(name)
    return datacenter_of(name) if failover is None else failover.datacenter


def refuse_copy(catalog: Catalog, service_id: str) -> None:
    """Raise RemoteInstance if the id belongs to a linked datacenter.

    Only the link to that datacenter may write a registration with such an id.
    """
    if (there := datacenter_of(service_id)) and catalog.failovers.has_link(there):
        raise RemoteInstance(f"the instance {only_its_link(there)}")


def link_age_ms(catalog: Catalog, datacenter: str, now_ms: int) -> int:
    """Return how outdated a datacenter's copies can be.

    Returns 0 if the link to that datacenter is up to date, or does not exist.
    """
    record = catalog.syncs.records.get(link_name(datacenter))
    if record is None or record.is_removed:
        return 0
    if state_of(record, now_ms) is SyncState.CURRENT:
        return 0
    return max(1, round(age_s(record, now_ms) * 1000))
