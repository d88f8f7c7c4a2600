"""Buffers the lookups that this replica has served, until the reporter takes them.

Every read is recorded here, so recording must be cheap: it sets one dictionary entry.
The reporter (``reporter.py``) later works out each caller's name, and whether the
lookup found no instance.

For a cached response, even setting one dictionary entry is too slow. So each response
cache keeps a set of the clients that it has already recorded (``remember``), and the
reporter empties these sets every few seconds.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from registry.state.catalog.views import Catalog

# The *ways* in which a caller can look up a service. The catalog stores these words.
READ, WATCH, PICK, DNS = "read", "watch", "pick", "dns"
# A lookup that finds no instance can count as a *miss*, which is a sign that the
# service is down. With this prefix on its way, as in "found:pick", a lookup does not
# count as a miss, even if the service lists no instance.
FOUND = "found:"
# Consul and Eureka clients cannot follow policies. To record that a caller uses one of
# these protocols, a suffix is appended to its way of lookup, as in "read/consul". DNS
# cannot follow policies either, but needs no suffix, because "dns" is a way of its own.
BY_CONSUL, BY_EUREKA = "/consul", "/eureka"
# The tags that a caller asks for are appended to its way of lookup, each after this
# separator.
TAG = "\0"
# If the caller's filters or zone matched no instance, this suffix is appended to the
# way of lookup in place of the tags. It is a separator with no tag after it.
UNMATCHED = TAG
MAX_SAID_CHARS = MAX_TAGGED_CHARS = 255
# The maximum number of lookups in the buffer. Further lookups are dropped until the
# reporter empties the buffer.
MAX_PENDING = 100_000
# Each response cache has a set of the clients whose lookups are already recorded (see
# ``remember``). All of these sets together hold at most this many clients.
MAX_REMEMBERED = 100_000

# One lookup: the service or ``callers.EVERYTHING``, the way of lookup, the name that
# the caller gave itself, and the name of the caller's token. Both names may be empty.
Lookup = tuple[str, str, str, str]
# A lookup, and the address that it came from.
Seen = tuple[Lookup, str]


def said_name(text: str) -> str | None:
    """Return the name that a caller gives itself.

    Returns None if the caller sends "-", which asks not to be recorded.
    """
    name = text[:MAX_SAID_CHARS].strip()
    if name == "-":
        return None
    return name if name.isprintable() else ""


def with_tags(way: str, tags: Iterable[str]) -> str:
    """Append the requested tags to a way of lookup, unless the result is too long."""
    tagged = TAG.join((way, *tags))
    return tagged if len(tagged) <= MAX_TAGGED_CHARS else way


class Lookups:
    """The buffered lookups. Refused requests and operators' tools are not recorded."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        # Maps each lookup to the catalog's log index when it was last served.
        self.pending: dict[Seen, int] = {}
        self.dropped = 0
        self._watches: list[Callable[[], Iterable[Seen]]] = []
        self._remembered: list[set[Any]] = []
        self._room = MAX_REMEMBERED

    def note(self, lookup: Lookup, address: str) -> None:
        """Record a lookup that is being served now."""
        if len(self.pending) < MAX_PENDING:
            self.pending[lookup, address] = self._catalog.index
        else:
            self.dropped += 1

    def note_found(self, lookup: Lookup, address: str) -> None:
        """Record a lookup that must not count as a miss, even if it finds nothing."""
        service, way, said, token = lookup
        self.note((service, FOUND + way, said, token), address)

    def remember[T](self, noted: set[T], client: T) -> None:
        """Remember that a client's lookup of a cached response is recorded.

        This adds ``client`` to ``noted``, a set that belongs to a response cache. While
        the client is in that set, the cache need not record its lookups again. ``take``
        empties the set at the end of the reporter's round, so that the client's next
        lookup is recorded again.
        """
        if self._room:
            self._room -= 1
            if not noted:
                self._remembered.append(noted)
            noted.add(client)

    def take(self, *, ends_round: bool = True) -> dict[Seen, int]:
        """Return the buffered lookups, and empty the buffer."""
        if ends_round:
            for noted in self._remembered:
                noted.clear()
            self._remembered, self._room = [], MAX_REMEMBERED
        pending, self.pending = self.pending, {}
        return pending

    def add_watches(self, open_now: Callable[[], Iterable[Seen]]) -> None:
        """Register a function that lists the watches that are open now.

        The reporter may yield to the event loop while it iterates over the result.
        """
        self._watches.append(open_now)

    def watches(self) -> Iterator[Seen]:
        """Yield the streams and blocking queries that are open now."""
        for open_now in self._watches:
            yield from open_now()
