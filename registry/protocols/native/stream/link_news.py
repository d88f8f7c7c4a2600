"""Sends ``link`` events, which give the age of the data from another datacenter."""

from collections.abc import Iterable

from registry.discovery.copies.linked import link_age_ms, source_of
from registry.protocols.native.stream.client_stream import Stream
from registry.protocols.native.stream.event_text import link_event
from registry.replication.context import ReplicaContext
from registry.support.names.remote_names import ALL_DATACENTERS


class LinkAgeSender:
    """Sends a link's age to the streams that get instances copied by that link."""

    def __init__(self, context: ReplicaContext) -> None:
        self._catalog = context.catalog
        self._clock = context.clock

    def is_any_late(self) -> bool:
        """True if the data of some link to another datacenter is out of date."""
        return bool(self._ages(self._catalog.failovers.datacenters()))

    def tell(self, stream: Stream, *, again: bool = False) -> None:
        """Send an event for each link that has become stale, or current again.

        With ``again``, also repeat the ages of links that are still stale.
        """
        ages = self._ages(self._sources(stream))
        late = frozenset(ages)
        news = late | stream.late_links if again else late ^ stream.late_links
        for there in sorted(news):
            stream.write(link_event(there, ages.get(there, 0)))
        stream.late_links = late

    def _sources(self, stream: Stream) -> Iterable[str]:
        catalog = self._catalog
        if ALL_DATACENTERS in stream.datacenters:
            return catalog.failovers.datacenters()
        names = stream.names or filter(stream.wants, catalog.failovers.entries)
        return stream.datacenters | {source_of(catalog, name) for name in names} - {""}

    def _ages(self, datacenters: Iterable[str]) -> dict[str, int]:
        """Map each of these datacenters whose link is stale to the link's age in ms."""
        catalog, now_ms = self._catalog, self._clock.wall_ms()
        ages = ((there, link_age_ms(catalog, there, now_ms)) for there in datacenters)
        return {there: age_ms for there, age_ms in ages if age_ms}
