"""Knows when each lease must be examined next, and which leases are at risk.

    sound --a third of its time left--> at risk --no time left--> due --> ended
      ^------------- renewed ---------------'         `-- held back (mass expiry)

Only leases that depend on heartbeats alone are ever at risk or held back. The other
leases are protected by their checks and by second opinions. The instances of a load
test are never at risk either: they would outnumber the real instances, and all expire
together when the test is killed. A lease is examined only when its state could change.

A *countdown* is the running timeout of a lease or of a named check. A TTL check, whose
results the instance reports, is treated like a lease that depends on heartbeats. For
each registration, the queue holds only the countdown that ends first.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.check_plan import CheckSettings, lease_s
from registry.health.leases.deadlines import Deadlines
from registry.model import TEST_KEY, TEST_VALUE, CheckState, ServiceId
from registry.state.catalog.records import POSITION_BITS, Lease
from registry.state.catalog.views import Catalog

# A lease is at risk once at most this fraction of its TTL is left.
AT_RISK_SHARE = 1 / 3
# A mass expiry needs at least this many leases at risk.
LEAST_AT_RISK = 5


class Countdown(NamedTuple):
    """The running timeout of a registration's lease, or of a named check."""

    # The log position at which the countdown began, such as that of the last renewal.
    position: int
    lasts_s: float
    # True if heartbeats may be the only thing that renews this countdown. Only such
    # countdowns are held back during a mass expiry.
    is_heartbeat_only: bool
    # The id of the named check; empty for the lease.
    check_id: str = ""


class ExpiryQueue:
    """Schedules all leases that can end, for one term of this replica's leadership."""

    def __init__(
        self, catalog: Catalog, apply_times: ApplyTimes, settings: CheckSettings
    ) -> None:
        self._catalog = catalog
        self._apply_times = apply_times
        self._settings = settings
        self._deadlines: Deadlines[ServiceId] = Deadlines()
        self._heartbeat_only: set[ServiceId] = set()
        self._at_risk: dict[ServiceId, None] = {}
        # True while a mass expiry is being held back. Due leases then get one more TTL.
        self.is_holding = False

    def __len__(self) -> int:
        return len(self._deadlines)

    def enter(self, service_id: ServiceId, now_s: float) -> None:
        """Update the queue for a lease that is new, changed or gone."""
        if self._examine(service_id, now_s):
            self._deadlines.put(service_id, now_s)

    def enter_all(self, service_ids: list[ServiceId], now_s: float) -> None:
        """Call ``enter`` for each id, with a fast path for the common case.

        Nearly all leases are not at risk, and depend only on heartbeats. For those, the
        apply time is looked up only once per log entry.
        """
        lease_of, at_risk = self._catalog.lease, self._at_risk
        index, applied_s = -1, 0.0
        for service_id in service_ids:
            lease = lease_of(service_id)
            if lease is not None and not lease.expired and service_id not in at_risk:
                own = lease.registration
                ttl_s = own.ttl_seconds
                if ttl_s and not own.has_any_check and not _is_test(lease):
                    if lease.renewed_at >> POSITION_BITS != index:
                        index = lease.renewed_at >> POSITION_BITS
                        applied_s = self._apply_times.at(index)
                    next_s = applied_s + ttl_s - ttl_s * AT_RISK_SHARE
                    if next_s > now_s:
                        self._heartbeat_only.add(service_id)
                        self._deadlines.put(service_id, next_s)
                        continue
            self.enter(service_id, now_s)

    def examine_at(self, service_id: ServiceId, at_s: float) -> None:
        self._deadlines.put(service_id, at_s)

    def next_s(self) -> float | None:
        """Return when the next lease must be examined."""
        return self._deadlines.next_s()

    def take_due(self, now_s: float, max_leases: int) -> list[ServiceId]:
        """Remove and return up to ``max_leases`` leases whose time has run out.

        A lease that turns out to have time left is put back into the queue.
        """
        return self.still_due(self._deadlines.pop_due(now_s, max_leases), now_s)

    def still_due(self, service_ids: list[ServiceId], now_s: float) -> list[ServiceId]:
        """Return the leases that are still due, and queue the others again."""
        return [item for item in service_ids if self._examine(item, now_s)]

    def lasts_s(self, lease: Lease) -> float | None:
        """Return how long a lease lasts without a renewal, or None if forever."""
        if lease.expired:
            return self._settings.deregister_after_s or None
        return lease_s(lease.registration, self._settings) or None

    def countdown(self, lease: Lease) -> Countdown | None:
        """Return whichever countdown of the lease ends first; None if none ends."""
        if not lease.registration.checks:
            return self._own_countdown(lease)
        return min(self.countdowns(lease), key=self._ends_s, default=None)

    def countdowns(self, lease: Lease) -> Iterable[Countdown]:
        """Return the countdowns of the lease and of its named checks."""
        others = self._countdowns_of_checks(lease) if lease.registration.checks else ()
        return filter(None, (self._own_countdown(lease), *others))

    def _own_countdown(self, lease: Lease) -> Countdown | None:
        registration = lease.registration
        has_check = lease.expired or registration.is_probed
        lasts_s = self.lasts_s(lease) if has_check else registration.ttl_seconds
        # Heartbeats can overrule a lenient check, so an instance with such a check may
        # be kept alive by heartbeats alone.
        may_be_held = not lease.expired and (
            not has_check or registration.has_lenient_check
        )
        return Countdown(lease.renewed_at, lasts_s, may_be_held) if lasts_s else None

    def _countdowns_of_checks(self, lease: Lease) -> Iterator[Countdown]:
        registration = lease.registration
        results = self._catalog.results.of(registration.service_id)
        for check, result in zip(registration.checks, results, strict=True):
            is_failing = result.state is CheckState.FAILING
            lasts_s = check.remove_after_seconds if is_failing else check.ttl_seconds
            if lasts_s:
                yield Countdown(result.position, lasts_s, not is_failing, check.id)

    def is_heartbeat_only(self, service_id: ServiceId) -> bool:
        return service_id in self._heartbeat_only

    def at_risk(self) -> list[ServiceId]:
        """Return the leases that were at risk when last examined.

        Some may have been renewed since; ``refresh`` finds out.
        """
        return list(self._at_risk)

    def is_mass_expiry(self) -> bool:
        """True if so many leases are at risk that a network failure is likely.

        That takes at least LEAST_AT_RISK leases, and more than half of the leases that
        depend only on heartbeats.
        """
        at_risk = len(self._at_risk)
        return at_risk >= LEAST_AT_RISK and 2 * at_risk > len(self._heartbeat_only)

    def refresh(self, service_id: ServiceId, now_s: float) -> None:
        """Update whether a lease is at risk. A due lease stays in the queue."""
        self._examine(service_id, now_s)

    def extend(self, service_id: ServiceId, now_s: float) -> None:
        """After a mass expiry, give an overdue lease time for one more heartbeat.

        That time is a third of the lease's TTL. In total, the expiry of a lease is
        delayed by at most one TTL.
        """
        lease = self._catalog.lease(service_id)
        countdown = None if lease is None else self.countdown(lease)
        if self._examine(service_id, now_s) and countdown is not None:
            held_until_s = self._ends_s(countdown) + countdown.lasts_s
            soon_s = now_s + countdown.lasts_s * AT_RISK_SHARE
            if not countdown.is_heartbeat_only:
                soon_s = now_s
            self._deadlines.put(service_id, min(soon_s, held_until_s))

    def _ends_s(self, countdown: Countdown) -> float:
        return (
            self._apply_times.at(countdown.position >> POSITION_BITS)
            + countdown.lasts_s
        )

    def _examine(self, service_id: ServiceId, now_s: float) -> bool:
        """Return True if a lease is due, else plan when to examine it again."""
        lease = self._catalog.lease(service_id)
        countdown = None if lease is None else self.countdown(lease)
        if lease is None or countdown is None:  # The lease is gone, or never ends.
            self._forget(service_id)
            return False
        lasts_s, ends_s = countdown.lasts_s, self._ends_s(countdown)
        if not countdown.is_heartbeat_only or _is_test(lease):
            self._heartbeat_only.discard(service_id)
            self._at_risk.pop(service_id, None)
            next_s = ends_s
        else:
            self._heartbeat_only.add(service_id)
            next_s = ends_s - lasts_s * AT_RISK_SHARE
            if next_s > now_s:
                self._at_risk.pop(service_id, None)
            else:
                self._at_risk[service_id] = None
                next_s = ends_s
                if self.is_holding and ends_s <= now_s:
                    next_s = ends_s + lasts_s
        if next_s <= now_s:
            return True
        self._deadlines.put(service_id, next_s)
        return False

    def _forget(self, service_id: ServiceId) -> None:
        self._deadlines.drop(service_id)
        self._heartbeat_only.discard(service_id)
        self._at_risk.pop(service_id, None)


def _is_test(lease: Lease) -> bool:
    return lease.registration.metadata.get(TEST_KEY) == TEST_VALUE
