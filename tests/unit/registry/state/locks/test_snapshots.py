"""How locks stand in a snapshot."""

import gc

import pytest

from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code
from registry.state.catalog.rules import SchemaOf
from registry.state.keys import snapshot
from registry.state.keys.commands import Operation, Transact, Verb
from tests.unit.registry.state.locks.driver import LEAD, LockDriver, restored


def of_every_kind():
    log = LockDriver()
    log.register("anna", "ben")
    for name in ("held", "broken", LEAD):
        log.take(name)
    log.break_lock("broken")
    log.apply(Transact(operations=(Operation(Verb.SET, "key", b"secret"),)))
    return log


def parts(chunks):
    """Return the chunks of the catalog, of the locks and of the keys."""
    locks = next(at for at, c in enumerate(chunks) if snapshot.is_first_of_locks(c))
    keys = next(at for at, c in enumerate(chunks) if snapshot.is_first(c))
    return chunks[:locks], chunks[locks:keys], chunks[keys:]


def test_a_backup_without_keys_has_all_locks():
    log, other = of_every_kind(), LockDriver()

    other.restore(list(snapshot.without_keys(log.chunks())))

    assert parts(other.chunks())[:2] == parts(log.chunks())[:2]
    assert other.machine.keys_left_out == 1


def test_locks_alone_leave_no_keys_out():
    log = LockDriver()
    log.take("job")

    assert list(snapshot.without_keys(log.chunks())) == log.chunks()


def test_before_schema_12_a_snapshot_has_only_the_catalog_even_after_a_restore():
    log = LockDriver(SchemaOf.keys - 1)
    log.register("anna", tags=("leader",))

    for each in (log, restored(log.chunks(), SchemaOf.keys - 1)):
        assert each.chunks() == list(CatalogMachine.snapshot(each.machine))


DAMAGES = {
    "no header": lambda locks: locks[1:],
    "no holders": lambda locks: [locks[0], locks[2]],
    "no delays": lambda locks: locks[:2],
    "out of order": lambda locks: [locks[0], locks[2], locks[1]],
    "twice": lambda locks: locks * 2,
    "cut": lambda locks: [*locks[:2], locks[2][:-1]],
    "a leader without locks": lambda _locks: [],
}


@pytest.mark.parametrize("damage", DAMAGES.values(), ids=DAMAGES)
def test_a_damaged_snapshot_is_refused_and_changes_nothing(damage):
    catalog, locks, keys = parts(of_every_kind().chunks())
    other = LockDriver()
    other.take("own")
    before = other.chunks()

    with pytest.raises(ValueError, match=r"snapshot|chunk"):
        other.restore([*catalog, *damage(locks), *keys])

    assert other.chunks() == before


def test_a_snapshot_whose_leaders_are_not_the_holders_is_refused():
    log = of_every_kind()
    anna = parts(log.chunks())
    log.release(LEAD)
    vacant = parts(log.chunks())
    log.take(LEAD, "ben")
    ben = parts(log.chunks())

    for catalog, locks in ((anna, vacant), (vacant, anna), (anna, ben)):
        with pytest.raises(ValueError, match="not the holders"):
            LockDriver().restore([*catalog[0], *locks[1]])


def test_a_replaced_store_is_freed_with_later_entries():
    log = of_every_kind()
    former = log.store.sessions

    gc.disable()  # A replica's collector may never visit the store.
    try:
        log.restore(log.chunks())
    finally:
        gc.enable()

    assert former
    assert log.renew("held") is Code.OK
    assert not former
