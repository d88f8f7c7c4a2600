"""Estimates the memory of the replicated state, and how much of it a replica can hold.

The *quota* is the part of a replica's memory that the replicated state may fill:

    | program, log, connections, caches | quota: state, then the past | reserve |

We estimate the size of the state from its entries, instead of measuring the process,
because the process hardly shrinks after a leak is removed. The constants below were
measured on a leader, and rounded up; see "Method" in docs/operations/sizing.md.

"The past" means historical records, such as tombstones and histories. No client can
remove them, so they do not count towards the quota. Instead, they may use most of the
room that the state leaves free within the quota. If they need more than that,
``leases.trimming`` deletes some of them.
"""

from registry.state.catalog import past
from registry.state.catalog.commands import Past
from registry.state.catalog.instances.footprint import parts_bytes
from registry.state.catalog.policies.policies import routes_bytes
from registry.state.catalog.records import Lease, PolicyRecord
from registry.state.catalog.views import Catalog
from registry.state.keys.records import Pair, Session
from registry.state.keys.store import Store

MIB = 1024 * 1024
REGISTRATION_BYTES, SERVICE_BYTES = 1_400, 1_500
KEY_BYTES, SESSION_BYTES, HELD_BYTES, POLICY_BYTES = 330, 900, 350, 1_500
PAST_BYTES = {
    Past.GONE: 750,
    Past.ENDED: 750,
    Past.HISTORY: 400,
    Past.CLAIMS: 450,
    # The record of a vacated address is stored in three tables. The estimate leaves out
    # the service's name, which is shared with other records and counted there.
    Past.VACATED: 650,
    Past.OUTAGES: 450,
    Past.SETBACKS: 400,
    Past.CALLERS: 700,
    Past.POLICIES: 500,
}
HISTORY_OF_SERVICE_BYTES = 200
# Historical records keep this share of the quota even if the state fills all of it.
LEAST_PAST_SHARE = 1 / 12


def _allocated(size_bytes: int) -> int:
    """Return a size plus the heap fragmentation that long texts and values cause."""
    return size_bytes * 9 // 8


def registration_bytes(lease: Lease) -> int:
    """Return the memory of one registration."""
    own_bytes = _allocated(lease.size_bytes) + parts_bytes(lease.registration)
    return REGISTRATION_BYTES + own_bytes


def key_bytes(pair: Pair) -> int:
    """Return the memory of one key."""
    return KEY_BYTES + _allocated(pair.size_bytes)


def session_bytes(session: Session) -> int:
    """Return the memory of one session."""
    return SESSION_BYTES + _allocated(session.terms.extra_bytes)


def policy_bytes(record: PolicyRecord) -> int:
    """Return the memory of one policy."""
    return POLICY_BYTES + routes_bytes(record.policy.routes)


def registrations_bytes(catalog: Catalog) -> int:
    """Return the memory of all registrations, in constant time."""
    instances = catalog.instances
    return (
        REGISTRATION_BYTES * (len(instances.leases) + len(catalog.copies.waiting))
        + SERVICE_BYTES * len(instances.services)
        + _allocated(instances.bytes)
        + instances.footprint.size_bytes
    )


def keys_bytes(store: Store) -> int:
    """Return the memory of all keys, in constant time."""
    count = len(store.pairs) + len(store.stamps)
    return KEY_BYTES * count + _allocated(store.size_bytes)


def sessions_bytes(store: Store) -> int:
    """Return the memory of all sessions, or of all locks, in constant time."""
    count = len(store.sessions) + len(store.delays)
    held_bytes = HELD_BYTES * len(store.held)
    return SESSION_BYTES * count + _allocated(store.terms_bytes) + held_bytes


def policies_bytes(catalog: Catalog) -> int:
    """Return the memory of all policies, in constant time."""
    policies = catalog.policies
    return POLICY_BYTES * len(policies.entries) + policies.routes_bytes


def state_bytes(catalog: Catalog, keys: Store, locks: Store) -> int:
    """Return the memory of all state that clients can remove, in constant time."""
    held = registrations_bytes(catalog) + keys_bytes(keys) + policies_bytes(catalog)
    return held + sessions_bytes(keys) + sessions_bytes(locks)


def quota_bytes(limit_bytes: int) -> int:
    """Return the limit on ``state_bytes`` for a replica with this memory limit.

    The state can exceed the returned limit by the reserve, which is kept for light
    users.

    >>> [quota_bytes(mib * MIB) // MIB for mib in (64, 128, 256, 512, 1024)]
    [8, 16, 85, 256, 597]
    """
    return max(limit_bytes // 8, (limit_bytes - 128 * MIB) * 2 // 3)


def past_bytes(catalog: Catalog) -> dict[Past, int]:
    """Return the memory of each kind of historical record, in constant time."""
    found = {k: size * past.count_of(catalog, k) for k, size in PAST_BYTES.items()}
    tombstones = catalog.tombstones
    for kind, kept in ((Past.GONE, tombstones.gone), (Past.ENDED, tombstones.ended)):
        found[kind] += _allocated(kept.size_bytes) + kept.footprint.size_bytes
    found[Past.HISTORY] += HISTORY_OF_SERVICE_BYTES * catalog.history.own.service_count
    found[Past.POLICIES] += catalog.policies.history.bytes
    return found


def room_for_past_bytes(quota: int, used_bytes: int) -> int:
    """Return the memory for historical records if the state takes ``used_bytes``.

    A tenth of the unused quota stays free, because records that are replaced all the
    time fragment the heap. If historical records could use all of the unused quota,
    they alone could make a replica report ``memory_low``.

    >>> [room_for_past_bytes(240, used) for used in (0, 140, 240)]
    [216, 90, 20]
    """
    return max((quota - used_bytes) * 9 // 10, int(LEAST_PAST_SHARE * quota))
