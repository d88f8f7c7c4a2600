"""Tracks the term, vote, commit index and last entry as records are applied.

The writer needs this state for the header of the next segment. Recovery compares the
state with the headers that it reads, and so detects lost records.
"""

from collections.abc import Iterable

from cluster.storage.records import Commit, EntryRecord, HardState, Record, Truncate
from cluster.storage.segment import SegmentHeader


class LogState:
    """Term, vote, commit index, and the end of the log.

    Invariant: ``_runs`` has one pair (first index, term) for each term in the log, in
    order, up to ``last_index``. For example, [(1, 1), (8, 3)] means that entries 1 to 7
    have term 1, and the rest term 3. This gives the term of the last entry after a
    truncation, without keeping the entries.
    """

    def __init__(self) -> None:
        self.term = 0
        self.voted_for: str | None = None
        self.commit_index = 0
        self.last_index = 0
        self._runs: list[tuple[int, int]] = []

    @classmethod
    def at_start_of(cls, header: SegmentHeader) -> LogState:
        """Return the state that a segment begins with."""
        state = cls()
        state.term, state.voted_for = header.term, header.voted_for
        state.commit_index = header.commit_index
        state.last_index = header.last_index
        if header.last_term:
            state._runs.append((header.last_index, header.last_term))
        return state

    def copy(self) -> LogState:
        """Return an independent copy."""
        state = LogState()
        state.term, state.voted_for = self.term, self.voted_for
        state.commit_index, state.last_index = self.commit_index, self.last_index
        state._runs = self._runs.copy()
        return state

    @property
    def last_term(self) -> int:
        """Term of the last entry; 0 if there is none, or it is unknown."""
        return self._runs[-1][1] if self._runs else 0

    def agrees_with(self, header: SegmentHeader) -> bool:
        """True if a segment's header records the same state as this object.

        Recovery uses this to check that a segment begins exactly where the previous
        segment has ended.
        """
        return (
            (header.term, header.voted_for) == (self.term, self.voted_for)
            and header.commit_index == self.commit_index
            and header.last_index == self.last_index
            # A last term of 0 means unknown, and matches any term.
            and (
                header.last_term == self.last_term
                or 0 in (header.last_term, self.last_term)
            )
        )

    def apply(self, records: Iterable[Record]) -> None:
        """Apply ``records``.

        Raises ValueError for an entry that is not the next one, or a truncation beyond
        the end.
        """
        runs = self._runs
        for record in records:
            if isinstance(record, EntryRecord):
                if record.index != self.last_index + 1:
                    raise ValueError(
                        f"entry {record.index} follows entry {self.last_index}"
                    )
                self.last_index = record.index
                if not runs or runs[-1][1] != record.term:
                    runs.append((record.index, record.term))
            elif isinstance(record, Commit):
                self.commit_index = record.index
            elif isinstance(record, HardState):
                self.term, self.voted_for = record.term, record.voted_for
            elif isinstance(record, Truncate):
                self._truncate(record.from_index)
            else:
                self.last_index = record.index
                runs[:] = [(record.index, record.term)]

    def forget_before(self, index: int) -> None:
        """Drop from ``_runs`` the terms whose entries are all before ``index``."""
        while len(self._runs) > 1 and self._runs[1][0] <= index:
            del self._runs[0]

    def _truncate(self, from_index: int) -> None:
        if not 1 <= from_index <= self.last_index + 1:
            raise ValueError(
                f"truncation from {from_index}, but the log ends at {self.last_index}"
            )
        self.last_index = from_index - 1
        while self._runs and self._runs[-1][0] >= from_index:
            self._runs.pop()
