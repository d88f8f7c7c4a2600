"""Notes which callers use a protocol that knows no policies. Pure; schema 12.

The ways of a caller are never removed, but a caller may move to our own library. So the
protocol is stored among them with the period of its last use, as in ``consul@1965695``,
and a later period replaces it. Answers leave these stamps out of ``ways``.
"""

from collections.abc import Iterable, Iterator
from typing import get_args
from zlib import crc32

from registry.state.catalog.commands import DependencyKey
from registry.state.catalog.outages.callers import EVERYTHING, STAMP
from registry.state.catalog.views import Catalog
from registry.wire.traffic import Protocol

PROTOCOLS: tuple[Protocol, ...] = get_args(Protocol)
# A steady caller is written once in this time. One that has been silent for as long has
# stopped.
PERIOD_MS = 900_000


def stamp(protocol: str, key: DependencyKey, at_ms: int) -> str:
    """Return the way that says that a caller has used a protocol at this time."""
    return f"{protocol}{STAMP}{_period(key, at_ms)}"


def recent_in(
    ways: Iterable[str], key: DependencyKey, now_ms: int
) -> Iterator[Protocol]:
    """Yield the protocols that a caller has used in this period or the one before."""
    for way in ways:
        name, _, period = way.partition(STAMP)
        if period.isdecimal() and int(period) >= _period(key, now_ms) - 1:
            yield from (protocol for protocol in PROTOCOLS if protocol == name)


def ignores_policies(catalog: Catalog, name: str) -> bool:
    """True if a caller of this service used such a protocol when it was last seen."""
    callers = catalog.callers
    stored = (callers.entries[key] for key in callers.of_service.get(name, ()))
    return any(any(recent_in(c.ways, c.key, callers.seen_ms(c))) for c in stored)


def may_use_eureka(catalog: Catalog) -> bool:
    """True if a client of Eureka fetches all services anywhere, or that is unknown."""
    callers = catalog.callers
    keys = callers.of_service.get(EVERYTHING, ())
    is_full = callers.is_full(EVERYTHING) or len(callers) >= callers.limits.dependencies
    if is_full or (keys and not catalog.rules.version_traffic):
        return True
    return any(w.startswith("eureka") for k in keys for w in callers.entries[k].ways)


def without_stamps(ways: Iterable[str]) -> tuple[str, ...]:
    """Return the ways that clients know."""
    return tuple([way for way in ways if STAMP not in way])


def _period(key: DependencyKey, at_ms: int) -> int:
    """The periods of different callers end at different times, to spread the writes."""
    return (at_ms + crc32(f"{key[0]} {key[2]}".encode()) % PERIOD_MS) // PERIOD_MS
