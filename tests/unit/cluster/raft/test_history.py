"""Two logs with different committed writes are told apart by their terms."""

import pytest

from cluster.entry import NO_OP, LogEntry
from cluster.raft.history import MAX_RUNS, History, Run


def log(*terms: int, first: int = 1, by: str = "a") -> list[LogEntry]:
    """Return entries of these terms; ``by`` is the process that proposed them."""
    entries = []
    for index, term in enumerate(terms, first):
        is_first = index == first or terms[index - first - 1] != term
        entries.append((NO_OP if is_first else f"{by}{index}".encode(), index, term))
    return entries


# Beyond the end of each log.
ENDS = 99
WHOLE = log(0, 1, 1, 1, 2, 2)


@pytest.mark.parametrize(
    ("other", "commit_index", "contradicts"),
    [
        (WHOLE, ENDS, False),
        (WHOLE[:3], ENDS, False),
        (log(0, 1, 1, 3, 3), ENDS, True),
        # Ours from index 4 on is a tail that a newer leader replaces.
        (log(0, 1, 1, 3, 3), 3, False),
        # Term 2 began at the same index, under another leader.
        (log(0, 1, 1, 1) + log(2, 2, first=5, by="b"), 4, True),
        # It began at another index.
        (log(0, 1, 1, 2, 2), 3, True),
        # Nothing is known of the common part.
        (log(3, 3, first=20), ENDS, False),
        # A compacted log that begins in the middle of a term.
        (log(1, 1, 2, 2, first=3), ENDS, False),
        (log(1, 3, 3, first=3), ENDS, True),
        ([], ENDS, False),
    ],
)
def test_logs_that_must_not_replace_each_other(
    other: list[LogEntry], commit_index: int, contradicts: bool
) -> None:
    ours, theirs = History(WHOLE), History(other)
    commit = min(commit_index, WHOLE[-1][1])
    their_commit = other[-1][1] if other else 0

    assert ours.contradicts(commit, theirs.runs, their_commit) is contradicts
    assert theirs.contradicts(their_commit, ours.runs, commit) is contradicts


def test_truncated_entries_are_forgotten() -> None:
    history = History(WHOLE)
    history.cut(5)
    assert history.runs == History(WHOLE[:4]).runs
    history.cut(3)

    assert history.runs == (Run(0, 1), Run(1, 2))


def test_a_compacted_log_learns_what_was_before() -> None:
    known = History(WHOLE).runs
    compacted = History(WHOLE[3:])
    compacted.extend_back(known, 3)

    assert compacted.runs == known


def test_it_learns_nothing_across_a_gap() -> None:
    """Between the two there may have been other terms."""
    later = log(7, 7, first=20)
    compacted = History(later)
    compacted.extend_back(History(WHOLE).runs, 6)

    assert compacted.runs == History(later).runs


def test_only_the_newest_terms_are_kept() -> None:
    history = History(log(*range(MAX_RUNS + 9)))

    assert len(history.runs) == MAX_RUNS
    assert history.runs[-1].term == MAX_RUNS + 8
