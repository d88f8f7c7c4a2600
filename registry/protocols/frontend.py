"""The interface between a replica and the protocols that it serves."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cached_property, lru_cache, partial
from typing import Any, Protocol

from registry.coordination.keys.barriers import SharedBarriers
from registry.coordination.keys.old_values import OldValues
from registry.coordination.keys.usage import KeyMeter
from registry.coordination.keys.watches import KeyWatches
from registry.coordination.keys.writes import KeyWrites
from registry.coordination.locks.requests import Locks
from registry.coordination.locks.usage import LockMeter
from registry.coordination.locks.watches import LockWatches
from registry.diagnosis.service_states.charts.last_hour import LastHour
from registry.diagnosis.vitals import Vitals
from registry.diagnosis.why.explainer import Why
from registry.discovery.registration.drains import Drains
from registry.discovery.watch import Watch
from registry.http.access.certificates import Certificates
from registry.http.access.token_meter import TokenMeter
from registry.http.context import ServerContext
from registry.http.mounts import Mount
from registry.limits.budgets.holdings import Holdings
from registry.protocols.host_addresses import HostAddresses
from registry.routing.breakers.control import BreakerControl
from registry.routing.callers.lookups import PICK
from registry.routing.callers.naming import Client
from registry.routing.canaries.versions import Versions
from registry.routing.outcomes.reports import AddTraffic, Reports
from registry.routing.picks.picker import Picker
from registry.routing.picks.slow_start import SlowStart
from registry.routing.policies.policies import Policies
from registry.routing.traffic.meter import TrafficMeter
from registry.telemetry.activity import Activity

# The size of the cache in ``traffic_of``, which holds one function for each client.
MAX_CLIENTS = 4_096


@dataclass(frozen=True, kw_only=True)
class Context(ServerContext):
    """Everything that a handler may use. All protocols share one ``Context``."""

    watch: Watch
    hosts: HostAddresses
    drains: Drains
    picker: Picker
    slow_start: SlowStart
    reports: Reports
    policies: Policies
    breakers: BreakerControl
    traffic: TrafficMeter
    versions: Versions
    last_hour: LastHour
    why: Why
    activity: Activity
    vitals: Callable[[], Vitals]
    # Returns the codes of this replica's problems that are unrelated to the cluster's
    # state. They are reported as ``degraded``.
    problems: Callable[[], tuple[str, ...]]
    # The TLS certificates, for protocols that open their own port. The HTTP port
    # already has TLS.
    certificates: Certificates | None

    @cached_property
    def traffic_of(self) -> Callable[[Client], AddTraffic]:
        """Maps a client to a function that adds its reported calls to the metrics."""
        return lru_cache(MAX_CLIENTS)(partial(_traffic_of, self))

    @cached_property
    def key_writes(self) -> KeyWrites:
        """Changes keys and sessions."""
        return KeyWrites(self)

    @cached_property
    def old_values(self) -> OldValues:
        """Aborts slow responses that keep outdated key values in memory.

        A large response from the key-value store holds on to its values until the
        client has read them, even if they are overwritten meanwhile.
        """
        return OldValues(self.keys)

    @cached_property
    def key_watches(self) -> KeyWatches:
        """Wakes the blocking reads of keys and sessions."""
        return KeyWatches(self.keys, self.discovery.is_fresh)

    @cached_property
    def key_meter(self) -> KeyMeter:
        """Measures how full the key-value store is."""
        return KeyMeter(self.keys)

    @cached_property
    def token_meter(self) -> TokenMeter:
        """Computes statistics about the cluster's tokens."""
        return TokenMeter(self, self.gate)

    @cached_property
    def lock_service(self) -> Locks:
        """Takes, renews, releases and breaks locks, and reports their state."""
        return Locks(self, self.barriers)

    @cached_property
    def lock_meter(self) -> LockMeter:
        """Counts the changes of locks for the metrics, and logs those changes."""
        return LockMeter(self)

    @cached_property
    def lock_watches(self) -> LockWatches:
        """Wakes the clients that wait for locks."""
        return LockWatches(self.locks, self.discovery.is_fresh)

    @cached_property
    def barriers(self) -> SharedBarriers:
        """Makes reads of keys and sessions linearizable."""
        return SharedBarriers(self.consensus)


def _traffic_of(context: Context, client: Client) -> AddTraffic:
    said, token, address = client

    def add(service: str, *, calls: int, errors: int, **more: Any) -> None:
        # Also record a lookup. A client that picks instances from its own list sends
        # only reports, and would otherwise not be known as a caller.
        context.lookups.note_found((service, PICK, said, token), address)
        if errors + more.get("given_up", 0) < calls:
            context.reports.note_success(service, client)
        context.traffic.add(service, client, calls=calls, errors=errors, **more)

    return add


class MemoryPool(Protocol):
    """The connections on a protocol's own port, and the memory that they use."""

    connections: Holdings[Any]
    # The estimated memory use, in bytes.
    memory: Holdings[Any]

    def shed(self, fitting_bytes: int) -> Iterator[None]:
        """Limit the memory to this size from now on, and free the excess in steps."""


class Frontend:
    """The base class for serving a protocol, such as DNS, on one replica.

    A subclass overrides just the methods that its protocol needs.
    """

    # The connection limit for the protocol's own ports. It is subtracted from HTTP's
    # limit, because all ports share the limit on open files.
    max_connections = 0
    # Tracks the connections on the protocol's own port, and their memory. Only xDS has
    # such a pool, which it creates in ``start``.
    pool: MemoryPool | None = None

    def __init__(self, context: Context) -> None:
        self._context = context

    def mount(self) -> Mount | None:
        """Return the protocol's paths on the HTTP port.

        Called once, before ``start``.
        """
        return None

    async def start(self) -> None:
        """Open the protocol's own ports, before the disk is read.

        Raises CannotListen.
        """

    async def run(self) -> None:
        """Run the protocol's background work. If this raises, the replica stops."""

    async def stop(self) -> None:
        """Close the protocol's ports. Also called after a failed ``start``."""


class CannotListen(Exception):
    """A port cannot be opened. The message names the setting."""
