"""Summarizes a log by its terms, to detect logs that contradict each other.

Suppose that two of three disks are restored from old images. Their replicas can then
elect a leader and acknowledge writes, at indexes where the third replica has other
acknowledged writes. After that, neither log is allowed to replace the other. To detect
this, we check two things that Raft normally guarantees:

1. All committed entries of two replicas are the same, as far as both logs reach.
2. A term has one leader, which begins the term with an entry of its own. So in all
   logs, the entries of this term begin with the same entry, committed or not.

We describe a log as a sequence of *runs*, where a run is the range of entries of one
term. If the runs of two replicas break one of these rules, their logs have different
histories.

A restored cluster repeats the steps of the original cluster, so both histories may
begin the same term at the same index. To tell them apart, a run contains a checksum of
its second entry. That entry contains the unique id of the process that proposed it.
"""

import zlib
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from cluster.entry import LogEntry
from cluster.raft.wire import Count

# The most runs that a hello can hold. A run is a range of entries with the same term.
# Older runs are forgotten, and not compared.
MAX_RUNS = 64


class Run(NamedTuple):
    """Consecutive entries of one term.

    ``check`` is the CRC of the run's second entry, or 0 if that is unknown.
    """

    term: Count
    first_index: Count
    check: Count = 0


class History:
    """Summarizes a log as a list of runs. A run is a range of entries of one term.

    A run stays in the list even after a snapshot has replaced its entries. The oldest
    run may really have begun before its ``first_index``, which is just the earliest
    entry that we know of.
    """

    def __init__(self, log: Iterable[LogEntry] = ()) -> None:
        self._runs: list[Run] = []
        for command, index, term in log:
            self.added(command, index, term)

    def added(self, command: bytes, index: int, term: int) -> None:
        """Note an entry that was appended to the log."""
        runs = self._runs
        if not runs or runs[-1].term != term:
            runs.append(Run(term, index))
            del runs[:-MAX_RUNS]
        elif index == runs[-1].first_index + 1:
            runs[-1] = Run(term, index - 1, zlib.crc32(command) or 1)

    def cut(self, from_index: int) -> None:
        """Forget the entries from ``from_index`` on: they were truncated."""
        self._runs = list(_until(self._runs, from_index - 1))

    def reset(self, index: int, term: int) -> None:
        """Note that a snapshot up to ``index`` and ``term`` has replaced the log."""
        self._runs = [Run(term, index)]

    @property
    def runs(self) -> tuple[Run, ...]:
        """The log as runs (ranges of entries of one term), committed or not."""
        return tuple(self._runs)

    def until(self, index: int) -> tuple[Run, ...]:
        """Return the runs of the log up to the entry at ``index``."""
        return _until(self._runs, index)

    def extend_back(self, older: Sequence[Run], committed_index: int) -> None:
        """Add the runs from ``older`` that precede our own oldest run.

        ``older`` is the history of a peer or of a snapshot of the same cluster. Its
        entries are committed up to ``committed_index``.

        ``older`` may end before our history begins. We can still join the two if it
        ends in the same term in which our history begins. Terms never decrease in a
        log, so all entries in between must have that term, too.
        """
        if not self._runs:
            return
        first = self._runs[0]
        known = _until(older, min(committed_index, first.first_index))
        before = [run for run in known if run.first_index < first.first_index]
        if before and known[-1].term == first.term:
            is_start = known[-1].first_index == first.first_index
            rest = self._runs if is_start else self._runs[1:]
            self._runs = [*before, *rest][-MAX_RUNS:]

    def contradicts(
        self, commit_index: int, theirs: Sequence[Run], their_commit_index: int
    ) -> bool:
        """True if the logs contradict each other, so neither may replace the other."""
        if _have_two_leaders(self._runs, theirs):
            return True
        both = min(commit_index, their_commit_index)
        mine, other = _until(self._runs, both), _until(theirs, both)
        if not mine or not other:
            return False
        known_from = max(mine[0].first_index, other[0].first_index)
        return _since(mine, known_from) != _since(other, known_from)


def _have_two_leaders(mine: Sequence[Run], theirs: Sequence[Run]) -> bool:
    """True if the two logs show different leaders for the same term."""
    known = {run.term: run for run in mine}
    for other in theirs:
        run = known.get(other.term)
        if run is None:
            continue
        if run.first_index == other.first_index:
            if run.check and other.check and run.check != other.check:
                return True
        elif run is not mine[0] and other is not theirs[0]:
            return True
    return False


def _until(runs: Sequence[Run], index: int) -> tuple[Run, ...]:
    """Return the runs, truncated after the entry at ``index``."""
    return tuple(
        run if run.first_index < index else Run(run.term, run.first_index)
        for run in runs
        if run.first_index <= index
    )


def _since(runs: Sequence[Run], index: int) -> list[tuple[int, int]]:
    """Describe the log from ``index`` on, as one (term, first index) pair per run.

    The run that contains ``index`` is shown as beginning at ``index``. ``runs`` must
    contain that run, so its first run must not begin after ``index``.
    """
    covering = [run for run in runs if run.first_index <= index][-1]
    later = [run[:2] for run in runs if run.first_index > index]
    return [(covering.term, index), *later]
