"""LogWriter: one sync at a time, the next one takes what has gathered."""

import asyncio
import errno
from random import Random
from typing import Any, cast

import pytest

from cluster.entry import NO_OP
from cluster.identity import Identity
from cluster.ports import Links, Surroundings
from cluster.raft import library
from cluster.raft.journal import RaftJournal
from cluster.raft.log_writer import LogWriter
from cluster.storage.records import EntryRecord, Record
from tests.scenarios.support_hands import Died, HandClock, HandWorker, die
from tests.support.simulation.files import SimFiles
from tests.support.simulation.virtual import virtually

SLOW_S = 0.3


class Log:
    """A log writer, and the log that it writes."""

    def __init__(self) -> None:
        self.clock = HandClock()
        library.install(self.clock.now_s)
        self.journal = RaftJournal([(NO_OP, 1, 0)], 0, None, 1)
        self.written: list[list[Record]] = []
        self.identities: list[Identity] = []
        self.durable_when_told: list[int] = []
        self.error: Exception | None = None
        self.is_closed = False
        self.reports: list[str] = []
        self.worker = HandWorker()
        self.worker.eager = False
        surroundings = Surroundings(
            files=SimFiles(),
            log_worker=self.worker,
            bulk_worker=HandWorker(),
            links=cast("Links", None),
            random=Random(0),
            fatal=die,
            report=lambda event, _: self.reports.append(event),
        )
        self.writer = LogWriter(
            self.journal, cast("Any", self), surroundings, self.told, slow_s=SLOW_S
        )

    def told(self) -> None:
        """Note how far the journal was when the owner was told."""
        self.durable_when_told.append(self.journal.durable_index)

    def write(self, records: list[Record]) -> None:
        """Stand for the log's files."""
        if self.error is not None:
            raise self.error
        self.written.append(records)

    def write_identity(self, identity: Identity) -> None:
        """Stand for the log's files."""
        self.identities.append(identity)

    def close(self) -> None:
        """Stand for the log's files."""
        self.is_closed = True

    def add(self, index: int) -> None:
        """Add an entry."""
        self.journal.add(b"\0", index, 1)


def test_records_of_one_sync_gather_while_the_former_runs() -> None:
    log = Log()
    log.writer.write()
    for index in (2, 3, 4):
        log.add(index)
        log.writer.write()
    assert len(log.worker.jobs) == 1
    log.worker.release()
    assert len(log.written) == 1
    log.writer.write()
    log.worker.release()

    entries = [record for record in log.written[1] if isinstance(record, EntryRecord)]
    assert [entry.index for entry in entries] == [2, 3, 4]
    assert log.writer.syncs == 2


def test_nothing_is_synced_when_nothing_waits() -> None:
    log = Log()
    log.writer.write()
    log.worker.release()
    log.writer.write()

    assert not log.worker.jobs
    assert log.writer.syncs == 1


def test_the_callback_comes_after_the_journal_is_updated() -> None:
    log = Log()
    log.add(2)
    log.writer.write()
    assert log.journal.durable_index == 0
    log.worker.release()

    assert log.durable_when_told == [2]


def test_what_is_added_during_a_sync_is_not_covered_by_it() -> None:
    log = Log()
    log.writer.write()
    log.add(2)
    log.worker.release()

    assert log.durable_when_told == [1]
    assert log.journal.has_pending


def test_the_duration_of_the_present_sync_is_known() -> None:
    log = Log()
    assert log.writer.busy_s() == 0.0
    log.writer.write()
    log.clock.advance(0.2)
    assert log.writer.busy_s() == pytest.approx(0.2, abs=0.01)
    log.worker.release()

    assert log.writer.busy_s() == 0.0
    assert log.writer.last_sync_s == pytest.approx(0.2, abs=0.01)
    assert log.writer.slow_syncs == 0


def test_slow_syncs_are_counted() -> None:
    log = Log()
    log.writer.write()
    log.clock.advance(SLOW_S + 0.01)
    log.worker.release()

    assert log.writer.slow_syncs == 1


def test_a_failed_write_ends_the_replica() -> None:
    log = Log()
    log.error = OSError(5, "Input/output error")
    log.writer.write()

    with pytest.raises(Died, match=r"the disk failed: .*Input/output error"):
        log.worker.release()
    assert log.durable_when_told == []
    assert log.journal.durable_index == 0


def test_a_lack_of_memory_is_not_blamed_on_the_disk() -> None:
    log = Log()
    log.error = MemoryError()
    log.writer.write()

    with pytest.raises(Died, match="no memory is left"):
        log.worker.release()


def test_a_full_disk_is_reported_and_the_write_repeated() -> None:
    log = Log()
    log.error = OSError(errno.ENOSPC, "No space left on device")
    log.writer.write()
    log.worker.release()
    log.clock.advance(40.0)
    log.writer.repeat()
    assert log.writer.lacks == "disk_full"
    assert log.writer.busy_s() > 40.0
    assert log.writer.hanging_s() < 1.0  # The disk answers.
    assert log.durable_when_told == []
    log.error = None
    log.worker.release()
    log.writer.repeat()

    assert log.writer.lacks == ""
    assert log.durable_when_told == [1]
    assert log.reports == [
        "the log cannot be written now",
        "the log can be written again",
    ]


def test_an_identity_is_written_after_earlier_records() -> None:
    log, done = Log(), []
    log.writer.write()
    log.writer.write_identity(Identity("a"), lambda: done.append(len(log.written)))
    assert done == []
    log.worker.release()

    assert done == [1]
    assert log.identities == [Identity("a")]


@virtually
async def test_waiting_ends_when_all_that_was_there_is_on_disk() -> None:
    log = Log()
    log.writer.write()
    log.add(2)
    waiting = asyncio.get_running_loop().create_task(log.writer.wait_synced())
    await asyncio.sleep(0.01)
    log.worker.release()
    log.add(3)
    assert not waiting.done()
    await asyncio.sleep(0.01)
    log.worker.release()
    await asyncio.wait_for(waiting, 1.0)

    assert log.journal.durable_index >= 2


def test_closing_closes_the_file() -> None:
    log = Log()
    log.writer.close()

    assert log.is_closed
