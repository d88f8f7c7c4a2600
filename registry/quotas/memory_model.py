"""Estimates the memory of the replicated state, and how much of it a replica can hold.

The process's size cannot serve here: it hardly shrinks after a leak is removed.
"""

from registry.catalog.records import Lease
from registry.catalog.views import Catalog
from registry.keys.state.records import Pair
from registry.keys.state.store import Store

MIB = 1024 * 1024
REGISTRATION_BYTES, PER_LOGGED_BYTE = 2_000, 3
KEY_BYTES, PER_VALUE_BYTE = 300, 2
SESSION_BYTES = 1_000


def registration_bytes(lease: Lease) -> int:
    """Return the memory of one registration."""
    return REGISTRATION_BYTES + PER_LOGGED_BYTE * lease.size_bytes


def key_bytes(pair: Pair) -> int:
    """Return the memory of one key."""
    return KEY_BYTES + PER_VALUE_BYTE * pair.size_bytes


def registrations_bytes(catalog: Catalog) -> int:
    """Return the memory of all registrations, in constant time."""
    instances = catalog.instances
    return (
        REGISTRATION_BYTES * len(instances.leases) + PER_LOGGED_BYTE * instances.bytes
    )


def keys_bytes(store: Store) -> int:
    """Return the memory of all keys, in constant time."""
    return KEY_BYTES * len(store.pairs) + PER_VALUE_BYTE * store.size_bytes


def sessions_bytes(store: Store) -> int:
    """Return the memory of all sessions, or of all locks, in constant time."""
    return SESSION_BYTES * (len(store.sessions) + len(store.delays))


def state_bytes(catalog: Catalog, keys: Store, locks: Store) -> int:
    """Return the memory of all replicated state, in constant time."""
    held = registrations_bytes(catalog) + keys_bytes(keys)
    return held + sessions_bytes(keys) + sessions_bytes(locks)


def quota_bytes(limit_bytes: int) -> int:
    """Return the limit of ``state_bytes`` at a replica with so much memory.

    The state can exceed it by ``fair_share.RESERVE_PCT``.
    """
    return max(16 * MIB, (limit_bytes - 128 * MIB) * 3 // 4)
