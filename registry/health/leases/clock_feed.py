"""Tells a replica's lease clock whether heartbeats can be accepted right now.

Heartbeats can be accepted if all of these are true: the replica has caught up; it has
just had a message from the leader (or, if it is the leader, from a majority); it has
applied its whole log, which shows that syncing and committing work; and it has disk
space.

On slow disks every commit takes long, and a clock that stopped for each commit would
never end a lease. So once slow commits are the norm, the clock keeps running during
them, and leases are extended by the time that a write takes.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial

from registry.health.leases.clock import LeaseClock
from registry.health.leases.postponement import Postponement
from registry.limits.overload import Overload
from registry.ports import Clock, ClusterView

EACH_S = 0.05
# The leader counts as silent if no message has come from it for this long. Its appends
# or keep-alives arrive every 50 ms. The value is three times USUAL_SILENCE_S, plus a
# margin.
HEARD_S = 0.35
USUAL_SILENCE_S = 0.1
COMMITS_S = 0.25
# After USUAL_COUNT slow commits within USUAL_WITHIN_S, we assume a slow disk, and such
# commits no longer stop the lease clock.
USUAL_COUNT, USUAL_WITHIN_S = 3, 30.0
# A commit that takes longer than this always counts as an outage, even on a slow disk.
SLOWEST_COMMIT_S = 2.5
# A replica that is low on disk space refuses writes. In a cluster of one replica, no
# write can then succeed.
DISK_LOW = "disk_low"


class LeaseClockFeed:
    """Starts and stops the lease clock. Runs in the background on every replica."""

    def __init__(
        self,
        lease_clock: LeaseClock,
        clock: Clock,
        view: Callable[[], ClusterView],
        overload: Overload | None = None,
    ) -> None:
        self.postponement = Postponement(overload or Overload())
        self._lease_clock = lease_clock
        self._clock = clock
        self._view = view
        self._applied_index = -1
        self._moved_s = 0.0
        # The end time and the duration of each of the last slow commits.
        self._slow: deque[tuple[float, float]] = deque(maxlen=USUAL_COUNT)
        self._term: int | None = None
        self._commit_index = 0
        # When the leader last committed an entry, which proves that it had a majority.
        self._committed_s = 0.0

    async def run(self) -> None:
        """Call ``observe`` periodically, until cancelled."""
        while True:
            self.observe()
            await asyncio.sleep(EACH_S)

    def observe(self) -> None:
        now_s, view = self._clock.now_s(), self._view()
        self._lease_clock.postpone(now_s, partial(self.postponement.takes, view, now_s))
        # Progress is measured by the applied index. The commit index would not do: it
        # can advance before an entry is on this replica's disk.
        if view.applied_index != self._applied_index:
            self._applied_index = view.applied_index
            self._note_commit(now_s)
            self._moved_s = now_s
        if view.applied_index >= view.last_index:
            self._moved_s = now_s
        stalled_s = now_s - self._moved_s
        silent_s = _silent_s(view)
        able = (
            view.caught_up
            and view.leader is not None
            and stalled_s < COMMITS_S + self._lease_clock.write_s
            and silent_s < HEARD_S
            and DISK_LOW not in view.degraded
        )
        if view.term != self._term:
            if self._term is not None:
                # The former leader may have lost its majority, but kept sending Raft
                # messages to this replica. So assume that the outage began at that
                # leader's last commit, which is the last evidence of a majority.
                able, silent_s = False, max(silent_s, now_s - self._committed_s)
            self._term, self._commit_index = view.term, view.commit_index
        elif view.commit_index > self._commit_index:
            self._commit_index, self._committed_s = view.commit_index, now_s
        unnoticed_s = max(stalled_s, silent_s - USUAL_SILENCE_S)
        self._lease_clock.observe(now_s, able=able, unnoticed_s=unnoticed_s)

    def _note_commit(self, now_s: float) -> None:
        """Record how long the last commit took, and estimate the time of a write.

        If slow commits are the norm, ``LeaseClock.write_s`` is set to the duration of
        two commits, which is how long a write takes. Otherwise it is set to 0.
        """
        slow, took_s = self._slow, now_s - self._moved_s
        if COMMITS_S <= took_s <= SLOWEST_COMMIT_S:
            slow.append((now_s, took_s))
        recent = [took_s for at_s, took_s in slow if now_s - at_s < USUAL_WITHIN_S]
        is_usual = len(recent) == USUAL_COUNT
        self._lease_clock.write_s = 2 * min(recent) if is_usual else 0.0


def _silent_s(view: ClusterView) -> float:
    """Return how long this replica has not heard from the leader.

    On the leader, return how long it has not heard from a majority.
    """
    if view.role != "leader":
        # Without a leader, this is the time since the last leader fell silent.
        return float("inf") if view.contact_age_s is None else view.contact_age_s
    ages_s = [
        0.0
        if member.node_id == view.node_id
        else float("inf")
        if member.contact_age_s is None
        else member.contact_age_s
        for member in view.voters
    ]
    return sorted(ages_s)[len(ages_s) // 2]
