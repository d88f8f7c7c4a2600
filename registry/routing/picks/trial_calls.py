"""The trial calls to half-open instances that this replica may make.

The transition to half open deals permits to the replicas. A permit is used for the next
pick that could go to the instance, but only in the first half of
``half_open_timeout_ms`` after this replica applied the transition; the call has the
second half. Unused permits then expire, and the leader deals new ones.

A replica that was stopped, cut off or has just started may apply a transition late. Its
permits would then overlap with the next round, or were already used before its restart,
so it uses none. A replica that has kept up with the log for ``LATE_S`` without a break
cannot be later than ``LATE_S``, and the leader waits that long.
"""

from collections.abc import Callable
from dataclasses import dataclass

from registry.catalog.commands import Key
from registry.catalog.machine import Listener
from registry.catalog.records import POSITION_BITS
from registry.model import BreakerState, Instance, ServiceName, Status
from registry.replication.context import ReplicaContext
from registry.routing.breakers.circuit_breaker import LATE_S


@dataclass(slots=True)
class Deal:
    """The permits of this replica for one instance."""

    key: Key
    epoch: int
    left: int
    until_s: float
    # How long a trial call may take.
    lease_s: float


class TrialPermits(Listener):
    """Bounded by the number of half-open instances."""

    def __init__(self, context: ReplicaContext, steady_s: Callable[[], float]) -> None:
        """``steady_s()``: how long this replica has kept up with the log."""
        self._node_id = context.view().node_id
        self._catalog = context.catalog
        self._clock = context.clock
        self._steady_s = steady_s
        self._deals: dict[str, dict[Key, Deal]] = {}
        context.listen(self)

    def restored(self) -> None:
        """Drop all permits, as they may be older than the catalog of a snapshot."""
        self._deals.clear()

    def __contains__(self, name: str) -> bool:
        """Return whether a service may have a permit left."""
        return name in self._deals

    def find(
        self, name: str, now_s: float, is_suitable: Callable[[Instance], bool]
    ) -> tuple[Deal, Instance] | None:
        """Return an instance with a permit, without using the permit up.

        ``is_suitable``: whether the pick could go to an instance.
        """
        for deal in list(self._deals.get(name, {}).values()):
            instance = self._instance(deal)
            if instance is None or now_s >= deal.until_s:
                self._drop(deal.key)
                continue
            for each in (instance, *self._catalog.instances_at(deal.key)):
                if each.status is Status.HEALTHY and is_suitable(each):
                    return deal, each
        return None

    def use(self, deal: Deal) -> None:
        """Use up one permit that ``find`` returned."""
        deal.left -= 1
        if deal.left <= 0:
            self._drop(deal.key)

    def changed(self, keys: list[Key]) -> None:
        """Take the permits that a transition deals, and drop those that are void."""
        if not self._deals and not self._catalog.has_breakers:
            return  # The usual case. This runs for each registration.
        for key in keys:
            instance = self._catalog.shown(key)
            breaker = None if instance is None else instance.breaker
            known = self._deals.get(key[0], {}).get(key)
            if breaker is None or breaker.state is not BreakerState.HALF_OPEN:
                if known is not None:
                    self._drop(key)
                continue
            # Later changes of the instance must not bring used permits back, so only
            # the entry that is being applied can deal.
            is_dealt_now = breaker.epoch >> POSITION_BITS == self._catalog.index
            if not is_dealt_now or (known is not None and known.epoch == breaker.epoch):
                continue
            left = sum(n for node_id, n in breaker.permits if node_id == self._node_id)
            self._drop(key)
            if left > 0 and self._steady_s() >= LATE_S:
                self._note(key, breaker.epoch, left, breaker.limit_ms)

    def _note(self, key: Key, epoch: int, left: int, limit_ms: int) -> None:
        half_s = limit_ms / 2_000
        until_s = self._clock.now_s() + half_s
        self._deals.setdefault(key[0], {})[key] = Deal(
            key, epoch, left, until_s, half_s
        )

    def _instance(self, deal: Deal) -> Instance | None:
        instance = self._catalog.shown(deal.key)
        return instance if instance and instance.epoch == deal.epoch else None

    def _drop(self, key: Key) -> None:
        deals = self._deals.get(ServiceName(key[0]))
        if deals is not None:
            deals.pop(key, None)
            if not deals:
                del self._deals[key[0]]
