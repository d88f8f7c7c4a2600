"""Sends log entries to the followers, with flow control.

At most WINDOW_BYTES of entries may be unacknowledged per follower. PySyncObj has no
such limit: within one tick, it sends all entries that a follower lacks. If they
overflow the send buffer, the connection is closed and everything is sent again, so a
follower that is far behind never catches up. Here each ack makes room for more entries.
Empty appends (heartbeats) are not limited.
"""

from collections import deque
from collections.abc import Callable

from cluster.entry import LogEntry
from cluster.raft.journal import RaftJournal
from cluster.raft.outbox import Outbox
from cluster.raft.wire import Append

WINDOW_BYTES = 4 * 1024 * 1024
MESSAGE_BYTES = 1024 * 1024
ENTRY_OVERHEAD_BYTES = 32


class Appends:
    """Sends appends, and counts the unanswered ones of each follower.

    ``offer_snapshot(peer)`` is called if the log no longer has the entries that the
    peer lacks. ``is_receiving(peer)`` is true while a snapshot is being sent to that
    peer.
    """

    def __init__(
        self,
        journal: RaftJournal,
        outbox: Outbox,
        *,
        offer_snapshot: Callable[[str], None],
        is_receiving: Callable[[str], bool],
    ) -> None:
        # The sequence number of the last append that was sent.
        self.seq = 0
        self._journal = journal
        self._outbox = outbox
        self._offer_snapshot = offer_snapshot
        self._is_receiving = is_receiving
        self._unanswered: dict[str, deque[tuple[int, int]]] = {}
        self._unanswered_bytes: dict[str, int] = {}

    def send(
        self, peer: str, next_index: int, term: int, commit_index: int, *, alive: bool
    ) -> int:
        """Send entries from ``next_index`` on, and return the peer's new next index.

        Sending stops once WINDOW_BYTES of entries are unacknowledged. If ``alive`` is
        true and no entry can be sent, an empty append goes out as a heartbeat.
        """
        journal = self._journal
        sent = False
        if next_index <= journal.first_index:
            self._offer_snapshot(peer)
            # We have dropped the entries that the peer needs. Until it has the
            # snapshot, send it only empty appends, as if its log were as long as ours.
            # The peer's ack to such an append says which entry it really needs next. We
            # then move its next index back to that entry.
            next_index = journal.last_index + 1
        elif not self._is_receiving(peer):
            while next_index <= journal.handed_index and self._has_room(peer):
                entries = self._slice(next_index)
                self._put(peer, next_index, term, commit_index, entries)
                next_index += len(entries)
                sent = True
        if alive and not sent:
            self._put(peer, next_index, term, commit_index, [])
        return next_index

    def _slice(self, first: int) -> list[LogEntry]:
        log = self._journal.log
        start = end = first - log[0][1]
        stop = self._journal.handed_index + 1 - log[0][1]
        size = 0
        while end < stop:
            size += len(log[end][0]) + ENTRY_OVERHEAD_BYTES
            if end > start and size > MESSAGE_BYTES:
                break
            end += 1
        return log[start:end]

    def _put(
        self,
        peer: str,
        next_index: int,
        term: int,
        commit_index: int,
        entries: list[LogEntry],
    ) -> None:
        prev_term = self._journal.term_at(next_index - 1)
        if prev_term is None:
            message = f"the next index {next_index} of {peer} is beyond the log"
            raise RuntimeError(message)
        self.seq += 1
        append = Append(
            term, commit_index, next_index - 1, prev_term, self.seq, entries
        )
        self._outbox.send(peer, append)
        if entries:
            size = sum(len(command) + ENTRY_OVERHEAD_BYTES for command, _, _ in entries)
            queue = self._unanswered.setdefault(peer, deque())
            queue.append((entries[-1][1], size))
            self._unanswered_bytes[peer] = self._unanswered_bytes.get(peer, 0) + size

    def _has_room(self, peer: str) -> bool:
        return self._unanswered_bytes.get(peer, 0) < WINDOW_BYTES

    def answered(self, peer: str, next_index: int) -> None:
        """Note that the peer has acknowledged all entries before ``next_index``."""
        queue = self._unanswered.get(peer)
        while queue and queue[0][0] < next_index:
            self._unanswered_bytes[peer] -= queue.popleft()[1]

    def forget(self, peer: str) -> None:
        """Stop counting the unacknowledged appends to ``peer`` against WINDOW_BYTES.

        Call this when the connection to the peer has changed, or when we restart
        sending from another index. In both cases, the earlier appends will not be
        acknowledged.
        """
        self._unanswered.pop(peer, None)
        self._unanswered_bytes.pop(peer, None)
