"""Parses a stream of server-sent events.

It follows WHATWG HTML, section 9.2.6. The registry sends all changes of one index as a
block of events, and only the last event of a block has an id.
"""

from dataclasses import dataclass

from registry.client.decoding import UNREADABLE, decode

# The size limit for a line or an event. It is generous: an instance has at most 64 KiB.
MAX_LINE_BYTES = 1024 * 1024


class Garbage(Exception):
    """The data is not a stream of events, or does not come from a registry."""


@dataclass(frozen=True, slots=True)
class Event:
    """One server-sent event.

    The registry sends all events of one log index together, as a *block*. Only the last
    event of a block has an ``id``.
    """

    kind: str
    data: bytes
    id: str = ""

    def decoded[T](self, kind: type[T]) -> T:
        """Return the event's data as this type. Raises Garbage."""
        try:
            return decode(self.data, kind)
        except UNREADABLE as error:
            raise Garbage(f"an invalid event: {error}") from error


class EventParser:
    """Parses bytes as they arrive, in pieces of any size."""

    def __init__(self) -> None:
        self._rest = b""
        self._kind = ""
        self._id = ""
        self._data: list[bytes] = []
        self._size = 0

    def feed(self, data: bytes) -> list[Event]:
        r"""Return the events that are complete now. Raises Garbage.

        An event with an id but without data is a keepalive; its ``kind`` is empty.

        >>> EventParser().feed(b'event: gone\ndata: {}\nid: c-7\n\nevent: go')
        [Event(kind='gone', data=b'{}', id='c-7')]
        """
        lines = (self._rest + data).split(b"\n")
        self._rest = lines.pop()
        if len(self._rest) > MAX_LINE_BYTES:
            raise Garbage(f"a line of more than {MAX_LINE_BYTES} bytes")
        events = []
        for line in lines:
            line = line.removesuffix(b"\r")
            if line:
                self._take(line)
                continue
            if self._data or self._id:
                kind = self._kind if self._data else ""
                events.append(Event(kind, b"\n".join(self._data), self._id))
            self._kind, self._id, self._data, self._size = "", "", [], 0
        return events

    def _take(self, line: bytes) -> None:
        field, _, value = line.partition(b":")
        value = value.removeprefix(b" ")
        match field:
            case b"data":
                self._data.append(value)
                self._size += len(value)
                if self._size > MAX_LINE_BYTES:
                    raise Garbage(f"an event of more than {MAX_LINE_BYTES} bytes")
            case b"event":
                self._kind = value.decode("utf-8", "replace")
            case b"id":
                self._id = value.decode("utf-8", "replace")
            case _:
                # Ignore retry times, comments, and fields that later versions may add.
                pass
