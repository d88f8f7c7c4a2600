"""Records which callers use a protocol that cannot follow policies (schema 12).

The catalog stores a list of the *ways* in which each caller looks up a service, and
never removes a way from that list. But a caller may switch to our own library, so the
record of its protocol must be able to expire. The protocol is therefore stored in the
list as a *stamp*, which includes the time period of its last use, as in
``consul@1965695``. A stamp of a later period replaces the earlier stamp. The API does
not show the stamps in ``ways``.
"""

from collections.abc import Iterable, Iterator
from typing import get_args
from zlib import crc32

from registry.state.catalog.commands import DependencyKey
from registry.state.catalog.outages.callers import EVERYTHING, STAMP
from registry.state.catalog.views import Catalog
from registry.wire.traffic import Protocol

PROTOCOLS: tuple[Protocol, ...] = get_args(Protocol)
# Time is divided into periods of this length, and a stamp holds the number of the
# period in which the caller last used the protocol. So an active caller gets a new
# stamp once per period. A caller that has been silent for this long counts as stopped.
PERIOD_MS = 900_000


def stamp(protocol: str, key: DependencyKey, at_ms: int) -> str:
    """Return the text that records a caller's use of ``protocol`` at ``at_ms``.

    This *stamp* consists of the protocol and the number of the time period, as in
    ``consul@1965695``. ``key`` identifies the caller.
    """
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
    """True if a caller of this service last used a protocol that ignores policies."""
    callers = catalog.callers
    stored = (callers.entries[key] for key in callers.of_service.get(name, ()))
    return any(any(recent_in(c.ways, c.key, callers.seen_ms(c))) for c in stored)


def may_use_eureka(catalog: Catalog) -> bool:
    """True if a Eureka client fetches all services, or if we cannot rule that out."""
    callers = catalog.callers
    keys = callers.of_service.get(EVERYTHING, ())
    is_full = callers.is_full(EVERYTHING) or len(callers) >= callers.limits.dependencies
    if is_full or (keys and not catalog.rules.version_traffic):
        return True
    return any(w.startswith("eureka") for k in keys for w in callers.entries[k].ways)


def without_stamps(ways: Iterable[str]) -> tuple[str, ...]:
    """Return a caller's ways of lookup without the internal protocol stamps."""
    return tuple([way for way in ways if STAMP not in way])


def _period(key: DependencyKey, at_ms: int) -> int:
    """Return the number of a caller's time period at ``at_ms``.

    Each caller's periods have their own offset, to spread the log writes over time.
    """
    return (at_ms + crc32(f"{key[0]} {key[2]}".encode()) % PERIOD_MS) // PERIOD_MS
