"""Decides when this replica may make a trial call to a half-open instance.

When a breaker becomes half open, a *round* of trial calls begins, and the leader hands
out (*deals*) permits to the replicas. A permit allows one trial call at a time, and is
never duplicated. So invariant R3 holds: at most ``half_open_permits`` trial calls are
in flight in the whole cluster. A permit has these states:

    dealt --> idle --a pick--> in flight --failed, or no report--> gone
              ^ | ^               |
              | | '----passed-----'
              | v
        another replica (`permit_exchange.py`)

For each replica, the round starts when it applies the breaker's transition, and lasts
``half_open_timeout_ms``. Trial calls must end within that time. After it, the leader
begins a new round with new permits. Within a round, these rules apply:

1. **An idle permit is used for the next pick that could go to the instance,** but only
   in the first half of the round.
2. **If a trial call succeeds, its permit can be used again.** So a single permit is
   enough to close the breaker. The instance is now known to respond, so the next call
   may also begin in the third quarter of the round. The time limit of that call (its
   pick's lease) still ends with the round.
3. **A replica that has callers but no idle permit asks the other replicas for one.** A
   replica hands over its permits if it has had no caller for a quarter of the round.

A replica may apply the transition late if it was stopped, was partitioned or has just
started. Its trial calls could then overlap with the next round. After a restart, it may
even have used the same permits already. So a replica takes part in a round only if it
has kept up with the log for ``LATE_S`` without a break. Even then it can lag by up to
``LATE_S``, so the leader waits that much longer before it begins the next round.
"""

import math
from collections.abc import Callable, Collection
from dataclasses import dataclass
from itertools import islice

from registry.model import BreakerState, Instance, ServiceName, Status
from registry.replication.context import ReplicaContext
from registry.routing.breakers.circuit_breaker import LATE_S
from registry.routing.picks.leases import PickLease
from registry.routing.picks.permit_exchange import PermitExchange, Transfer, transfers
from registry.selection.pools import address_of
from registry.state.catalog.commands import Counts, Key, Outcomes
from registry.state.catalog.machine import Listener
from registry.state.catalog.records import POSITION_BITS

# How often a replica asks the others for permits.
ASK_EACH_S = 1.0
# One pick examines at most this many half-open instances, and the next pick continues
# with the following ones. A rollback can leave many half-open instances behind, which
# would otherwise slow down every pick.
MAX_PER_PICK = 10


@dataclass(slots=True)
class Deal:
    """The trial permits that this replica got for one instance, in one round."""

    key: Key
    epoch: int
    # The number of this replica's trial permits that no call is using.
    left: int
    # A trial call may begin until ``until_s``. All trial calls of the round must have
    # ended by ``ends_s``.
    until_s: float
    ends_s: float
    round_s: float
    passed: int = 0
    # The last time that a pick on this replica could have used a permit for the
    # instance. A replica gives its permits away only if it has not needed them for a
    # while.
    wanted_s: float = -math.inf
    asks_from_s: float = -math.inf

    def lease_s(self, now_s: float) -> float:
        """Return how long a trial call that begins now may take."""
        return min(self.round_s / 2, self.ends_s - now_s)

    @property
    def quarter_s(self) -> float:
        return self.round_s / 4


class TrialPermits(Listener):
    """Holds this replica's permits for trial calls to half-open instances.

    Its memory is bounded by the number of half-open instances.
    """

    def __init__(self, context: ReplicaContext, steady_s: Callable[[], float]) -> None:
        """``steady_s()`` returns for how long this replica has kept up with the log."""
        self._node_id = context.view().node_id
        self._catalog = context.catalog
        self._clock = context.clock
        self._steady_s = steady_s
        self._deals: dict[str, dict[Key, Deal]] = {}
        self.exchange = PermitExchange(context)
        context.listen(self)

    def restored(self) -> None:
        """Drop all permits, as the restored snapshot may have made them outdated."""
        self._deals.clear()

    def __contains__(self, name: str) -> bool:
        """True if this replica takes part in trial calls to the service right now."""
        return name in self._deals

    def find(
        self, name: str, now_s: float, is_suitable: Callable[[Instance], bool]
    ) -> tuple[Deal, Instance] | None:
        """Find a half-open instance for which this replica has an idle trial permit.

        The permit stays idle until ``use`` is called. ``is_suitable`` says whether the
        pick could go to an instance. If a suitable instance has no permit here, the
        other replicas are asked for theirs.
        """
        deals = self._deals.get(name, {})
        some = list(islice(deals.values(), MAX_PER_PICK))
        if len(deals) > MAX_PER_PICK:
            for deal in some:
                deals[deal.key] = deals.pop(deal.key)
        return self._first(some, now_s, is_suitable)

    def find_at(
        self, name: str, now_s: float, addresses: Collection[str]
    ) -> tuple[Deal, Instance] | None:
        """Find a half-open instance with an idle permit among these addresses."""
        deals = self._deals.get(name, {}).values()
        some = [deal for deal in deals if address_of(deal.key) in addresses]
        return self._first(some, now_s, lambda _: True)

    def _first(
        self, deals: list[Deal], now_s: float, is_suitable: Callable[[Instance], bool]
    ) -> tuple[Deal, Instance] | None:
        for deal in deals:
            if now_s >= deal.until_s:
                if now_s >= deal.ends_s - deal.quarter_s:
                    self._drop(deal.key)
                continue
            if not deal.left and now_s < deal.asks_from_s:
                continue
            instance = next(filter(is_suitable, self._healthy(deal)), None)
            if instance is None:
                continue
            deal.wanted_s = now_s
            if deal.left:
                return deal, instance
            deal.asks_from_s = now_s + ASK_EACH_S
            self.exchange.send(Transfer(deal.key, deal.epoch))
        return None

    def use(self, deal: Deal, *, is_ahead: bool = False) -> None:
        """Use one permit that ``find`` returned.

        ``is_ahead`` means that a client has fetched the permit in advance, and may
        never make the call.
        """
        deal.left -= 1
        # Do not ask other replicas for more permits until this call is reported,
        # because a caller that never reports would waste them all. The exception is a
        # client that has fetched its permit in advance (``is_ahead``), and so might
        # never make the call. In that case, ask again after ``ASK_EACH_S``.
        deal.asks_from_s = self._clock.now_s() + ASK_EACH_S if is_ahead else math.inf

    def ended(self, lease: PickLease, counts: Counts) -> None:
        """Handle the report of a trial call: a success frees its permit for reuse."""
        deal = self._deal(lease.key, lease.epoch)
        if deal is None or counts.expired:
            return
        deal.passed += counts.ok
        policy = self._catalog.policies.in_force(deal.key[0])
        needed = policy.breaker.half_open_successes
        if not counts.ok or deal.passed >= needed:
            # The trial has failed or passed, so the leader needs no more trial calls.
            self._drop(deal.key)
            return
        deal.left, deal.asks_from_s = deal.left + 1, -math.inf
        took_s = self._clock.now_s() - lease.began_s
        deal.until_s = max(deal.until_s, deal.ends_s - max(deal.quarter_s, took_s))

    def heard(self, position: int, command: Outcomes) -> None:
        """Accept permits from other replicas, and hand over idle permits if asked."""
        if not self._deals or command.replica == self._node_id:
            return
        now_s = self._clock.now_s()
        for transfer in transfers(command):
            deal = self._deal(transfer.key, transfer.epoch)
            if deal is None:
                continue
            if transfer.to == self._node_id:
                deal.left += transfer.permits
            elif (
                not transfer.to
                and deal.left
                and now_s >= deal.wanted_s + deal.quarter_s
            ):
                left, deal.left = deal.left, 0
                self.exchange.send(
                    Transfer(deal.key, deal.epoch, command.replica, left)
                )

    def changed(self, keys: list[Key]) -> None:
        """Update this replica's trial permits after instances have changed.

        If an instance's breaker has just become half open, take the permits that the
        leader has assigned to this replica. If the breaker is no longer half open, or
        has begun a new round, drop the old permits.
        """
        if not self._deals and not self._catalog.breakers:
            return  # The usual case. This runs for each registration.
        for key in keys:
            instance = self._catalog.shown(key)
            breaker = None if instance is None else instance.breaker
            if breaker is None or breaker.state is not BreakerState.HALF_OPEN:
                self._drop(key)
                continue
            if self._deal(key, breaker.epoch) is not None:
                continue
            self._drop(key)
            # Take permits only while applying the log entry that made the breaker half
            # open. Otherwise any later change of the instance would bring back permits
            # that were already used.
            is_dealt_now = breaker.epoch >> POSITION_BITS == self._catalog.index
            if is_dealt_now and self._steady_s() >= LATE_S:
                own = (n for node_id, n in breaker.permits if node_id == self._node_id)
                self._note(key, breaker.epoch, sum(own), breaker.limit_ms)

    def _note(self, key: Key, epoch: int, left: int, limit_ms: int) -> None:
        now_s, round_s = self._clock.now_s(), limit_ms / 1_000
        self._deals.setdefault(key[0], {})[key] = Deal(
            key, epoch, left, now_s + round_s / 2, now_s + round_s, round_s
        )

    def _deal(self, key: Key, epoch: int) -> Deal | None:
        deal = self._deals.get(key[0], {}).get(key)
        return deal if deal is not None and deal.epoch == epoch else None

    def _healthy(self, deal: Deal) -> list[Instance]:
        shown = self._catalog.shown(deal.key)
        if shown is None or shown.epoch != deal.epoch:
            return []
        at_address = (shown, *self._catalog.instances_at(deal.key))
        return [each for each in at_address if each.status is Status.HEALTHY]

    def _drop(self, key: Key) -> None:
        deals = self._deals.get(ServiceName(key[0]))
        if deals is not None:
            deals.pop(key, None)
            if not deals:
                del self._deals[key[0]]
