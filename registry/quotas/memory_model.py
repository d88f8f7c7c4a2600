"""Estimates the memory of the replicated state, and how much of it a replica can hold.

    | program, log, connections, caches | state, up to the quota | reserve | the past |

The process's size cannot serve here: it hardly shrinks after a leak is removed. The
numbers are measured on a leader, and rounded up; see "Method" in
docs/operations/sizing.md.
"""

from registry.catalog.records import Lease
from registry.catalog.views import Catalog
from registry.keys.state.records import Pair
from registry.keys.state.store import Store

MIB = 1024 * 1024
REGISTRATION_BYTES, SERVICE_BYTES = 1_400, 1_500
KEY_BYTES, SESSION_BYTES, HELD_BYTES, POLICY_BYTES = 330, 900, 350, 1_500


def _allocated(size_bytes: int) -> int:
    """Long texts and values leave gaps between them."""
    return size_bytes * 9 // 8


def registration_bytes(lease: Lease) -> int:
    """Return the memory of one registration."""
    own_bytes = _allocated(lease.size_bytes)
    return REGISTRATION_BYTES + own_bytes


def key_bytes(pair: Pair) -> int:
    """Return the memory of one key."""
    return KEY_BYTES + _allocated(pair.size_bytes)


def registrations_bytes(catalog: Catalog) -> int:
    """Return the memory of all registrations, in constant time."""
    instances = catalog.instances
    return (
        REGISTRATION_BYTES * (len(instances.leases) + len(catalog.copies.waiting))
        + SERVICE_BYTES * len(instances.services)
        + _allocated(instances.bytes)
    )


def keys_bytes(store: Store) -> int:
    """Return the memory of all keys, in constant time."""
    count = len(store.pairs) + len(store.stamps)
    return KEY_BYTES * count + _allocated(store.size_bytes)


def sessions_bytes(store: Store) -> int:
    """Return the memory of all sessions, or of all locks, in constant time."""
    count = len(store.sessions) + len(store.delays)
    return SESSION_BYTES * count + HELD_BYTES * len(store.held)


def state_bytes(catalog: Catalog, keys: Store, locks: Store) -> int:
    """Return the memory of all state that clients can remove, in constant time."""
    held = registrations_bytes(catalog) + keys_bytes(keys)
    held += POLICY_BYTES * len(catalog.policies.entries)
    return held + sessions_bytes(keys) + sessions_bytes(locks)


def quota_bytes(limit_bytes: int) -> int:
    """Return the limit of ``state_bytes`` at a replica with so much memory.

    The state can exceed it by the reserve for light users.

    >>> [quota_bytes(mib * MIB) // MIB for mib in (64, 128, 256, 512, 1024)]
    [8, 16, 85, 256, 597]
    """
    return max(limit_bytes // 8, (limit_bytes - 128 * MIB) * 2 // 3)
