"""The instance lists and policies of the watched services, updated by events.

    reset ... instance, instance ... id    the whole state, then each change
              instance, gone ... id

Each line of the diagram is a block of the events ``reset``, ``instance`` and ``gone``.
A *block* is all the events of one log index, and only its last event has an id. A block
is applied when that id has arrived; an incomplete block has no effect. So the lists
always show the state at one index, and the index only grows.

The first block of each stream contains all policies, and so does each block with a
``reset``. A replica of an older version sends no policies. The client then drops the
policies that it has, because it would not learn of changes to them.

If the cluster loses its data and restarts empty, it has no instances until the services
have registered again. An empty list would be wrong, as the services still run. So the
former instances are kept for ``HELD_S``, unless an event says that they are gone.
Elections are lost with the cluster's data, so a former leader loses its tag.
"""

import time

import msgspec

from registry.client.instance import Instance
from registry.client.listing import (
    Entry,
    InstanceEvent,
    Listing,
    PolicyEvent,
    Routing,
)
from registry.client.watching.event_stream import Event, Garbage
from registry.selection.defaults import USUAL, Defaults
from registry.state.catalog.policies.policy import Policy
from registry.support.names.addresses import canonical_host

# How long the client keeps the instances in its lists after the cluster has lost its
# data. That is long enough for services that use this library to register again, which
# they do at their next heartbeat.
HELD_S = 20.0
# The size limit for the events of one log index. It is enough for a service of half a
# million instances.
MAX_BLOCK_BYTES = 256 * 1024 * 1024

Address = tuple[str, int]
Service = dict[Address, Entry]
# A parsed event, as a tuple of three values. The first is the event's kind. The second
# says which service and address the event is about. The third is the instance or policy
# in the event, or None.
ParsedEvent = tuple[str, "_Head", Entry | PolicyEvent | None]
# A policy, the time at which each instance began its slow start, and the addresses to
# which a failover must not send calls (see ``Routing.vacated``).
_KeptPolicy = tuple[Policy, dict[str, float], frozenset[Address]]


class _Head(msgspec.Struct):
    """The fields of an event that say which service and address it is about."""

    service_name: str = ""
    host: str = ""
    port: int = 0


class Mirror:
    """The instances and policies of the watched services."""

    def __init__(self) -> None:
        # The id of the last block. (A block is all the events of one log index.) The id
        # has the form ``CLUSTER-INDEX``. A stream can resume from this id on any
        # replica.
        self.last_id = ""
        # The cluster that sent the last block.
        self.cluster = ""
        self._services: dict[str, Service] = {}
        # The index at which each service's list was read. The list already includes all
        # events up to that index.
        self._read_at: dict[str, int] = {}
        # The services in which some instance's host is not in its canonical spelling.
        # Older registries treat each spelling as a different instance, so ``entries``
        # must remove the duplicates.
        self._respelled: set[str] = set()
        self._held: dict[str, Service] = {}
        self._held_until_s: float | None = None
        self._block: list[Event] = []
        self._block_bytes = 0
        self._policies: dict[str, _KeptPolicy] = {}
        # For each service: the default values for the fields that its policy leaves
        # unset. These defaults are settings of a replica, so we keep those of the
        # replica that sent the policy.
        self.defaults: dict[str, Defaults] = {}
        self._stream_defaults = USUAL
        self._is_first_block = False

    @property
    def index(self) -> int:
        """The index in ``last_id``; 0 if there is none."""
        return _index_of(self.last_id)

    def half_open(self, name: str) -> tuple[Instance, ...]:
        """Return the instances whose breaker is half-open, so they need trial calls."""
        entries = self._services.get(name, {}).values()
        return tuple([e.instance for e in entries if e.breaker and e.is_on_trial])

    def routing(self, name: str) -> Routing | None:
        """Return the data for picks by the service's policy; None without a policy."""
        if name not in self._policies:
            return None
        policy, since_s, vacated = self._policies[name]
        return Routing(policy, self.entries(name), dict(since_s), vacated)

    def entries(self, name: str) -> list[Entry]:
        """Return a service's entries, sorted by address so that the order is stable."""
        shown = self._former(name) | self._services.get(name, {})
        in_order = sorted(shown)
        if name in self._respelled:
            # If several entries spell the same address differently, keep only one.
            # Prefer a listed entry, and then the canonical spelling, which belongs to
            # the newer registration.
            in_order.sort(key=lambda one: (shown[one].listed, _place(one) == one))
            in_order = sorted({_place(one): one for one in in_order}.values())
        return [shown[address] for address in in_order]

    def _former(self, name: str) -> Service:
        held, present = self._held.get(name, {}), self._services.get(name, {})
        if held and any(e.is_elected for e in (*held.values(), *present.values())):
            return {address: entry.as_follower() for address, entry in held.items()}
        return held

    def connecting(self, defaults: Defaults = USUAL) -> None:
        """Prepare for a new stream from a replica that has these policy defaults."""
        self._is_first_block, self._stream_defaults = True, defaults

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
        is_first = self._is_first_block
        self.discard_block()
        before, self.cluster = self.cluster, event.id.partition("-")[0]
        is_other = before not in ("", self.cluster)
        at = _index_of(event.id)
        changed = self._apply(block, at, now_s if is_other else None)
        is_reset = any(kind == "reset" for kind, _, _ in block)
        changed |= self._apply_policies(block, at, has_all=is_first or is_reset)
        # ``restart`` empties ``last_id``, so that the next stream sends the whole
        # state. That state begins with a ``reset`` event. Until that event arrives, any
        # events still come from the old stream, which may lack some services. So do not
        # store their ids: the next stream must not resume from there.
        if self.last_id or is_reset:
            self.last_id = event.id
        return changed

    def discard_block(self) -> None:
        """Forget an incomplete block."""
        self._block, self._block_bytes = [], 0
        self._is_first_block = False

    def restart(self) -> None:
        """Make the next stream send the whole state. Until then, keep the lists."""
        self.last_id = ""
        self.discard_block()

    def put(self, name: str, listing: Listing) -> None:
        """Replace a service's whole list and its policy."""
        self._read_at[name] = listing.index
        self._services[name] = {
            (entry.instance.host, entry.instance.port): entry
            for entry in listing.entries
        }
        self._set_policy(name, listing.policy, listing.defaults)
        if any(_place(address) != address for address in self._services[name]):
            self._respelled.add(name)

    def drop(self, name: str) -> None:
        """Forget a service that is no longer watched."""
        self._services.pop(name, None)
        self._read_at.pop(name, None)
        self._held.pop(name, None)
        self._policies.pop(name, None)
        self.defaults.pop(name, None)
        self._respelled.discard(name)

    def hold(self, name: str, now_s: float) -> bool:
        """Keep showing a service's current instances after the cluster lost its data.

        Return True if this is the first service to be kept. The first service sets one
        deadline for all services, ``HELD_S`` from now. After the deadline, ``release``
        drops the kept instances.
        """
        self._held[name] = dict(self._services.get(name, {}))
        if self._held_until_s is not None:
            return False
        self._held_until_s = now_s + HELD_S
        return True

    def release(self, now_s: float) -> set[str]:
        """Stop showing the instances from before the cluster lost its data.

        Those instances are kept for ``HELD_S``; see ``hold``. Before that time has
        passed, this method does nothing. Return the names of the services whose old
        instances were dropped.
        """
        if self._held_until_s is None or now_s < self._held_until_s:
            return set()
        names, self._held, self._held_until_s = set(self._held), {}, None
        return names

    def _apply(
        self, block: list[ParsedEvent], at: int, new_cluster_s: float | None
    ) -> set[str]:
        """Apply the instance events in ``block``; return the changed services.

        A block is all the events of one log index, here ``at``. ``new_cluster_s`` is
        normally None. If the block comes from another cluster than the previous block
        did, ``new_cluster_s`` is the current time.
        """
        changed: set[str] = set()
        for kind, head, entry in block:
            if kind == "reset":
                changed |= self._reset(new_cluster_s)
            elif kind != "policy" and self._read_at.get(head.service_name, at) < at:
                self._set(head, entry if isinstance(entry, Entry) else None)
                changed.add(head.service_name)
        return changed

    def _apply_policies(
        self, block: list[ParsedEvent], at: int, *, has_all: bool
    ) -> set[str]:
        events = {
            name: PolicyEvent()
            for name, defaults in (self.defaults.items() if has_all else ())
            if name in self._policies or defaults != self._stream_defaults
        }
        for _, head, event in block:
            if isinstance(event, PolicyEvent):
                events[head.service_name] = event
        changed = {name for name in events if self._read_at.get(name, at + 1) <= at}
        for name in changed:
            self._set_policy(name, events[name], self._stream_defaults)
        return changed

    def _set_policy(self, name: str, event: PolicyEvent, defaults: Defaults) -> None:
        self.defaults[name] = defaults
        if (policy := event.whole()) is None:
            self._policies.pop(name, None)
            return
        now_s = time.monotonic()
        since_s = {key: now_s - ms / 1000 for key, ms in event.starting.items()}
        self._policies[name] = policy, since_s, event.vacated

    def _reset(self, new_cluster_s: float | None) -> set[str]:
        if new_cluster_s is not None:
            self._held, self._held_until_s = self._services, new_cluster_s + HELD_S
        self._services = {name: {} for name in self._services}
        self._read_at = dict.fromkeys(self._services, 0)
        return set(self._services)

    def _set(self, head: _Head, entry: Entry | None) -> None:
        address = (head.host, head.port)
        self._held.get(head.service_name, {}).pop(address, None)
        service = self._services[head.service_name]
        before = service.pop(address, None)
        if head.service_name in self._policies:
            _, since_s, _ = self._policies[head.service_name]
            key = f"{head.host}:{head.port}"
            if not (entry and entry.is_available):
                since_s.pop(key, None)
            elif not (before and before.is_available):
                since_s[key] = time.monotonic()
        if entry is not None:
            service[address] = entry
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
    """Parse one event, ignoring unknown kinds of event. Raises Garbage."""
    match event.kind:
        case "instance":
            return (
                event.kind,
                event.decoded(_Head),
                event.decoded(InstanceEvent).entry(),
            )
        case "policy":
            return event.kind, event.decoded(_Head), event.decoded(PolicyEvent)
        case "reset" | "gone":
            return event.kind, event.decoded(_Head), None
    return event.kind, _Head(), None
