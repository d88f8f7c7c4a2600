"""Finds instances that may be dead, but look healthy.

Another service has reused their address, and answers their health checks.
"""

from collections.abc import Iterator
from itertools import islice

from registry.model import Instance, Status
from registry.state.catalog.views import Catalog
from registry.support.names.addresses import host_port
from registry.wire.explanations import ReusedAddress

# At most MAX_ADDRESSES shared addresses are examined, and at most MAX_AT_EACH instances
# at each address.
MAX_ADDRESSES, MAX_AT_EACH = 1_000, 8


def reused_addresses(catalog: Catalog) -> Iterator[ReusedAddress]:
    """Yield instances whose address was later registered by another service.

    Only instances that are listed and probed are yielded.

    If addresses are exclusive, this case is normally prevented, because a new
    registration ends the older ones at its address. An older instance then remains only
    if the new registration's token could not prove that the older instance belongs to
    another pod.
    """
    addresses = catalog.instances.addresses
    for host, port in islice(addresses.shared, MAX_ADDRESSES):
        keys = islice(addresses.at(host, port) if port else (), MAX_AT_EACH)
        shown = filter(None, map(catalog.shown, keys))
        here = [one for one in shown if not one.registration.shares_address]
        here.sort(key=lambda one: one.registration.generation)
        for old in here[:-1]:
            if _may_be_dead(old, here[-1]):
                names = old.registration.name, here[-1].registration.name
                yield ReusedAddress(host_port(host, port), *names)


def _may_be_dead(older: Instance, newer: Instance) -> bool:
    old, new = older.registration, newer.registration
    # Do not suspect the older instance if another mechanism would have removed it when
    # it died:
    #
    # - It is a copy. Its sync removes it.
    # - The newer registration is exclusive, so it has ended the other registrations at
    #   its address. If the older instance is there anyway, it must have registered
    #   again, and is alive.
    # - Both registrations name their pod. A pod's registration works like an exclusive
    #   one towards other pods.
    is_judged = old.copy is not None or new.exclusive or (old.pod and new.pod)
    return older.status is Status.HEALTHY and old.is_probed and not is_judged
