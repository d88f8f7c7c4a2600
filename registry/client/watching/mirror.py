"""The lists of the watched services, updated by events. Pure.

    reset ... instance, instance ... id    the whole state, then each change
              instance, gone ... id

A block of events is applied when its id has arrived; an incomplete block has no effect.
So the lists always show the state at one index, and the index only grows.

If the cluster loses its data and begins again, it has no instances until the services
have registered again. An empty list would be wrong, as the services still run. So the
former instances are shown for ``HELD_S``, unless an event says that they are gone.
"""

from collections.abc import Iterable

import msgspec

from registry.addresses import canonical_host
from registry.client.instance import Instance
from registry.client.watching.event_stream import Event, Garbage

# Services that use this library register again sooner, at their next heartbeat.
HELD_S = 20.0
# Enough for a service of half a million instances.
MAX_BLOCK_BYTES = 256 * 1024 * 1024

KINDS = ("reset", "instance", "gone")

# The kind, the common fields, and the instance, if the event has one.
ParsedEvent = tuple[str, "_Head", Instance | None]
Address = tuple[str, int]
Service = dict[Address, Instance]


class _Head(msgspec.Struct):
    """The fields of an event beside the instance."""

    service_name: str = ""
    host: str = ""
    port: int = 0
    listed: bool = False


class Mirror:
    """The listed instances of the watched services."""

    def __init__(self) -> None:
        # Where to continue, on any replica: ``CLUSTER-INDEX``.
        self.last_id = ""
        # The cluster that sent the last block.
        self.cluster = ""
        self._services: dict[str, Service] = {}
        # The index at which each list was read; it includes all events up to there.
        self._read_at: dict[str, int] = {}
        # Services with an address that is not in its canonical form. A registry of an
        # earlier version keeps each spelling as an instance of its own.
        self._respelled: set[str] = set()
        self._held: dict[str, Service] = {}
        self._held_until_s: float | None = None
        self._block: list[Event] = []
        self._block_bytes = 0

    @property
    def index(self) -> int:
        """The index in ``last_id``; 0 if there is none."""
        return _index_of(self.last_id)

    def instances(self, name: str) -> tuple[Instance, ...]:
        """Return the listed instances, sorted, so that changes keep the order."""
        shown = self._held.get(name, {}) | self._services.get(name, {})
        in_order = sorted(shown)
        if name in self._respelled:
            places = {_place(address): address for address in in_order}
            # An address in its canonical form is the newer registration.
            places |= {address: address for address in in_order if address in places}
            in_order = sorted(places.values())
        return tuple([shown[address] for address in in_order])

    def take(self, event: Event, now_s: float) -> set[str]:
        """Handle one event; return the names of the services that changed.

        Raises Garbage.
        """
        if event.kind:
            self._block.append(event)
            self._block_bytes += len(event.data)
            if self._block_bytes > MAX_BLOCK_BYTES:
                raise Garbage(f"more than {MAX_BLOCK_BYTES} bytes at one index")
        if not event.id:
            return set()
        # The whole block is parsed before any of it is applied.
        block = [_read(event) for event in self._block]
        self.discard_block()
        before, self.cluster = self.cluster, event.id.partition("-")[0]
        is_other = before not in ("", self.cluster)
        at = _index_of(event.id)
        changed = self._apply(block, at, now_s if is_other else None)
        # Otherwise the block comes from a former stream, which lacks some of the
        # services.
        if self.last_id or any(kind == "reset" for kind, _, _ in block):
            self.last_id = event.id
        return changed

    def discard_block(self) -> None:
        """Forget an incomplete block."""
        self._block, self._block_bytes = [], 0

    def restart(self) -> None:
        """Get the whole state with the next stream; the lists stay until then."""
        self.last_id = ""
        self.discard_block()

    def put(self, name: str, instances: Iterable[Instance], index: int = 0) -> None:
        """Set a whole list; ``index`` is that of its last change."""
        self._read_at[name] = index
        self._services[name] = {(i.host, i.port): _lasting(i) for i in instances}
        if any(_place(address) != address for address in self._services[name]):
            self._respelled.add(name)

    def drop(self, name: str) -> None:
        """Forget a service that is no longer watched."""
        self._services.pop(name, None)
        self._read_at.pop(name, None)
        self._held.pop(name, None)
        self._respelled.discard(name)

    def hold(self, name: str, now_s: float) -> bool:
        """Keep the present instances for a while, as a query found a new cluster.

        Return False if the new cluster was noticed before. All held lists are released
        at the same time.
        """
        self._held[name] = dict(self._services.get(name, {}))
        if self._held_until_s is not None:
            return False
        self._held_until_s = now_s + HELD_S
        return True

    def release(self, now_s: float) -> set[str]:
        """Drop the former cluster's instances when it is time; return the names."""
        if self._held_until_s is None or now_s < self._held_until_s:
            return set()
        names, self._held, self._held_until_s = set(self._held), {}, None
        return names

    def _apply(
        self, block: list[ParsedEvent], at: int, new_cluster_s: float | None
    ) -> set[str]:
        """``new_cluster_s``: the time, if this block is the first of a new cluster."""
        changed: set[str] = set()
        for kind, head, instance in block:
            if kind == "reset":
                changed |= self._reset(new_cluster_s)
            elif self._read_at.get(head.service_name, at) < at:
                self._set(head, instance if head.listed else None)
                changed.add(head.service_name)
        return changed

    def _reset(self, new_cluster_s: float | None) -> set[str]:
        if new_cluster_s is not None:
            self._held, self._held_until_s = self._services, new_cluster_s + HELD_S
        self._services = {name: {} for name in self._services}
        self._read_at = dict.fromkeys(self._services, 0)
        return set(self._services)

    def _set(self, head: _Head, instance: Instance | None) -> None:
        address = (head.host, head.port)
        self._held.get(head.service_name, {}).pop(address, None)
        service = self._services[head.service_name]
        if instance is None:
            service.pop(address, None)
        else:
            service[address] = instance
            if _place(address) != address:
                self._respelled.add(head.service_name)


def _place(address: Address) -> Address:
    """Return the same value for all spellings of an address."""
    host, port = address
    return canonical_host(host), port


def _index_of(id: str) -> int:
    """Return the index in the id of an event; 0 if there is none."""
    index = id.partition("-")[2]
    return int(index) if index.isascii() and index.isdigit() and len(index) < 20 else 0


def _read(event: Event) -> ParsedEvent:
    """Parse one event. Kinds of later versions are ignored. Raises Garbage."""
    if event.kind not in KINDS:
        return event.kind, _Head(), None
    head = event.decoded(_Head)
    instance = _lasting(event.decoded(Instance)) if event.kind == "instance" else None
    return event.kind, head, instance


def _lasting(instance: Instance) -> Instance:
    """Clear the fields that events lack, so that both sources give equal lists."""
    return msgspec.structs.replace(instance, last_heartbeat="", cause="")
