"""Records the senders of DNS queries as the callers of services."""

from collections.abc import Callable

from registry.protocols.dns.listings import TYPES
from registry.protocols.dns.zone import Lack, Zone
from registry.routing.callers.lookups import DNS, Lookups, with_tags

# At most this many queries for nonexistent names are recorded per second. All protocols
# share one table of lookups, and a flood of such queries should fill only a tenth of
# that table.
MAX_UNKNOWN_PER_S = 1_000

# The name, the query type, the client, and the kind of answer. The kind is included so
# that a client is recorded again when it starts to get empty answers.
Asked = tuple[bytes, int, str, type]


class CallerNotes:
    def __init__(
        self, zone: Zone, lookups: Lookups, now_s: Callable[[], float]
    ) -> None:
        self._zone = zone
        self._lookups = lookups
        self._now_s = now_s
        # The queries that were already recorded. ``Lookups`` clears this set
        # periodically.
        self.noted: set[Asked] = set()
        self._second = 0
        self._unknown = 0

    def note(self, asked: Asked) -> None:
        """Record the sender of a query as a caller of the queried services.

        Call this for a query that is not yet in the set ``noted``.

        Queries for nonexistent names are recorded at a limited rate. That limit does
        not apply if the queried service exists, or if it existed and has lost all its
        instances.
        """
        zone, (name, kind, client, answer) = self._zone, asked
        if kind not in TYPES:
            return
        labels, claim = zone.tag_and_service(name)
        services = zone.services_in(labels, claim) if labels else ()
        if zone.known(name) or (labels and self._admits_unknown()):
            self._lookups.remember(self.noted, asked)
            services = services or zone.typos_in(labels)
        elif labels and not services:
            self._lookups.dropped += 1
        for service in services:
            tag = answer is Lack and zone.tag_in(name, service)
            way = with_tags(DNS, [tag]) if tag else DNS
            self._lookups.note((service, way, "", ""), client.removeprefix("::ffff:"))

    def _admits_unknown(self) -> bool:
        if (second := int(self._now_s())) != self._second:
            self._second, self._unknown = second, 0
        self._unknown += 1
        return self._unknown <= MAX_UNKNOWN_PER_S
