"""Transfers the leadership if the leader's own disk is what makes writes slow.

Each write waits for the leader's disk sync. The followers sync the same entries at the
same time, so the timing of their acks shows how their disks compare with the leader's.
This works whichever release the followers run.

The leader hands over only if a majority of the voters are followers with much faster
disks. Otherwise the successor would also have to wait for a slow disk. After the
handover, no majority is much faster than the successor, so the leadership does not move
back.
"""

from collections.abc import Callable

from cluster.ports import Report
from cluster.raft import library
from cluster.raft.core import RaftCore
from cluster.raft.journal import RaftJournal
from cluster.raft.log_writer import SLOW_SYNC_S, LogWriter
from cluster.raft.transport import RaftTransport

# A follower counts as much faster than the leader if its ack arrives within this
# fraction of the duration of the leader's own sync.
FASTER_SHARE = 1 / 3
# The leader hands over only after this many slow syncs in a row, so that a brief stall
# of its disk does not cost it the leadership.
SLOW_IN_A_ROW = 8
# A replica transfers its leadership because of a slow disk at most once in this time.
# The leader's extra load may be what slows the disk. Without this limit, the leadership
# would then keep moving from replica to replica.
AGAIN_AFTER_S = 300.0


class SlowLeader:
    """Detects that the leader's disk is much slower than its followers' disks.

    After a sync on the leader, it checks how much earlier the followers acknowledged
    the same entries.
    """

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
        """``leave(successors)`` starts a leadership transfer to one of these peers."""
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
        """Compare the sync that has just ended with the followers' acks.

        Call this before ``RaftTransport.on_synced``, which consumes those acks.
        """
        if self._journal.durable_index == self._synced_index:
            return  # The sync wrote no entries, so there is nothing to compare.
        self._synced_index = self._journal.durable_index
        now_s, took_s = library.now_s(), self._writer.last_sync_s
        successors = self._faster_majority(now_s, took_s)
        self._slow_in_a_row = self._slow_in_a_row + 1 if successors else 0
        if self._slow_in_a_row < SLOW_IN_A_ROW or now_s < self._again_from_s:
            return
        self._again_from_s = now_s + AGAIN_AFTER_S
        fields: dict[str, object] = {"sync_ms": round(took_s * 1000)}
        self._report("this disk is slow, so the leader hands over", fields)
        # Stop appending entries for a moment, because a follower can take over only if
        # it has our whole log. Under load, new entries would keep coming, and no
        # follower would ever have acknowledged the newest one.
        self._core.hold_proposals(2 * self._writer.expected_s())
        self._leave(successors)

    def _faster_majority(self, now_s: float, took_s: float) -> tuple[str, ...]:
        """Return the voters whose disks were much faster than ours in the last sync.

        Returns an empty tuple unless our sync was slow, and those voters form a
        majority without us.
        """
        if took_s <= SLOW_SYNC_S or not self._core.is_leader:
            return ()
        voters = self._core.quorum.voters
        early = self._transport.synced_before(now_s - (1 - FASTER_SHARE) * took_s)
        faster = tuple(voter for voter in voters if voter in early)
        return faster if 2 * len(faster) > len(voters) + 1 else ()
