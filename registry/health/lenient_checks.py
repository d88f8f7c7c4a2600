"""Decides whether the failure of a lenient check counts against its instance.

A client may ask for a check that the registry cannot run. The registry then runs an
approximation of it, called a *lenient* check, which may fail although the service is
healthy. A failure unlists the instance only if the instance depends on this check: the
check has passed before, and no heartbeat has arrived for a whole TTL. Otherwise the
instance stays listed until its lease ends. Earlier passes and heartbeat times are kept
only in the leader's memory, so a new leader must observe them again.
"""

from dataclasses import dataclass
from math import inf

from registry.health.running_check import RunningCheck
from registry.model import ServiceId
from registry.ports import Clock
from registry.state.catalog.records import Slot


@dataclass(slots=True)
class _Known:
    checked: RunningCheck
    # When this leader began to track the check. Earlier heartbeats are unknown.
    since_s: float
    heartbeat_s: float | None = None
    has_passed: bool = False


class LenientChecks:
    """Tracks the passes and heartbeats of instances that have a lenient check."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._known: dict[ServiceId, _Known] = {}

    def follow(self, checked: RunningCheck) -> None:
        """Start tracking a check, if it is lenient."""
        if checked.plan.is_lenient:
            self._known[checked.service_id] = _Known(checked, self._clock.now_s())

    def forget(self, checked: RunningCheck) -> None:
        """Stop tracking a check, unless a newer check has the same service id."""
        if self._of(checked) is not None:
            del self._known[checked.service_id]

    def heard(self, service_ids: tuple[ServiceId, ...]) -> None:
        """Record heartbeats. Ids without a lenient check are ignored."""
        if self._known:
            for service_id in self._known.keys() & service_ids:
                self._known[service_id].heartbeat_s = self._clock.now_s()

    def passed(self, checked: RunningCheck) -> None:
        """Note that a check has passed."""
        if (known := self._of(checked)) is not None:
            known.has_passed = True

    def has_heartbeats(self, checked: RunningCheck) -> bool:
        """True if the check is lenient, and a heartbeat came within the last TTL."""
        known = self._of(checked)
        if known is None or known.heartbeat_s is None:
            return False
        return self._clock.now_s() - known.heartbeat_s < (checked.plan.lease_s or inf)

    def may_delist(self, checked: RunningCheck, slot: Slot) -> bool:
        """True if failures of this check may make the instance unhealthy."""
        if not checked.plan.is_lenient:
            return True
        known = self._of(checked)
        # We track the heartbeats of only one registration. If the instance has several,
        # another one may be sending heartbeats, so keep the instance listed.
        if known is None or not known.has_passed or len(slot.ids) > 1:
            return False
        # Keep the instance listed until the check has failed the configured number of
        # times. We can get here earlier: if the lease is short, the other replicas may
        # be asked for a second opinion before that number is reached.
        if checked.judgement.failures < checked.plan.failures:
            return False
        is_watched = self._clock.now_s() - known.since_s >= checked.plan.lease_s
        return is_watched and not self.has_heartbeats(checked)

    def _of(self, checked: RunningCheck) -> _Known | None:
        known = self._known.get(checked.service_id)
        return known if known is not None and known.checked is checked else None
