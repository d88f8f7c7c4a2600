"""What the commands on locks do."""

import pytest

from cluster.offline import RESTORED_BEYOND
from registry.model import LockEnd
from registry.state.catalog.commands import SCHEMA, Deregister
from registry.state.catalog.outcomes import Code
from registry.state.catalog.rules import SchemaOf
from registry.state.keys.commands import DestroySession, RenewSession
from registry.state.locks.machine import EVERY_LOCK
from tests.unit.registry.state.locks.driver import LEAD, NOW_MS, LockDriver, restored


@pytest.fixture
def log():
    driver = LockDriver()
    driver.register("anna", "ben")
    assert driver.take("job") is driver.take(LEAD) is Code.OK
    return driver


@pytest.mark.parametrize("name", ["job", LEAD])
def test_a_released_lock_passes_on_with_a_higher_fence(log, name):
    first = log.fence(name)

    assert log.take(name, "ben") is Code.KEY_LOCKED
    assert log.release(name, "ben") is Code.NOT_HELD
    assert log.renew(name, "ben") is Code.FOREIGN_SESSION
    assert log.release(name) is log.take(name, "ben") is Code.OK
    assert log.fence(name) > first
    assert log.release(name) is Code.NOT_HELD


def test_a_repeated_take_renews_unless_its_terms_differ(log):
    fence = log.fence("job")

    assert log.take("job") is Code.OK
    held = log.store.sessions["job"]
    assert (held.created_at, held.renewed_at) == (fence, log.index << 8)
    assert log.take("job", ttl_s=2.0) is Code.SESSION_ID_TAKEN
    assert log.take(LEAD, service_id="ben") is Code.SESSION_ID_TAKEN
    assert log.store.sessions["job"] == held


def test_an_expiry_spares_a_lock_that_was_renewed_meanwhile(log):
    silent = (("job", log.fence("job")),)
    log.renew("job")

    log.expire(silent=silent)
    assert log.take("job", "ben") is Code.KEY_LOCKED
    log.expire(silent=(("job", log.store.sessions["job"].renewed_at),))
    assert log.take("job", "ben") is Code.OK


def test_a_late_expiry_spares_later_grants_and_their_delays(log):
    seen = log.index
    for name in ("job", LEAD):
        log.release(name)
        log.take(name, "ben")
    log.break_lock("job")

    log.expire(seen, failed=(LEAD,), delays=("job",))

    assert log.take(LEAD) is Code.KEY_LOCKED
    assert log.take("job") is Code.LOCK_DELAYED


def test_only_the_leader_ends_the_delay_of_a_broken_lock(log):
    fence = log.fence("job")

    assert log.break_lock("job", fence - 1) is Code.NOT_HELD
    assert log.break_lock("job", fence) is Code.OK
    assert log.break_lock("job", fence) is Code.UNCHANGED
    assert log.renew("job") is Code.UNKNOWN_SESSION
    assert log.release("job") is Code.NOT_HELD
    assert log.take("job") is log.take("job", "ben") is Code.LOCK_DELAYED
    log.expire(delays=("job",))
    assert log.take("job", "ben") is Code.OK
    assert log.break_lock("job", fence) is Code.NOT_HELD


def test_a_leader_that_is_not_listed_can_hand_over_by_its_release(log):
    log.apply(Deregister(service_id="anna", at_ms=0))
    log.expire(failed=(LEAD,))

    assert log.release(LEAD, "ben") is Code.NOT_HELD
    assert log.take(LEAD, "ben") is Code.LOCK_DELAYED
    assert log.release(LEAD) is log.take(LEAD, "ben") is Code.OK


def test_a_break_holds_for_a_lead_that_has_just_ended(log):
    fence = log.fence(LEAD)
    log.expire(failed=(LEAD,))

    assert log.break_lock(LEAD, fence) is Code.OK
    assert log.release(LEAD) is Code.NOT_HELD
    assert log.take(LEAD, "ben") is Code.LOCK_DELAYED


def test_only_an_instance_of_the_service_can_lead(log):
    log.register("carl", name="web")
    log.release(LEAD)

    assert log.take(LEAD, "carl") is log.take(LEAD, "absent") is Code.NOT_LISTED


def test_a_full_store_refuses_new_locks_but_no_renewal_and_no_election(log):
    log.machine.locks.max_locks = 2
    log.register("carl", name="web")

    assert log.take("more") is Code.TOO_MANY_SESSIONS
    assert log.take("job") is log.take("leader:web", "carl") is Code.OK


def test_the_commands_of_sessions_do_not_reach_locks(log):
    assert log.apply(RenewSession(session_id="job")) is Code.UNKNOWN_SESSION
    assert log.apply(DestroySession(session_id="job")) is Code.UNCHANGED
    assert "job" in log.store.sessions


@pytest.mark.parametrize("now_ms", [NOW_MS, 60_000], ids=["today", "in 1970"])
def test_a_restore_ends_and_delays_all_locks_and_fences_grow(log, now_ms):
    backup = log.chunks()
    log.index += 10_000_000
    log.take("later")

    new = restored(backup, now_ms=now_ms)

    assert new.machine.catalog.elections.get("db").end is LockEnd.RESTORED
    assert new.renew("job") is Code.UNKNOWN_SESSION
    assert new.release("job") is Code.NOT_HELD
    assert {new.take(name) for name in ("job", "later", LEAD)} == {Code.LOCK_DELAYED}
    new.expire(delays=(EVERY_LOCK,))
    assert new.take("later", "ben") is Code.OK
    assert new.fence("later") > log.fence("later")


@pytest.mark.parametrize("schema", [SchemaOf.keys - 1, SCHEMA])
def test_each_restore_delays_once_even_if_its_backup_knows_no_lock(schema):
    backup = LockDriver(schema).chunks()
    for minute in range(2):
        new = restored(backup, schema, NOW_MS + minute * 60_000)
        new.machine.agreed(SCHEMA)
        assert new.take("job") is Code.LOCK_DELAYED
        new.expire(delays=(EVERY_LOCK,))

        restarted, backup, schema = LockDriver(), new.chunks(), SCHEMA
        restarted.restore(backup)
        assert not restarted.store.delays


def test_the_upgrade_of_a_cluster_that_was_never_restored_delays_nothing():
    log = LockDriver(SchemaOf.keys - 1)
    log.index = RESTORED_BEYOND - 10
    log.register("anna")

    log.machine.agreed(SCHEMA)

    assert log.take("job") is Code.OK


def test_locks_count_among_the_records_that_the_collector_leaves_alone(log):
    assert log.machine.records == 4
