"""The shared limits of the replicated state: their size, use and content."""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from enum import StrEnum
from random import Random
from typing import NamedTuple, TypeVar

from registry.limits.quotas import memory_model as model
from registry.model import InstanceDescription
from registry.state.catalog.views import Catalog
from registry.state.keys.machine import KeysMachine
from registry.state.keys.records import Terms
from registry.state.locks.machine import LocksMachine
from registry.wire.limits import FillerKind

# It finds a share to within about 2 %, in some milliseconds.
SAMPLE_SIZE = 2_000
# Weighing a large policy takes long.
POLICIES_SAMPLE_SIZE = 100

T = TypeVar("T")


class Limit(StrEnum):
    """The names in responses and metrics."""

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
    """Something that counts in a limit. Only a session knows its ``owner``."""

    kind: FillerKind
    name: str
    owner: str = ""


def service(name: str) -> Thing:
    """Return a service's registration, drain or expectation."""
    return Thing("services", name)


def registered(one: InstanceDescription) -> Thing:
    """Return a registration, which may be the record of a machine."""
    return Thing("machines", one.machine[0]) if one.is_machine else service(one.name)


def policy_of(name: str) -> Thing:
    """Return a service's policy."""
    return Thing("policies", name)


def session(terms: Terms) -> Thing:
    """Return a session with these terms."""
    return Thing("sessions", terms.name or terms.node, terms.owner)


Sample = list[tuple[Thing, float]]


@dataclass(frozen=True, slots=True)
class Measure:
    """The weights of a sample add up to about ``used``."""

    used: Callable[[], int]
    maximum: Callable[[], int]
    sample: Callable[[], Sample]


def measures(
    catalog: Catalog,
    keys: KeysMachine,
    locks: LocksMachine,
    quota_bytes: Callable[[], int],
) -> dict[Limit, Measure]:
    """Each function looks its store up again, as a snapshot replaces the stores."""

    def registrations(total: int, weigh: Callable[..., int] = _one) -> Sample:
        leases = _some(catalog.instances.leases.values())
        return _scaled(((registered(e.registration), weigh(e)) for e in leases), total)

    def pairs(total: int, weigh: Callable[..., int] = _one) -> Sample:
        found = _some(keys.store.pairs.values())
        return _scaled(((Thing("keys", one.key), weigh(one)) for one in found), total)

    def sessions(total: int, weigh: Callable[..., int] = _one) -> Sample:
        found = _some(keys.store.sessions.values())
        return _scaled(((session(one.terms), weigh(one)) for one in found), total)

    def policies(total: int) -> Sample:
        found = _some(catalog.policies.entries.items(), POLICIES_SAMPLE_SIZE)
        return _scaled(
            ((policy_of(name), model.policy_bytes(one)) for name, one in found), total
        )

    def lock_names() -> list[str]:
        return [*locks.store.sessions, *locks.store.delays]

    def memory() -> Sample:
        return [
            *registrations(
                model.registrations_bytes(catalog), model.registration_bytes
            ),
            *pairs(model.keys_bytes(keys.store), model.key_bytes),
            *sessions(model.sessions_bytes(keys.store), model.session_bytes),
            *policies(model.policies_bytes(catalog)),
            *_named("locks", lock_names(), model.sessions_bytes(locks.store)),
        ]

    def count_of(
        kind: FillerKind, names: Callable[[], Collection[str]], limit: str
    ) -> Measure:
        return Measure(
            lambda: len(names()),
            lambda: getattr(catalog.limits, limit),
            lambda: _named(kind, names(), len(names())),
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
            "services", lambda: catalog.instances.services, "services"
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
            lambda: _named("locks", (names := lock_names()), len(names)),
        ),
        Limit.DRAINS: Measure(
            lambda: len(catalog.drains.entries),
            lambda: catalog.limits.drains,
            lambda: _named(
                "services", (n := [k[0] for k in catalog.drains.entries]), len(n)
            ),
        ),
        Limit.POLICIES: count_of(
            "policies", lambda: catalog.policies.entries, "policies"
        ),
        Limit.EXPECTATIONS: count_of(
            "services", lambda: catalog.expectations.by_operator, "expectations"
        ),
        Limit.SYNCS: count_of("syncs", lambda: catalog.syncs.records, "syncs"),
    }


def _one(_: object) -> int:
    return 1


def _some(items: Collection[T], count: int = SAMPLE_SIZE) -> list[T]:
    """A seed keeps the estimates steady while nothing changes."""
    return Random(0).sample(list(items), min(len(items), count))


def _named(kind: FillerKind, names: Collection[str], total: int) -> Sample:
    return _scaled(((Thing(kind, name), 1) for name in _some(names)), total)


def _scaled(weighed: Iterable[tuple[Thing, int]], total: int) -> Sample:
    found = list(weighed)
    factor = total / max(1, sum([weight for _, weight in found]))
    return [(thing, factor * weight) for thing, weight in found]
