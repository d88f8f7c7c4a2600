"""The follower's side of a snapshot transfer.

The received pieces are written to a file, which is verified and then installed. There
is at most one transfer; a newer offer replaces it. Files are written in the bulk worker
only. Wrong data from a peer ends the transfer, and a disk error ends this process.

The sender never resends a piece. Without an ack it waits for SILENCE_S, and then offers
the snapshot again. The receiver avoids that wait in two cases:

1. An offer can arrive while our own connection to the sender is down. We keep the last
   unsent ack, and send it when that connection is up again.
2. After a repeated offer, the sender may either restart or continue the transfer, and
   we cannot tell which. So we keep the partial file, and acknowledge duplicate pieces
   again.
"""

from collections.abc import Callable
from dataclasses import dataclass

from cluster.ports import Worker
from cluster.raft.wire import Message, SnapshotAck, SnapshotOffer, SnapshotPiece
from cluster.storage.exhaustion import lacking
from cluster.storage.incoming_snapshot import IncomingSnapshot
from cluster.storage.snapshot_file import SnapshotMeta
from cluster.storage.snapshots import SnapshotStore

# After the disk had no room for a received snapshot, offers are ignored for this long.
FULL_PAUSE_S = 10.0


@dataclass(slots=True)
class _Transfer:
    peer: str
    offer: SnapshotOffer
    file: IncomingSnapshot
    received_bytes: int = 0
    whole: bool = False


class SnapshotReceiver:
    """Receives a snapshot from the leader, and has it installed.

    ``is_known(index, term)`` is true if this replica has the offered state already.

    ``install`` gets a verified snapshot. ``installed`` must be called once that
    snapshot has replaced the state.
    """

    def __init__(
        self,
        store: SnapshotStore,
        worker: Worker,
        send: Callable[[str, Message], bool],
        *,
        is_known: Callable[[int, int], bool],
        install: Callable[[SnapshotMeta], None],
        now_s: Callable[[], float],
        failed: Callable[[BaseException], None],
    ) -> None:
        self._store = store
        self._worker = worker
        self._send = send
        self._is_known = is_known
        self._install = install
        self._failed = failed
        self._now_s = now_s
        self._transfer: _Transfer | None = None
        self._also_offered: set[tuple[str, int]] = set()
        self._unsent: dict[str, SnapshotAck] = {}
        self._not_before_s = 0.0
        # For the metrics: the number of transfers that ended because of wrong data or a
        # full disk.
        self.rejected = 0

    def on_offer(self, peer: str, offer: SnapshotOffer, cluster_id: str) -> None:
        """Ask for the snapshot, or answer that it is not needed."""
        if self._is_known(offer.index, offer.snapshot_term):
            self._ack(peer, SnapshotAck(offer.index, 0, finished=True))
            return
        transfer = self._transfer
        if transfer is not None:
            if transfer.whole:
                # The received snapshot is being verified or installed. If a new leader
                # offers a snapshot meanwhile, that leader sends no appends until we
                # answer. So remember the offer, and answer it once this transfer ends.
                self._also_offered.add((peer, offer.index))
                return
            if (transfer.peer, transfer.offer) == (peer, offer):
                self._ack(peer, SnapshotAck(offer.index, 0, finished=False))
                return
            if (transfer.peer, transfer.offer.index) == (peer, offer.index):
                # The same peer has made a new offer with the same index. Drop the old
                # transfer, but do not send the usual "finished" ack for it. An ack
                # names its transfer only by the index, so the peer would think that the
                # new transfer has finished.
                self._drop(transfer)
            else:
                self._abandon(transfer)
        if self._now_s() < self._not_before_s:
            return
        file = self._store.receiver(
            cluster_id=cluster_id,
            index=offer.index,
            term=offer.snapshot_term,
            size_bytes=offer.size_bytes,
        )
        self._transfer = _Transfer(peer, offer, file)
        self._ack(peer, SnapshotAck(offer.index, 0, finished=False))

    def on_piece(self, peer: str, piece: SnapshotPiece) -> None:
        """Add a piece to the file; acknowledge it once it is written."""
        transfer = self._transfer
        if (
            transfer is None
            or transfer.peer != peer
            or transfer.offer.index != piece.index
            or transfer.received_bytes < piece.offset
            or transfer.whole
        ):
            return  # The piece belongs to a transfer that has ended.

        def written(_: None) -> None:
            if self._transfer is transfer and not transfer.whole:
                offset = piece.offset + len(piece.data)
                self._ack(peer, SnapshotAck(piece.index, offset, finished=False))

        if piece.offset < transfer.received_bytes:
            # This piece is a duplicate. Queue its ack behind the worker's other jobs,
            # since the worker may not have written the original piece yet.
            self._worker.submit(lambda: None, written, self._failed)
            return
        transfer.received_bytes += len(piece.data)
        transfer.whole = transfer.received_bytes >= transfer.offer.size_bytes
        self._worker.submit(
            lambda: transfer.file.append(piece.offset, piece.data),
            written,
            lambda error: self._ended_badly(transfer, error),
        )
        if transfer.whole:
            self._worker.submit(
                transfer.file.finish,
                self._install,
                lambda error: self._ended_badly(transfer, error),
            )

    def installed(self) -> None:
        """End the transfer. Call this once the snapshot has replaced the state."""
        transfer, self._transfer = self._transfer, None
        if transfer is not None:
            self._answer_finished(transfer)

    def _answer_finished(self, transfer: _Transfer) -> None:
        """Send a "finished" ack for this transfer, and for offers that came meanwhile.

        The ack tells a leader to go back to sending appends. If we still lack entries,
        that leader offers a snapshot again.
        """
        offers = {(transfer.peer, transfer.offer.index), *self._also_offered}
        self._also_offered.clear()
        for peer, index in sorted(offers):
            self._ack(peer, SnapshotAck(index, 0, finished=True))

    def _ended_badly(self, transfer: _Transfer, error: BaseException) -> None:
        if lacking(error):
            self._not_before_s = self._now_s() + FULL_PAUSE_S
        elif not isinstance(error, ValueError):
            self._failed(error)
            return
        self.rejected += 1
        if self._transfer is transfer:
            self._abandon(transfer)

    def _abandon(self, transfer: _Transfer) -> None:
        self._drop(transfer)
        self._answer_finished(transfer)

    def _drop(self, transfer: _Transfer) -> None:
        self._transfer = None
        self._worker.submit(transfer.file.abort, lambda _: None, self._failed)

    def _ack(self, peer: str, ack: SnapshotAck) -> None:
        self._unsent.pop(peer, None)
        if not self._send(peer, ack):
            self._unsent[peer] = ack

    def on_connected(self, peer: str) -> None:
        """Send the ack that has waited for the connection to ``peer``."""
        if peer in self._unsent:
            self._ack(peer, self._unsent[peer])

    def on_disconnected(self, peer: str) -> None:
        """Drop an incomplete transfer from ``peer``."""
        transfer = self._transfer
        if transfer is not None and transfer.peer == peer and not transfer.whole:
            self._abandon(transfer)
