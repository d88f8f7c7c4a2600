"""Lets a leader hand over if its disk alone makes the writes slow.

Each write waits for the leader's sync. The followers sync the same entries at the same
time, so their acks show how their disks compare, whatever their release.

The leader hands over only if the followers that are much faster form a majority without
it. Otherwise the successor would wait for a slow disk, too. The successor finds no such
majority, so the lead does not come back.
"""

from collections.abc import Callable

from cluster.ports import Report
from cluster.raft import library
from cluster.raft.core import RaftCore
from cluster.raft.journal import RaftJournal
from cluster.raft.log_writer import SLOW_SYNC_S, LogWriter
from cluster.raft.transport import RaftTransport

# A follower is much faster if its ack arrives within this share of our sync.
FASTER_SHARE = 1 / 3
# So many syncs in a row must be slow. A disk that only stutters keeps the lead.
SLOW_IN_A_ROW = 8
# A replica hands over at most once in this time, in case leading is what slows it down.
AGAIN_AFTER_S = 300.0


class SlowLeader:
    """Compares each sync of a leader with those of its followers."""

    def __init__(
        self,
        core: RaftCore,
        journal: RaftJournal,
        writer: LogWriter,
        transport: RaftTransport,
        *,
        leave: Callable[[tuple[str, ...]], None],
        report: Report,
    ) -> None:
        """``leave(successors)`` begins to hand the lead over to one of these."""
        self._core = core
        self._journal = journal
        self._writer = writer
        self._transport = transport
        self._leave = leave
        self._report = report
        self._synced_index = 0
        self._slow_in_a_row = 0
        self._again_from_s = 0.0

    def on_synced(self) -> None:
        """Judge the sync that has just ended, before the held acks are counted."""
        if self._journal.durable_index == self._synced_index:
            return  # It had no entries, so there is nothing to compare.
        self._synced_index = self._journal.durable_index
        now_s, took_s = library.now_s(), self._writer.last_sync_s
        successors = self._faster_majority(now_s, took_s)
        self._slow_in_a_row = self._slow_in_a_row + 1 if successors else 0
        if self._slow_in_a_row < SLOW_IN_A_ROW or now_s < self._again_from_s:
            return
        self._again_from_s = now_s + AGAIN_AFTER_S
        fields: dict[str, object] = {"sync_ms": round(took_s * 1000)}
        self._report("this disk is slow, so the leader hands over", fields)
        # Under load, no follower would ever be known to have the whole log.
        self._core.hold_proposals(2 * self._writer.expected_s())
        self._leave(successors)

    def _faster_majority(self, now_s: float, took_s: float) -> tuple[str, ...]:
        """Return the much faster voters if they are a majority, else none."""
        if took_s <= SLOW_SYNC_S or not self._core.is_leader:
            return ()
        voters = self._core.quorum.voters
        early = self._transport.synced_before(now_s - (1 - FASTER_SHARE) * took_s)
        faster = tuple(voter for voter in voters if voter in early)
        return faster if 2 * len(faster) > len(voters) + 1 else ()
