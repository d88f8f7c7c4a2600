"""High-water marks: how far each replica's log on disk once reached.

A disk that is restored from an old image lacks the entries that its replica
acknowledged, and the votes that it cast, after the image was made. Only the replica's
peers can detect this. So each replica tells its peers every second how far its synced
log reaches. The peers save this mark to a file, and send it back to that replica in
every hello (see `rollback`).

The file is kept on a best-effort basis. If it is missing, damaged, of another cluster
or of a newer version, the replica starts without marks. Damage is reported, since the
disk may also corrupt other files.
"""

from collections.abc import Callable, Collection
from typing import NamedTuple

import msgspec

from cluster.ports import Files, Report, Worker
from cluster.raft.wire import Count
from cluster.storage import small_file

FILE = "high-water"
FORMAT = 1
# If a replica finds its high-water file damaged at startup, ``ClusterView.degraded``
# shows this problem code for DAMAGE_SHOWN_S.
HIGH_WATER_DAMAGED = "high_water_damaged"
DAMAGE_SHOWN_S = 3_600.0


class HighWater(NamedTuple):
    """A replica's term and the last entry of its log, as synced to its disk."""

    term: Count
    last_term: Count
    last_index: Count

    @property
    def end(self) -> tuple[int, int]:
        """The (term, index) of the last entry. A newer log has a greater tuple."""
        return self.last_term, self.last_index

    def is_beyond(self, other: HighWater) -> bool:
        """True if this mark has a newer log or a higher term than ``other``."""
        return self.end > other.end or self.term > other.term

    def joined(self, other: HighWater | None) -> HighWater:
        """Merge two marks: return the higher term, and the newer end of the log."""
        if other is None:
            return self
        return HighWater(max(self.term, other.term), *max(self.end, other.end))


class Remembered(msgspec.Struct, frozen=True, array_like=True):
    """The content of the high-water file: how far the peers' logs once reached."""

    format: int
    cluster_id: str
    marks: dict[str, HighWater]


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Remembered)


def read(files: Files, cluster_id: str) -> Remembered | None:
    """Return the saved marks; None if the file has no usable ones for this cluster.

    Raises small_file.Damaged.
    """
    content = small_file.read(files, FILE)
    if content is None:
        return None
    try:
        found = _decoder.decode(content)
    except msgspec.MsgspecError, UnicodeDecodeError:  # A newer version wrote the file.
        return None
    is_ours = found.format == FORMAT and found.cluster_id == cluster_id
    return found if is_ours else None


def write(files: Files, remembered: Remembered) -> None:
    """Replace the high-water file durably. Raises OSError."""
    small_file.write(files, FILE, _encoder.encode(remembered))


class HighWaterMarks:
    """Tracks how far each peer's log has reached (its mark), and saves that.

    Invariant: a mark never decreases, so a replica that has lost part of its log cannot
    make its peers forget how far that log once reached.
    """

    def __init__(
        self,
        remembered: Remembered | None,
        files: Files,
        worker: Worker,
        *,
        save_every_s: float,
        content: Callable[[dict[str, HighWater]], Remembered],
        report: Report,
        damaged_s: float | None = None,
    ) -> None:
        """Start with the marks in ``remembered``, which were read from the file.

        The callback ``content(marks)`` builds the record that is saved to the file.
        ``damaged_s`` is the time at which the file was found damaged, or None if it was
        not.
        """
        self._damaged_s = damaged_s
        self._marks = {} if remembered is None else dict(remembered.marks)
        self._files = files
        self._worker = worker
        self._save_every_s = save_every_s
        self._content = content
        self._report = report
        self._saved = remembered
        self._is_saving = self._has_failed = False
        self._next_s = 0.0

    def was_damaged(self, now_s: float) -> bool:
        """True if the high-water file was found damaged in the last DAMAGE_SHOWN_S."""
        return self._damaged_s is not None and now_s - self._damaged_s < DAMAGE_SHOWN_S

    def reached(self, peer: str, mark: HighWater) -> None:
        """Note how far the synced log of ``peer`` reaches."""
        self._marks[peer] = mark.joined(self._marks.get(peer))

    def of(self, peers: Collection[str]) -> dict[str, HighWater]:
        """Return the known high-water marks of these peers."""
        return {peer: mark for peer, mark in self._marks.items() if peer in peers}

    def save_if_due(self, now_s: float) -> None:
        """Write changed marks to the file, at most once per ``save_every_s``."""
        if now_s >= self._next_s:
            self._next_s = now_s + self._save_every_s
            self.save()

    def save(self) -> None:
        """Write the high-water file if its content has changed."""
        content = self._content(self._marks)
        if self._is_saving or content == self._saved or not content.cluster_id:
            return
        self._is_saving = True

        def saved(_: None) -> None:
            self._is_saving = self._has_failed = False
            self._saved = content

        self._worker.submit(lambda: write(self._files, content), saved, self._failed)

    def _failed(self, error: BaseException) -> None:
        # Not fatal: the marks in memory are still used, and the next attempt may
        # succeed.
        self._is_saving = False
        if not self._has_failed:
            self._has_failed = True
            event = "could not write down how far the peers' logs reach"
            self._report(event, {"error": str(error)})
