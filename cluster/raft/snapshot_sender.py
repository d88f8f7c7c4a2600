"""The leader's side of a snapshot transfer, with flow control.

PySyncObj would send a snapshot inside its appends, as fast as it can read the file,
while the commit index keeps advancing. Here the snapshot has its own messages: the
leader offers it, the follower accepts, and at most WINDOW pieces are unacknowledged at
a time. Files are read in the bulk worker only.
"""

from collections.abc import Callable
from dataclasses import dataclass

from cluster.ports import ReadFile, Worker
from cluster.raft.wire import Message, SnapshotAck, SnapshotOffer, SnapshotPiece
from cluster.storage.snapshot_file import SnapshotMeta
from cluster.storage.snapshots import SnapshotStore

WINDOW = 4
# A transfer without an ack for this long is ended; the next offer starts a new one.
SILENCE_S = 10.0


@dataclass(slots=True)
class _Outgoing:
    index: int
    file: ReadFile
    size_bytes: int
    read_bytes: int = 0
    acked_bytes: int = 0
    heard_s: float = 0.0


class SnapshotSender:
    """Sends snapshots to followers, with at most one transfer per peer."""

    def __init__(
        self,
        store: SnapshotStore,
        worker: Worker,
        send: Callable[[str, Message], bool],
        *,
        piece_bytes: int,
        now_s: Callable[[], float],
        failed: Callable[[BaseException], None],
    ) -> None:
        self._store = store
        self._worker = worker
        self._send = send
        self._piece_bytes = piece_bytes
        self._now_s = now_s
        self._failed = failed
        self._active: dict[str, _Outgoing] = {}
        # The index of the last snapshot that each peer has accepted.
        self._accepted: dict[str, int] = {}
        # The number of finished transfers, for the metrics.
        self.sent = 0

    def is_receiving(self, peer: str) -> bool:
        """Whether a transfer to ``peer`` is under way."""
        outgoing = self._active.get(peer)
        if outgoing is None:
            return False
        if self._now_s() - outgoing.heard_s > SILENCE_S:
            self.stop(peer)
            return False
        return True

    def indexes(self, peer: str) -> list[int]:
        """Return the indexes of the snapshots that ``peer`` may end up installing.

        The peer will need the log entries after the snapshot that it installs. There
        are up to two candidates: the last snapshot that the peer accepted, and the one
        that we are offering now. They differ if installing a snapshot takes longer than
        SILENCE_S.
        """
        offered = [self._active[peer].index] if peer in self._active else []
        accepted = [self._accepted[peer]] if peer in self._accepted else []
        return accepted + offered

    def offer(self, peer: str, meta: SnapshotMeta, term: int) -> None:
        """Offer the snapshot to ``peer``, unless a transfer to it is under way."""
        if self.is_receiving(peer):
            return
        try:
            file = self._store.open_raw(meta)
        except OSError:
            # The snapshot file was just replaced, or no file descriptor is free. A
            # snapshot is offered again later.
            return
        outgoing = _Outgoing(meta.index, file, file.size(), heard_s=self._now_s())
        self._active[peer] = outgoing
        self._send(
            peer, SnapshotOffer(term, meta.index, meta.term, outgoing.size_bytes)
        )

    def on_ack(self, peer: str, ack: SnapshotAck) -> None:
        """Send the next pieces, or end the transfer if the peer has finished."""
        outgoing = self._active.get(peer)
        if outgoing is None or ack.index != outgoing.index:
            return
        outgoing.heard_s = self._now_s()
        outgoing.acked_bytes = max(outgoing.acked_bytes, ack.offset)
        if ack.finished:
            self.sent += 1
            self.stop(peer)
            return
        self._accepted[peer] = outgoing.index
        self._fill_window(peer, outgoing)

    def _fill_window(self, peer: str, outgoing: _Outgoing) -> None:
        window_bytes = WINDOW * self._piece_bytes
        while (
            outgoing.read_bytes < outgoing.size_bytes
            and outgoing.read_bytes - outgoing.acked_bytes < window_bytes
        ):
            offset = outgoing.read_bytes
            outgoing.read_bytes += min(self._piece_bytes, outgoing.size_bytes - offset)
            self._read(peer, outgoing, offset)

    def _read(self, peer: str, outgoing: _Outgoing, offset: int) -> None:
        def send(data: bytes) -> None:
            if self._active.get(peer) is outgoing:
                self._send(peer, SnapshotPiece(outgoing.index, offset, data))

        count = self._piece_bytes
        self._worker.submit(
            lambda: outgoing.file.read_at(offset, count), send, self._failed
        )

    def stop(self, peer: str) -> None:
        """End the transfer to ``peer``, if there is one."""
        outgoing = self._active.pop(peer, None)
        if outgoing is not None:
            # Close the file in the worker, after the reads that are still queued.
            self._worker.submit(outgoing.file.close, lambda _: None, self._failed)

    def stop_all(self) -> None:
        """End all transfers."""
        for peer in list(self._active):
            self.stop(peer)
