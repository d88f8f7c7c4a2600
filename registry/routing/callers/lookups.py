"""The look-ups that this replica has answered since its reporter last took them.

Every read comes here, so a note is one entry in a dictionary. The reporter names the
callers later, and finds out whether they got nothing.

Even that is too much for an answer from a cache. So a cache keeps a set of the clients
that it has noted (``remember``), and the reporter empties these sets each round.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from registry.state.catalog.views import Catalog

# How a caller asks. The catalog stores these words.
READ, WATCH, PICK, DNS = "read", "watch", "pick", "dns"
# A prefix of these words: the caller is content even if nothing is listed.
FOUND = "found:"
# A suffix: the caller's protocol, if that knows no policies. DNS needs none.
BY_CONSUL, BY_EUREKA = "/consul", "/eureka"
# Then come the tags that the caller asks for, each after this character.
TAG = "\0"
# A suffix in place of the tags: the caller's filters or zone have found no instance.
UNMATCHED = TAG
MAX_SAID_CHARS = MAX_TAGGED_CHARS = 255
# Further look-ups are not noted until the reporter has taken these.
MAX_PENDING = 100_000
# The sets of ``remember`` hold so many clients in all.
MAX_REMEMBERED = 100_000

# The service or ``callers.EVERYTHING``, how it was asked for, the name that the caller
# gave itself, and the name of its token. The last two may be empty.
Lookup = tuple[str, str, str, str]
# A look-up, and the address that it came from.
Seen = tuple[Lookup, str]


def said_name(text: str) -> str | None:
    """Return the name that a caller gives itself; None if it asks not to be noted."""
    name = text[:MAX_SAID_CHARS].strip()
    if name == "-":
        return None
    return name if name.isprintable() else ""


def with_tags(way: str, tags: Iterable[str]) -> str:
    """Add the wanted tags to a way of asking, unless they are too long to keep."""
    tagged = TAG.join((way, *tags))
    return tagged if len(tagged) <= MAX_TAGGED_CHARS else way


class Lookups:
    """The pending look-ups, without refused requests and those of operators' tools."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        # The catalog's index at the time of the last answer.
        self.pending: dict[Seen, int] = {}
        self.dropped = 0
        self._watches: list[Callable[[], Iterable[Seen]]] = []
        self._remembered: list[set[Any]] = []
        self._room = MAX_REMEMBERED

    def note(self, lookup: Lookup, address: str) -> None:
        """Note a look-up that is answered now."""
        if len(self.pending) < MAX_PENDING:
            self.pending[lookup, address] = self._catalog.index
        else:
            self.dropped += 1

    def note_found(self, lookup: Lookup, address: str) -> None:
        """Note a look-up that cannot turn its service down."""
        service, way, said, token = lookup
        self.note((service, FOUND + way, said, token), address)

    def remember[T](self, noted: set[T], client: T) -> None:
        """Add a client to a cache's set, until the end of the round."""
        if self._room:
            self._room -= 1
            if not noted:
                self._remembered.append(noted)
            noted.add(client)

    def take(self, *, ends_round: bool = True) -> dict[Seen, int]:
        """Return the pending look-ups, and forget them."""
        if ends_round:
            for noted in self._remembered:
                noted.clear()
            self._remembered, self._room = [], MAX_REMEMBERED
        pending, self.pending = self.pending, {}
        return pending

    def add_watches(self, open_now: Callable[[], Iterable[Seen]]) -> None:
        """Add a source of open watches. The reporter may pause while it iterates."""
        self._watches.append(open_now)

    def watches(self) -> Iterator[Seen]:
        """Yield the streams and blocking queries that are open now."""
        for open_now in self._watches:
            yield from open_now()
