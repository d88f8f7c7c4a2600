"""Detects when a fault begins and ends, and records its effects on clients. No I/O.

A fault begins with the first sign of trouble, such as a new leader or a replica that
does not respond. It ends when all replicas are back. The replicas count as back once
there has been no new sign of trouble for some time, and each replica has applied
everything that was written up to the last sign.
"""

from collections import deque
from typing import Literal

from msgspec import Struct

from registry.support.wording.enumerations import listed
from registry.wire.cluster import LEADER_SILENT, Cluster

QUIET_S = 3.0
# How long to wait for further signs of trouble if a replica has lost the leadership,
# but has not become unavailable yet. A stopping leader first hands over the leadership,
# and then looks healthy while its clients leave. The value is the time that systemd and
# Kubernetes give a process to stop.
STOP_S = 30.0
# A member counts as away after this much silence. Followers send each other a message
# every second.
SILENT_MS = 3_000
# Effects on clients also count towards a fault if they happened at most this long
# before the fault's first sign.
BEFORE_S = 1.0
MAX_SIGNS = 5
_NOT_BACK = {LEADER_SILENT, "lagging", "joining"}

Effect = Literal["write_pause_seconds", "failed_lookups", "watcher_delay_seconds"]


class Fault(Struct):
    """One fault. ``seconds`` is the time until all replicas were back, or None."""

    at_seconds: float
    signs: list[str]
    seconds: float | None = None
    write_pause_seconds: float = 0.0
    failed_lookups: int = 0
    watcher_delay_seconds: float = 0.0

    def add(self, effect: Effect, value: float) -> None:
        """Count a failed lookup, or update the maximum of a duration."""
        if effect == "failed_lookups":
            self.failed_lookups += 1
        else:
            setattr(self, effect, max(getattr(self, effect), round(value, 2)))


class Faults:
    """The faults of one drill. Times are seconds since the start of the drill."""

    def __init__(self, first: Cluster) -> None:
        self.status = first
        self.ended: list[Fault] = []
        self.current: Fault | None = None
        # The effects on clients during the whole drill, including the time between
        # faults.
        self.overall = Fault(0.0, [])
        self.last_sign = ""
        self._recent: deque[tuple[float, Effect, float]] = deque()
        self._sign_s, self._sign_index = 0.0, 0
        self._applied: dict[str, int] = {}
        # During the current fault: the replicas that lost the leadership, and the
        # replicas that were unavailable.
        self._replaced: set[str | None] = set()
        self._away: set[str] = set()

    def felt(self, effect: Effect, value: float, now_s: float) -> None:
        """Record an effect on the drill's clients, such as a failed lookup."""
        for fault in filter(None, (self.overall, self.current)):
            fault.add(effect, value)
        self._recent.append((now_s, effect, value))
        while self._recent[0][0] < now_s - BEFORE_S:
            self._recent.popleft()

    def trouble(self, sign: str, now_s: float) -> None:
        """Record a sign of trouble. The first sign begins a new fault."""
        if self.current is None:
            self.current = Fault(round(now_s, 1), [])
            for _, effect, value in self._recent:
                self.current.add(effect, value)
        if sign not in self.current.signs and len(self.current.signs) < MAX_SIGNS:
            self.current.signs.append(sign)
        self.last_sign, self._sign_s, self._sign_index = sign, now_s, self.status.index

    def seen(self, status: Cluster, now_s: float) -> None:
        """Update the fault from one replica's view of the cluster."""
        if status.leader and status.term > self.status.term:
            old, new = self.status.leader, status.leader
            how = "was elected again" if new == old else f"took the lead from {old}"
            self.trouble(f"{new} {how}", now_s)
            self._replaced |= {old} - {new}
        if status.leader and status.term >= self.status.term:
            self.status = status
        if sign := sign_in(status):
            # The reporting replica was away and has just returned, so it has not heard
            # from the others yet. Do not report the others as away.
            if status.node_id in self._away:
                sign = f"{status.node_id} was away"
            elif 2 * len(away := _away_in(status)) < len(status.members):
                self._away.update(away)
            self.trouble(sign, now_s)
        self._applied = {one.node_id: one.index or 0 for one in status.members}

    def end(self, now_s: float) -> Fault | None:
        """If all replicas are back, end the current fault and return it."""
        fault, applied = self.current, min(self._applied.values(), default=0)
        quiet_s = QUIET_S if self._replaced <= self._away else STOP_S
        if not fault or now_s < self._sign_s + quiet_s or applied < self._sign_index:
            return None
        fault.seconds = max(0.0, round(self._sign_s - fault.at_seconds, 1))
        self.ended.append(fault)
        self.current, self._replaced, self._away = None, set(), set()
        return fault


def sign_in(status: Cluster) -> str:
    """Describe a sign of a fault in this status, or return '' if there is none."""
    # A replica that is behind or isolated has no reliable view of the others.
    if not status.caught_up:
        return f"{status.node_id} was away"
    if 2 * len(away := _away_in(status)) >= len(status.members):
        return f"{status.node_id} heard no majority"
    if not status.hears_leader:
        return f"{status.node_id} heard no leader"
    return f"{listed(away)} {'were' if away[1:] else 'was'} away" if away else ""


def _away_in(status: Cluster) -> list[str]:
    return [
        one.node_id
        for one in status.members
        if not (one.connected and one.votes)
        or (one.contact_age_ms or 0) > SILENT_MS
        or _NOT_BACK.intersection(one.degraded or ())
    ]
