"""When a node needs a turn: now, because there is work, or at a certain time."""

import asyncio
from collections.abc import Callable

from cluster.raft.core import RaftCore
from cluster.raft.eligibility import Eligibility
from cluster.raft.journal import RaftJournal
from cluster.raft.leader_contact import LeaderContact
from cluster.raft.log_writer import LogWriter

# The resolution of the loop's timers.
SHORTEST_S = 0.001
# Often enough to notice a hanging disk, and to send keep-alives in time.
LONGEST_S = 0.05


class Schedule:
    """Looks for work in one replica's state; a look costs a tenth of a turn."""

    def __init__(
        self,
        core: RaftCore,
        journal: RaftJournal,
        writer: LogWriter,
        leader_contact: LeaderContact,
        eligibility: Eligibility,
    ) -> None:
        self._core = core
        self._eligibility = eligibility
        self._journal = journal
        self._writer = writer
        self._leader_contact = leader_contact

    def has_work(self) -> bool:
        """True if a turn would commit, apply, write or report something now.

        Also while the lead is to be handed over: that needs a moment in which a peer
        has the whole log.
        """
        return (
            self._has_entries_to_commit()
            or self._writer.is_due
            or self._leader_contact.has_changed
            or self._eligibility.is_leaving
        )

    def next_due_s(self, now_s: float) -> float:
        """Return when the next election or append is due.

        While this replica joins or leaves, a turn is always due.
        """
        core = self._core
        if (
            core.has_proposals
            or self._eligibility.is_leaving
            or not self._leader_contact.caught_up
        ):
            return now_s
        return core.next_append_s if core.is_leader else core.election_deadline_s

    def _has_entries_to_commit(self) -> bool:
        core = self._core
        commit = core.commit_index
        if core.is_leader:
            if core.quorum.majority_index() > commit:
                return True
            commit = min(commit, self._journal.durable_index)
        return commit > core.applied_index


class Timer:
    """A timer that can be moved to an earlier time. Calls ``ring`` once per ``set``."""

    def __init__(self, ring: Callable[[], None], *, tick_s: float) -> None:
        """``tick_s`` is the least by which it is moved."""
        self._ring = ring
        self._tick_s = tick_s
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._rings_at_s = 0.0

    def set(self, due_s: float, *, now_s: float) -> None:
        """Ring at ``due_s``, but within LONGEST_S."""
        self.stop()
        wait_s = min(max(due_s - now_s, SHORTEST_S), LONGEST_S)
        self._rings_at_s = now_s + wait_s
        self._timer = self._loop.call_later(wait_s, self._ring)

    def advance(self, due_s: float, *, now_s: float) -> None:
        """Ring earlier if ``due_s`` is at least a tick before the set time."""
        if due_s < self._rings_at_s - self._tick_s:
            self.set(due_s, now_s=now_s)

    def stop(self) -> None:
        """Do not ring."""
        if self._timer is not None:
            self._timer.cancel()
