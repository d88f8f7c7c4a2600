"""Holds back outgoing messages until what they promise is on this replica's disk.

1. A message with a vote, a term or an ack relies on the records that the journal had
   when the message was made. So it is sent only after all those records are synced.
2. Appends are sent at once, so that the followers' syncs overlap with the leader's own.
3. The exception is a leader that is the only voter: its appends wait for its own sync.
   Raft needs the leader's term to be on the disks of a majority, and also each entry
   before it is committed. With several voters, the protocol ensures both. With one
   voter, both depend on the leader's disk alone.
4. If a follower's ack is waiting for a slow sync, the follower sends an extra ack at
   once. The extra ack confirms no entry, and just tells the leader that the follower is
   alive. This works whichever release the leader runs.

The messages of one tick are sent at the end of the tick, so that an append with entries
can replace an earlier empty append to the same peer.
"""

from collections import deque
from collections.abc import Callable

from cluster.raft.journal import RaftJournal
from cluster.raft.wire import (
    Ack,
    Append,
    Forward,
    ForwardAnswer,
    Message,
    RequestVote,
    TimeoutNow,
)

# These messages promise nothing about our disk, so they need not wait for a sync.
_PROMISE_NOTHING = (Forward, ForwardAnswer, TimeoutNow)

# The most messages that may wait for a disk sync. Beyond that number, the oldest are
# dropped, and Raft sends them again later.
MAX_HELD = 10_000


class Outbox:
    """Passes messages to ``put(peer, message)`` when they may be sent.

    The messages that wait for a disk sync keep their order.
    """

    # Returns True while a disk sync is slow but does not hang. `RaftNode` sets this
    # callback and ``on_vote_request``.
    is_sync_slow: Callable[[], bool] = staticmethod(lambda: False)
    # Called with the election's term, just before a vote request is sent.
    on_vote_request: Callable[[int], None] = staticmethod(lambda _: None)

    def __init__(
        self, journal: RaftJournal, put: Callable[[str, Message], bool]
    ) -> None:
        self._journal = journal
        self._put = put
        self._held: deque[tuple[int, str, Message]] = deque()
        self._gathered: dict[str, list[Message]] | None = None

    @property
    def _is_lone(self) -> bool:
        """True if the cluster has only one voter.

        Appends must then wait for our own disk sync (rule 3 at the top of this file).
        """
        return self._journal.member_lists.is_lone

    def send(self, peer: str, message: Message) -> bool:
        """Send an append now, or at the end of the tick; False if not connected."""
        if self._is_lone:
            return self.send_when_synced(peer, message)
        return self._send(peer, message)

    def _send(self, peer: str, message: Message) -> bool:
        if self._gathered is None:
            return self._put(peer, message)
        queue = self._gathered.setdefault(peer, [])
        if type(message) is Append and queue:
            former = queue[-1]
            if type(former) is Append and not former.entries:
                queue[-1] = message
                return True
        queue.append(message)
        return True

    def send_when_synced(self, peer: str, message: Message) -> bool:
        """Send ``message`` once all records that the journal has now are on disk.

        The message types in _PROMISE_NOTHING do not depend on our disk. They are sent
        without waiting, unless the cluster has only one voter.
        """
        mark = self._journal.mark
        if type(message) in _PROMISE_NOTHING and not self._is_lone:
            return self._send(peer, message)
        if mark <= self._journal.synced_mark and not self._held:
            return self._send(peer, message)
        if type(message) is Ack and self.is_sync_slow():
            alive = Ack(message.term, message.next_index, False, False, message.seq)
            self._send(peer, alive)
        self._held.append((mark, peer, message))
        if len(self._held) > MAX_HELD:
            self._held.popleft()
        return True

    def forget(self, peer: str) -> None:
        """Drop the queued messages for a peer whose process has ended.

        The peer's next process may run an older version that does not understand them.
        """
        self._held = deque(held for held in self._held if held[1] != peer)

    def begin_tick(self) -> None:
        """Keep all messages until ``end_tick``."""
        self._gathered = {}

    def end_tick(self) -> None:
        """Send the messages of this tick."""
        gathered, self._gathered = self._gathered, None
        for peer, messages in (gathered or {}).items():
            for message in messages:
                self._put(peer, message)

    def on_synced(self) -> None:
        """More records are on disk: send the messages that waited for them."""
        synced = self._journal.synced_mark
        while self._held and self._held[0][0] <= synced:
            _, peer, message = self._held.popleft()
            if type(message) is RequestVote:
                self.on_vote_request(message.term)
            self._put(peer, message)
