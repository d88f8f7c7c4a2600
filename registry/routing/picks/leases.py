"""This replica's tracked picks. Each has a lease while its call is in flight.

    begin --report---> ended: its id is kept for a while, to recognize a repeated report
      '-----timeout--> expired: a later report finds no call

A pick's lease is unrelated to a registration's lease. A call counts as in flight only
if its caller asked for a lease. Every lease ends or expires, so the number of calls in
flight always returns to 0. Leases are in memory only, so a restarted replica has none.
Each pick's id contains an incarnation, which differs in each process, so an id from
before a restart never matches a new lease.
"""

import heapq
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass

from registry.errors import Overloaded
from registry.limits.budgets.holdings import Holdings
from registry.model import Instance
from registry.selection.retries import ExpectedRetries
from registry.state.catalog.commands import Key

MAX_LEASES = 100_000
# The number of reported picks whose ids are remembered, to detect repeated reports. The
# same limit applies to the remembered picks whose leases have expired.
ENDED_KEPT = 10_000
# When a tracked pick ends, its lease stays in the expiry heap for a while. The heap is
# rebuilt when these ended leases outnumber the leases in flight by more than SLACK.
SLACK = 1_000
# The breaker epoch for instances of other datacenters, which have no breaker here. No
# real breaker has this epoch, so calls to a remote instance never count for a local
# instance at the same address.
REMOTE_EPOCH = -1


def epoch_of(instance: Instance) -> int:
    """Return the epoch of an instance's breaker; REMOTE_EPOCH for a remote instance.

    The epoch is the log position of the breaker's last transition. A call counts for
    the breaker only while the epoch is the same as at the pick.
    """
    return REMOTE_EPOCH if instance.registration.datacenter else instance.epoch


@dataclass(slots=True)
class PickLease:
    """One call in flight."""

    # The pick's id: ``{node_id}.{incarnation}:{service}.{number}``, with ``,`` in place
    # of each ``.`` in the service's name. The id names the service so that every
    # replica can check whether a client may report this call.
    pick: str
    key: Key
    service_id: str
    # The epoch of the instance's breaker (the log position of its last transition) at
    # the time of the pick. If the epoch has changed since, the breaker ignores the
    # call.
    epoch: int
    # Whether it is a trial call to a half-open instance.
    is_permit: bool
    began_s: float
    ends_s: float
    # True for a trial call whose permit the client has fetched in advance. The client
    # may never make that call.
    is_ahead: bool = False
    # Whether the call is a retry, and the hash of its routing key. The picker sets
    # both, for the statistics that compare the versions of a service.
    is_retry: bool = False
    key_hash: int = 0


class PickLeases:
    """The leases of one replica's tracked picks.

    The event loop owns this object. Each operation is O(log n).

    Invariant: ``load`` returns the number of leases for calls to an address. The heap
    ``_ends`` has one entry for each lease in flight. ``end`` rebuilds the heap when the
    ended leases in it outnumber the leases in flight by more than ``SLACK``.
    """

    def __init__(
        self, node_id: str, incarnation: str, max_leases: int = MAX_LEASES
    ) -> None:
        """Start with no leases.

        ``incarnation`` is a text that is new at each start of this replica. It becomes
        part of each pick's id, so that ids from before a restart match no new lease. It
        must not contain a dot or a colon, as these separate the parts of the id.
        """
        self._node_id = node_id
        self._prefix = f"{node_id}.{incarnation}:"
        self._max_leases = max_leases
        self._number = 0
        self._in_flight: dict[str, PickLease] = {}
        self._held: Holdings[str] = Holdings()
        self._ends: list[tuple[float, str]] = []
        self._loads: dict[str, dict[str, int]] = {}
        self._ended: OrderedDict[str, None] = OrderedDict()
        self._expired: OrderedDict[str, PickLease] = OrderedDict()
        self.retries = ExpectedRetries()
        # Called with the instance's key whenever the lease of a tracked pick ends.
        self.released: Callable[[Key], None] = lambda _: None
        # Called when a new pick's lease will expire before all other leases, so that
        # the expiry task can wake up earlier.
        self.ends_earlier: Callable[[], None] = lambda: None

    @property
    def in_flight(self) -> int:
        return len(self._in_flight)

    @property
    def next_end_s(self) -> float | None:
        """The time at which ``expire`` must be called next; None without leases."""
        return self._ends[0][0] if self._ends else None

    def load(self, name: str, address: str) -> int:
        """Return the number of calls to an instance that are in flight."""
        loads = self._loads.get(name)
        return 0 if loads is None else loads.get(address, 0)

    def begin(
        self,
        key: Key,
        service_id: str,
        epoch: int,
        *,
        is_permit: bool,
        lease_s: float,
        now_s: float,
        is_ahead: bool = False,
        user: str = "",
    ) -> PickLease:
        """Begin a tracked pick, and return its lease.

        If too many picks are tracked already, raise Overloaded instead.
        """
        if why := self._held.refusal(user, self._max_leases):
            raise Overloaded(
                f"{self._max_leases} picked calls are under way through this replica"
                f" already, and {why}; report how calls ended, or pick without a lease"
            )
        self._number += 1
        pick = f"{self._prefix}{key[0].replace('.', ',')}.{self._number}"
        ends_s = now_s + lease_s
        lease = PickLease(
            pick, key, service_id, epoch, is_permit, now_s, ends_s, is_ahead
        )
        self._in_flight[pick] = lease
        self._held.put(user, pick)
        loads, address = self._loads.setdefault(key[0], {}), _address(key)
        loads[address] = loads.get(address, 0) + 1
        is_next = not self._ends or ends_s < self._ends[0][0]
        heapq.heappush(self._ends, (ends_s, pick))
        if is_next:
            self.ends_earlier()
        return lease

    def holds(self, pick: str) -> bool:
        """Return whether this replica holds a lease for the tracked pick ``pick``."""
        return pick in self._in_flight

    def lease_of(self, pick: str) -> PickLease | None:
        """Return the lease of a tracked pick, even if it has expired recently.

        A hanging call outlasts its pick's lease, but must still count for the version
        of the instance that was called.
        """
        return self._in_flight.get(pick) or self._expired.get(pick)

    def service_of(self, pick: str) -> str | None:
        """Return the service name that is contained in a pick's id.

        Returns "" if the id is not valid. Returns None if the pick was made by another
        replica that runs an older version. Such an id has no service name, so only that
        replica knows the service.

        A client could forge an id that names the wrong service. That does no harm,
        because no replica has a lease for such an id.
        """
        issuer = self.issuer(pick)
        if issuer is None:
            return ""
        service = pick.rpartition(".")[0].rpartition(".")[2].partition(":")[2]
        if not service and issuer == self._node_id:
            # This replica made the pick while it still ran an older version. It has
            # restarted since, and so no longer tracks the pick.
            return ""
        return service.replace(",", ".") or None

    def was_ended(self, pick: str) -> bool:
        """True if this call was already reported.

        Only the latest ids are remembered.
        """
        return pick in self._ended

    def end(self, pick: str) -> PickLease | None:
        """End the lease of a reported pick, and return the lease.

        Return None if the pick is not in flight.
        """
        lease = self._in_flight.get(pick)
        if lease is None:
            return None
        self._ended[pick] = None
        if len(self._ended) > ENDED_KEPT:
            self._ended.popitem(last=False)
        self._release(lease)
        # Ended leases are not removed from the heap one by one. Rebuild the heap when
        # they have become too many.
        if len(self._ends) > 2 * len(self._in_flight) + SLACK:
            self._ends = [(x.ends_s, x.pick) for x in self._in_flight.values()]
            heapq.heapify(self._ends)
        return lease

    def expire(self, now_s: float) -> list[PickLease]:
        """End the tracked picks whose time is up, and return their leases."""
        expired = []
        while self._ends and self._ends[0][0] <= now_s:
            _, pick = heapq.heappop(self._ends)
            lease = self._in_flight.get(pick)
            if lease is not None:
                self._release(lease)
                expired.append(lease)
                self._expired[pick] = lease
                if len(self._expired) > ENDED_KEPT:
                    self._expired.popitem(last=False)
        return expired

    def issuer(self, pick: str) -> str | None:
        """Return the id of the replica that made a pick.

        Return None if the pick's id is invalid.
        """
        node_id, _, rest = pick.rpartition(".")[0].rpartition(".")
        number = pick[pick.rfind(".") + 1 :]
        is_whole = bool(node_id and rest) and number.isascii() and number.isdigit()
        return node_id if is_whole else None

    def _release(self, lease: PickLease) -> None:
        del self._in_flight[lease.pick]
        self._held.remove(lease.pick)
        name, address = lease.key[0], _address(lease.key)
        loads = self._loads[name]
        if loads[address] > 1:
            loads[address] -= 1
        else:
            del loads[address]
            if not loads:
                del self._loads[name]
        self.released(lease.key)


def _address(key: Key) -> str:
    return f"{key[1]}:{key[2]}"
