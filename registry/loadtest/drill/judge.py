"""Checks a cluster's responses for violations of its guarantees. Does no I/O.

A write that got no response may still take effect at any later time. So only
acknowledged writes are checked. Each registration also gets a new id, so that such a
late write cannot affect a registration that we check.
"""

from collections import deque
from collections.abc import Collection
from typing import NamedTuple

# Clock rates may differ, so rely on a lease for only this share of its TTL.
SURE_SHARE = 0.95
KEPT_RENEWALS = 100


class Expected(NamedTuple):
    """What a consistent read must list, and what it may list, given earlier writes."""

    present: frozenset[int]
    possible: frozenset[int]
    next_number: int


class Writes:
    """Checks that consistent reads include all acknowledged writes.

    The drill's writes are numbered registrations with a lease of ``ttl_s``, and the
    removals of these registrations. If a read does not reflect an acknowledged write,
    the most recent read decides what went wrong:

    - If the most recent read does not reflect the write either, the write is *lost*.
    - If it does, the write is safe, and the earlier read was *stale*.
    """

    def __init__(self, ttl_s: float) -> None:
        self._sure_s = ttl_s * SURE_SHARE
        self._next_number = 0
        # Maps the number of each acknowledged registration to the time at which it was
        # sent, oldest first.
        self.present: dict[int, float] = {}
        self._unknown: set[int] = set()
        # The writes that any read has missed, by number and kind. The value is True if
        # the most recent read also missed the write.
        self._missed: dict[tuple[int, str], bool] = {}
        self.acknowledged = self.reads = 0

    def registering(self) -> int:
        """Assign a number to a registration that is about to be sent, and return it."""
        self._next_number += 1
        self._unknown.add(self._next_number)
        return self._next_number

    def registered(self, number: int, sent_s: float) -> None:
        """Record that the cluster has acknowledged a registration."""
        self._unknown.remove(number)
        self.present[number] = sent_s
        self.acknowledged += 1

    def removing(self) -> int:
        """Choose the oldest registration for removal, and return its number."""
        del self.present[number := next(iter(self.present))]
        self._unknown.add(number)
        return number

    def removed(self, number: int) -> None:
        """Record that the cluster has acknowledged a removal."""
        self._unknown.remove(number)
        self.acknowledged += 1

    def reading(self) -> Expected:
        """Return what a consistent read must list.

        Call this before the read is sent.
        """
        present = frozenset(self.present)
        return Expected(present, present | self._unknown, self._next_number + 1)

    def read(self, expected: Expected, listed: set[int], now_s: float) -> None:
        """Check the registration numbers that a consistent read has listed."""
        self.reads += 1
        for number in expected.present & self.present.keys():
            if now_s < self.present[number] + self._sure_s:
                self._note(number, "registration", is_missed=number not in listed)
        removed = {n for n in listed - expected.possible if n < expected.next_number}
        for number in removed | {n for n, kind in self._missed if kind == "removal"}:
            if number not in expected.possible and number < expected.next_number:
                self._note(number, "removal", is_missed=number in removed)

    def missed(self, *, is_lost: bool) -> list[tuple[int, str]]:
        """Return the acknowledged writes that some read did not reflect.

        With ``is_lost``, return those that the most recent read did not reflect either.
        Otherwise return those that showed up later, which means that a read was stale.
        """
        return [write for write, lost in self._missed.items() if lost == is_lost]

    def _note(self, number: int, kind: str, *, is_missed: bool) -> None:
        if is_missed or (number, kind) in self._missed:
            self._missed[number, kind] = is_missed


class Leases:
    """Detects leases that expire too early.

    Each expiry is compared with the renewals that precede it in the Raft log.
    """

    def __init__(self, ids: Collection[str], ttl_s: float) -> None:
        self._sure_s = ttl_s * SURE_SHARE
        # For each lease: the Raft index of each acknowledged renewal, and when that
        # renewal was sent.
        self._renewals = {
            one: deque[tuple[int, float]](maxlen=KEPT_RENEWALS) for one in ids
        }
        self._judged: set[tuple[str, int]] = set()
        # The leases that expired too early. Each item has the service id, and an upper
        # bound on the time between the last renewal and the expiry.
        self.early: list[tuple[str, float]] = []
        self.lost: list[str] = []
        self.renewals = 0

    def has_begun(self, service_id: str) -> bool:
        """True if the cluster has acknowledged the registration."""
        return bool(self._renewals[service_id])

    def renewed(self, service_id: str, index: int, sent_s: float) -> None:
        """Record that the cluster has acknowledged a renewal."""
        self._renewals[service_id].append((index, sent_s))
        self.renewals += 1

    def vanished(self, service_id: str, now_s: float) -> None:
        """Record that a heartbeat has found no registration.

        If the lease was still valid, the registration counts as lost. In any case, the
        instance must register again.
        """
        renewals = self._renewals[service_id]
        if now_s - renewals[-1][1] < self._sure_s:
            self.lost.append(service_id)
        renewals.clear()

    def expired(self, service_id: str, index: int, now_s: float) -> None:
        """Check whether a lease has expired too soon after its last renewal.

        The expiry was found in the service's history, at the log position ``index``. It
        happened at ``now_s`` or earlier.
        """
        if (service_id, index) not in self._judged:
            self._judged.add((service_id, index))
            before = [s for at, s in self._renewals.get(service_id, ()) if at < index]
            if before and now_s - max(before) < self._sure_s:
                self.early.append((service_id, now_s - max(before)))
