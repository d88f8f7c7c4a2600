"""The limits on the replicated state: their size, their usage and what fills them."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum
from operator import attrgetter
from random import Random
from typing import Any, NamedTuple

from registry.limits.quotas import memory_model as model
from registry.model import InstanceDescription, ServiceName
from registry.state.catalog.commands import Key
from registry.state.catalog.records import Lease, StoredService
from registry.state.catalog.views import Catalog
from registry.state.keys.machine import KeysMachine
from registry.state.keys.records import Pair, Session, Terms
from registry.state.locks.machine import LocksMachine
from registry.wire.limits import FillerKind

# The number of entries sampled to find what fills a limit. That estimates a share to
# within about 2 %, and takes a few milliseconds.
SAMPLE_SIZE = 2_000
# The sample of policies is smaller, because estimating the size of a large policy is
# slow.
POLICIES_SAMPLE_SIZE = 100


class Limit(StrEnum):
    """The names of the limits, as they appear in responses and metrics."""

    MEMORY = "memory"
    REGISTRATIONS = "registrations"
    SERVICES = "services"
    REGISTRATION_BYTES = "registration_bytes"
    KEYS = "keys"
    KEY_BYTES = "key_bytes"
    SESSIONS = "sessions"
    LOCKS = "locks"
    DRAINS = "drains"
    POLICIES = "policies"
    EXPECTATIONS = "expectations"
    SYNCS = "syncs"


class Thing(NamedTuple):
    """The kind and name under which an entry counts towards a limit.

    For example, a registration of `shop` counts as ``Thing("services", "shop")``.
    ``owner`` is set only for sessions.
    """

    kind: FillerKind
    name: str
    owner: str = ""


def service(name: str) -> Thing:
    """Return the ``Thing`` under which a service's entries are counted.

    These entries are its registrations, its drains, and the number of instances that it
    is expected to have.
    """
    return Thing("services", name)


def registered(one: InstanceDescription) -> Thing:
    """Return the ``Thing`` for a registration, which may describe a machine."""
    return Thing("machines", one.machine[0]) if one.is_machine else service(one.name)


def policy_of(name: str) -> Thing:
    """Return the ``Thing`` for a service's policy."""
    return Thing("policies", name)


def session(terms: Terms) -> Thing:
    """Return the ``Thing`` for a session with these terms."""
    return Thing("sessions", terms.name or terms.node, terms.owner)


class Entry(NamedTuple):
    """One item in a sample of the entries that fill a limit.

    ``weight`` is how much of the limit the item stands for. ``written_at`` is the
    position in the Raft log at which the entry was written.
    """

    thing: Thing
    weight: float
    written_at: int


Sample = list[Entry]


@dataclass(frozen=True, slots=True)
class Measure:
    """Measures one limit. The weights in a sample add up to about ``used``."""

    used: Callable[[], int]
    maximum: Callable[[], int]
    sample: Callable[[], Sample]


def measures(
    catalog: Catalog,
    keys: KeysMachine,
    locks: LocksMachine,
    quota_bytes: Callable[[], int],
) -> dict[Limit, Measure]:
    """Return a ``Measure`` for each limit.

    The functions in a ``Measure`` keep no reference to a store, such as ``keys.store``,
    but fetch it on every call. The reason is that loading a snapshot replaces the
    stores.
    """

    def registrations(
        total: int, weigh: Callable[..., int] = _one, count: int = SAMPLE_SIZE
    ) -> Sample:
        def entry(lease: Lease) -> Entry:
            r = lease.registration
            return Entry(registered(r), weigh(lease), r.generation)

        return _sample(catalog.instances.leases.values(), entry, total, count)

    def pairs(
        total: int, weigh: Callable[..., int] = _one, count: int = SAMPLE_SIZE
    ) -> Sample:
        def entry(pair: Pair) -> Entry:
            return Entry(Thing("keys", pair.key), weigh(pair), pair.modified_at)

        return _sample(keys.store.pairs.values(), entry, total, count)

    def sessions(
        total: int, weigh: Callable[..., int] = _one, count: int = SAMPLE_SIZE
    ) -> Sample:
        def entry(one: Session) -> Entry:
            return Entry(session(one.terms), weigh(one), one.created_at)

        return _sample(keys.store.sessions.values(), entry, total, count)

    def policies(total: int, weigh: Callable[..., int], count: int) -> Sample:
        def entry(name: ServiceName) -> Entry:
            record = catalog.policies.entries[name]
            return Entry(policy_of(name), weigh(record), record.position)

        count = min(count, POLICIES_SAMPLE_SIZE)
        return _sample(catalog.policies.entries, entry, total, count)

    def held_locks(
        total: int, weigh: Callable[..., int] = _one, count: int = SAMPLE_SIZE
    ) -> Sample:
        def entry(name: str) -> Entry:
            held = locks.store.sessions.get(name)
            position = held.created_at if held else locks.store.delays[name].ended_at
            return Entry(Thing("locks", name), weigh(name), position)

        return _sample(
            [*locks.store.delays, *locks.store.sessions], entry, total, count
        )

    def memory() -> Sample:
        parts = (
            (
                registrations,
                model.registrations_bytes(catalog),
                model.registration_bytes,
            ),
            (pairs, model.keys_bytes(keys.store), model.key_bytes),
            (sessions, model.sessions_bytes(keys.store), model.session_bytes),
            (policies, model.policies_bytes(catalog), model.policy_bytes),
            (held_locks, model.sessions_bytes(locks.store), _one),
        )
        each_bytes = max(1, sum([total for _, total, _ in parts]) // SAMPLE_SIZE)
        return [
            entry
            for sample, total, weigh in parts
            for entry in sample(total, weigh, 1 + total // each_bytes)
        ]

    def count_of(
        kind: FillerKind,
        records: Callable[[], Mapping[Any, Any]],
        limit: str,
        position_of: Callable[[Any], int] = attrgetter("position"),
    ) -> Measure:
        def entry(key: str | Key) -> Entry:
            name = key if isinstance(key, str) else key[0]
            return Entry(Thing(kind, name), 1, position_of(records()[key]))

        return Measure(
            lambda: len(records()),
            lambda: getattr(catalog.limits, limit),
            lambda: _sample(records(), entry, len(records()), SAMPLE_SIZE),
        )

    def leases() -> int:
        return len(catalog.instances.leases) + len(catalog.copies.waiting)

    def size_bytes(record: object) -> int:
        return record.size_bytes  # type: ignore[attr-defined,no-any-return]

    return {
        Limit.MEMORY: Measure(
            lambda: model.state_bytes(catalog, keys.store, locks.store),
            quota_bytes,
            memory,
        ),
        Limit.REGISTRATIONS: Measure(
            leases,
            lambda: catalog.limits.registrations,
            lambda: registrations(leases()),
        ),
        Limit.SERVICES: count_of(
            "services",
            lambda: catalog.instances.services,
            "services",
            _first_generation,
        ),
        Limit.REGISTRATION_BYTES: Measure(
            lambda: catalog.instances.bytes,
            lambda: catalog.limits.bytes,
            lambda: registrations(catalog.instances.bytes, size_bytes),
        ),
        Limit.KEYS: Measure(
            lambda: len(keys.store.pairs),
            lambda: keys.store.limits.in_room(keys.room_pct)[0],
            lambda: pairs(len(keys.store.pairs)),
        ),
        Limit.KEY_BYTES: Measure(
            lambda: keys.store.size_bytes,
            lambda: keys.store.limits.in_room(keys.room_pct)[1],
            lambda: pairs(keys.store.size_bytes, size_bytes),
        ),
        Limit.SESSIONS: Measure(
            lambda: len(keys.store.sessions) + len(keys.store.delays),
            lambda: keys.store.limits.sessions,
            lambda: sessions(len(keys.store.sessions)),
        ),
        Limit.LOCKS: Measure(
            lambda: len(locks.store.sessions) + len(locks.store.delays),
            lambda: locks.max_locks,
            lambda: held_locks(len(locks.store.sessions) + len(locks.store.delays)),
        ),
        Limit.DRAINS: count_of("services", lambda: catalog.drains.entries, "drains"),
        Limit.POLICIES: count_of(
            "policies", lambda: catalog.policies.entries, "policies"
        ),
        Limit.EXPECTATIONS: count_of(
            "services", lambda: catalog.expectations.by_operator, "expectations"
        ),
        Limit.SYNCS: count_of(
            "syncs", lambda: catalog.syncs.records, "syncs", attrgetter("term")
        ),
    }


def _one(_: object) -> int:
    return 1


def _first_generation(one: StoredService) -> int:
    return next((i.registration.generation for i in one.shown.values()), 0)


def _sample[T](
    items: Collection[T], entry_of: Callable[[T], Entry], total: int, count: int
) -> Sample:
    """Return a sample of at most ``count`` items, whose weights add up to ``total``.

    The items are divided into ``count`` equal ranges, and one random item is taken from
    each range (a stratified sample). Items that were created together are next to each
    other, so such a batch gets almost exactly its true share of the sample. The random
    seed is fixed, so that the estimates stay the same while the items do.
    """
    found, random = list(items), Random(0).random
    if (step := len(found) / count) > 1:
        found = [found[int((n + random()) * step)] for n in range(count)]
    entries = [entry_of(item) for item in found]
    factor = total / max(1, sum([entry.weight for entry in entries]))
    return [entry._replace(weight=factor * entry.weight) for entry in entries]
