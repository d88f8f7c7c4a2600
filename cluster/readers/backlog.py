"""Keeps the entries that a member has recently applied, for its read replicas.

The Raft log cannot serve this purpose. It also holds entries that are not committed,
and compaction may drop entries while a read replica is still loading the snapshot that
precedes them.
"""

from cluster.ledger import Ledger

# The approximate memory that a stored entry needs in addition to its own bytes.
OVERHEAD_BYTES = 200
# The target size of one message to a read replica. Entries are added to the message
# until it reaches this size.
MESSAGE_BYTES = 256 * 1024


class Backlog:
    """The most recently applied entries, up to a total of ``limit_bytes``.

    Invariant: it has every entry with ``first < index <= last``.
    """

    def __init__(self, ledger: Ledger, limit_bytes: int) -> None:
        self._ledger = ledger
        self._limit_bytes = limit_bytes
        self.restart()

    def restart(self) -> None:
        """Forget all entries, and begin at the ledger's present state."""
        self.first = self.last = self._ledger.index
        # Maps an index to its entry, and to the ledger's CRC after applying that entry.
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
        """Return the entries after ``index`` that fill one message, and their CRC.

        The CRC is the ledger's CRC after the last of these entries.
        """
        entries, size_bytes = [], 0
        while index < self.last and size_bytes < MESSAGE_BYTES:
            index += 1
            entries.append(entry := self._entries[index][0])
            size_bytes += len(entry) + OVERHEAD_BYTES
        return entries, self._entries[index][1]
