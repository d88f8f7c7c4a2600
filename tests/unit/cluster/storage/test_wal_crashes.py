"""The log after a crash at any operation, with and without a power cut (I9)."""

import errno
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from random import Random

import pytest

from cluster.entry import NO_OP
from cluster.errors import DiskCorrupt
from cluster.identity import Identity
from cluster.storage.exhaustion import lacking
from cluster.storage.records import (
    Commit,
    EntryRecord,
    HardState,
    Reset,
    Truncate,
)
from cluster.storage.wal import Wal
from tests.support.examples import examples
from tests.support.simulation.files import SimFiles
from tests.unit.cluster.storage.crashes import Crash, Trip
from tests.unit.cluster.storage.samples import ALICE, SMALL, Model, entry, recover

# Dice rolls per crash point.
POWER_CUTS = examples(8)


def patiently(step: Callable[[], None]) -> None:
    """Do a step, again if the disk was full."""
    while True:
        try:
            return step()
        except OSError as error:
            if not lacking(error):
                raise


def run(files: SimFiles, models: list[Model]) -> None:
    """Recover and drive a log through all that it can do, one model per step done."""
    wal, _ = Wal.recover(files, SMALL)

    def done(model: Model) -> None:
        models.append(model)

    def write(*records: EntryRecord | Truncate | HardState | Commit | Reset) -> None:
        models.append(models[-1].after(*records))
        patiently(lambda: wal.write(records))
        models.append(models[-1])

    def identify(identity: Identity) -> None:
        done(replace(models[-1], identity=identity))
        patiently(lambda: wal.write_identity(identity))
        done(models[-1])

    def drop(index: int) -> None:
        done(replace(models[-1], floor=index))
        patiently(lambda: wal.drop_before(index))
        done(models[-1])

    identify(Identity("a"))
    identify(ALICE)
    write(EntryRecord(1, 0, NO_OP))
    write(HardState(1, "b"))
    for index in range(2, 12):
        write(entry(index), Commit(index - 1))
    write(Truncate(9), entry(9, 2), entry(10, 2))
    drop(7)
    for index in range(11, 20):
        write(HardState(index, None), entry(index, 2))
    write(Reset(40, 3), entry(41, 3), Commit(41))
    drop(40)
    for index in range(42, 47):
        write(entry(index, 3))
    wal.close()


def length() -> int:
    """Return how many operations an undisturbed run has."""
    trip = Trip(-1, Crash())
    run(SimFiles(trip), [Model()])
    return trip.count


def interrupted(at: int, error: BaseException) -> tuple[SimFiles, list[Model]]:
    """Return the disk of a run that ended at one operation, and what it had done."""
    files = SimFiles(Trip(at, error))
    models = [Model()]
    with pytest.raises(type(error)):
        run(files, models)
    files.on_operation = None
    return files, models


def check(files: SimFiles, models: list[Model]) -> Model:
    """Judge what a new process finds: all that was acknowledged, nothing invented.

    The last model but one was acknowledged; the last may have been under way.
    """
    found = recover(files)
    fitting = [model for model in models[-2:] if model.matches(found)]
    assert fitting, f"found {found}, expected one of {models[-2:]}"
    again = recover(files)
    assert (again.entries, again.torn_bytes) == (found.entries, 0)
    return fitting[0]


def write_on(files: SimFiles, model: Model) -> None:
    """Go on with the log, and find that too."""
    wal, found = Wal.recover(files, SMALL)
    if found.identity is None:
        wal.write_identity(ALICE)
        model = replace(model, identity=ALICE)
    following = entry(found.entries[-1][1] + 1 if found.entries else 1, 9)
    wal.write([following])
    files.power_cut(Random(0))
    assert model.after(following).matches(recover(files))


@pytest.mark.slow
def test_a_killed_process_loses_nothing_acknowledged() -> None:
    for at in range(1, length() + 1):
        files, models = interrupted(at, Crash())
        files.crash()
        write_on(files, check(files, models))


@pytest.mark.slow
def test_a_power_cut_loses_nothing_acknowledged() -> None:
    for at in range(1, length() + 1):
        for seed in range(POWER_CUTS):
            files, models = interrupted(at, Crash())
            files.power_cut(Random(at * 100 + seed))
            write_on(files, check(files, models))


@pytest.mark.slow
def test_a_full_disk_loses_nothing_acknowledged() -> None:
    """What it refused is repeated; then the power is cut, at once or later."""
    began = Trip(-1, Crash())
    Wal.recover(SimFiles(began), SMALL)
    rng = Random(1)
    for full in range(began.count + 1, length() + 1):
        full_at = range(full, full + rng.choice((1, 2, 5)))
        for later in (rng.randint(1, 3), rng.randint(4, 1_000)):
            files = SimFiles(Trip(full_at.stop + later, Crash(), full_at=full_at))
            models = [Model()]
            with suppress(Crash):
                run(files, models)
            files.on_operation = None
            files.power_cut(rng)
            write_on(files, check(files, models))


def test_a_missing_newest_segment_is_noticed_after_any_crash() -> None:
    """At the latest once a process has started again and ended."""
    for at in range(1, length() + 1, 3):
        files, models = interrupted(at, Crash())
        files.power_cut(Random(at))
        check(files, models)
        segments = [name for name in files.names() if name.startswith("wal-")]
        if len(segments) > 1:
            files.unlink(segments[-1])
            with pytest.raises(DiskCorrupt, match=f"{segments[-1]} is missing"):
                recover(files)


@pytest.mark.slow
def test_a_crash_while_recovering_loses_nothing_acknowledged() -> None:
    for at in range(1, length() + 1, 2):
        for recovery_at in range(1, 40):
            files, models = interrupted(at, Crash())
            files.power_cut(Random(at))
            files.on_operation = Trip(recovery_at, Crash())
            try:
                recover(files)
            except Crash:
                files.on_operation = None
                files.power_cut(Random(recovery_at))
                check(files, models)
            else:
                break


@pytest.mark.slow
def test_an_io_error_then_a_power_cut_loses_nothing_acknowledged() -> None:
    """A failed sync leaves bytes that only seem written.

    The process ends, the next one finds the last batch whole, and acknowledges it:
    it must really be on disk by then.
    """
    for at in range(1, length() + 1):
        files, models = interrupted(at, OSError(errno.EIO, "simulated"))
        files.crash()
        wal, found = Wal.recover(files, SMALL)
        wal.close()
        files.power_cut(Random(at))
        again = recover(files)

        assert any(model.matches(found) for model in models[-2:])
        assert (again.identity, again.entries) == (found.identity, found.entries)
        assert (again.term, again.voted_for) == (found.term, found.voted_for)
