"""A strict client of `GET /events`: it checks every promise of the stream."""

from dataclasses import dataclass

import orjson

# Service, host and port.
Address = tuple[str, str, int]


class BrokenStream(AssertionError):
    """The stream is not what the contract says."""


@dataclass(frozen=True, slots=True)
class Event:
    """One event, as it was dispatched."""

    kind: str
    data: dict[str, object]


class EventPicture:
    """What a client knows: blocks are taken whole, when their id comes."""

    def __init__(self, *, wants_policies: bool = False) -> None:
        self.wants_policies = wants_policies
        self.policies: dict[str, object] = {}
        self._is_first_block = True
        self.instances: dict[Address, dict[str, object]] = {}
        # To resume from.
        self.last_id = ""
        # Of all blocks, in the order in which they came.
        self.ids: list[str] = []
        # All that came, in blocks or not.
        self.events: list[Event] = []
        self.resets: list[str] = []
        self.end = ""
        self.age_ms = 0
        # The ages of the links that are not current, by datacenter.
        self.link_ages: dict[str, object] = {}
        self._text = b""
        self._block: list[Event] = []

    @property
    def index(self) -> int:
        """Up to where it knows."""
        return int(self.last_id.rpartition("-")[2] or 0)

    def listed(self, name: str) -> set[tuple[str, int]]:
        """Return the addresses of a service that a plain read would list."""
        return {
            (host, port)
            for (service, host, port), fields in self.instances.items()
            if service == name and fields["listed"]
        }

    def take(self, data: bytes) -> None:
        """Take the next bytes of a stream, cut anywhere."""
        *whole, self._text = (self._text + data).split(b"\n\n")
        for text in whole:
            self._take_event(text.decode())

    def reconnect(self) -> None:
        """Forget what broke off: it will be told again."""
        self._text, self._block, self.end = b"", [], ""
        self._is_first_block, self.link_ages = True, {}

    def _take_event(self, text: str) -> None:
        if self.end:
            raise BrokenStream(f"after its end: {text}")
        fields = {}
        for line in text.splitlines():
            name, _, value = line.partition(": ")
            if name in fields or name not in ("", "event", "data", "id", "retry"):
                raise BrokenStream(f"{name!r} in {text!r}")
            fields[name] = value
        if "data" in fields:
            self._dispatch(Event(fields["event"], orjson.loads(fields["data"])))
        if "id" in fields:
            self.end_block(fields["id"])

    def _dispatch(self, event: Event) -> None:
        self.events.append(event)
        if event.kind == "end":
            self.end = str(event.data["reason"])
        elif event.kind == "age":
            self.age_ms = int(str(event.data["age_ms"]))
        elif event.kind == "link":
            ages = self.link_ages | {
                str(event.data["datacenter"]): event.data["link_age_ms"]
            }
            self.link_ages = {there: age for there, age in ages.items() if age}
        elif event.kind in ("reset", "instance", "gone") or (
            event.kind == "policy" and self.wants_policies
        ):
            self._block.append(event)
        else:
            raise BrokenStream(f"what is {event}?")

    def end_block(self, last_id: str) -> None:
        """Take all that came since the last id."""
        before, block = self.index, self._block
        begins_anew = bool(block) and block[0].kind == "reset"
        self.last_id, self._block = last_id, []
        if self.index < before and not begins_anew:
            raise BrokenStream(f"back from {before} to {last_id}")
        if block:
            self.ids.append(last_id)
        if begins_anew or self._is_first_block:
            self.policies.clear()
        self._is_first_block = False
        for event in block:
            self._apply(event)

    def _apply(self, event: Event) -> None:
        data = event.data
        if event.kind == "reset":
            self.resets.append(str(data["reason"]))
            self.instances.clear()
            return
        if event.kind == "policy":
            self.policies[str(data["service_name"])] = data["policy"]
            if data["policy"] is None:
                del self.policies[str(data["service_name"])]
            return
        key = (str(data["service_name"]), str(data["host"]), int(str(data["port"])))
        if event.kind == "gone":
            self.instances.pop(key, None)
        else:
            self.instances[key] = data
