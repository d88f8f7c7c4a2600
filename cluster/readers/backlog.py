"""The entries that a member has lately applied, for its read replicas. Pure.

The Raft log does not suit: it also holds entries that are not committed, and a snapshot
shortens it while a read replica still loads that state.
"""

from cluster.ledger import Ledger

# Roughly what the table needs for an entry, besides its bytes.
OVERHEAD_BYTES = 200
# A message ends with the entry that exceeds this size.
MESSAGE_BYTES = 256 * 1024


class Backlog:
    """Invariant: it has each applied entry after ``first``, up to ``last``."""

    def __init__(self, ledger: Ledger, limit_bytes: int) -> None:
        self._ledger = ledger
        self._limit_bytes = limit_bytes
        self.restart()

    def restart(self) -> None:
        """Forget all entries, and begin at the ledger's present state."""
        self.first = self.last = self._ledger.index
        # By index, the entry and the CRC after it.
        self._entries = {self.first: (b"", self._ledger.crc)}
        self._size_bytes = OVERHEAD_BYTES

    def add(self, entry: bytes) -> None:
        """Keep the entry that the ledger has just applied, and drop the oldest ones."""
        self.last += 1
        self._entries[self.last] = entry, self._ledger.crc
        self._size_bytes += len(entry) + OVERHEAD_BYTES
        while self._size_bytes > self._limit_bytes and self.first < self.last - 1:
            self._size_bytes -= len(self._entries.pop(self.first)[0]) + OVERHEAD_BYTES
            self.first += 1

    def after(self, index: int) -> tuple[list[bytes], int]:
        """Return the next entries after ``index``, and the CRC that follows them."""
        entries, size_bytes = [], 0
        while index < self.last and size_bytes < MESSAGE_BYTES:
            index += 1
            entries.append(entry := self._entries[index][0])
            size_bytes += len(entry) + OVERHEAD_BYTES
        return entries, self._entries[index][1]
