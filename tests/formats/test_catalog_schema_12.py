"""What schema 12 writes over a snapshot of schema 11.

Missing files are written by ``python -m tests.formats.test_catalog_schema_12``.
"""

import zlib
from pathlib import Path
from typing import get_args

import msgspec

from registry.model import Bar, CheckFinding, CheckState, Copy, NamedCheck, Status
from registry.replication.state_machine import ReplicatedCatalog
from registry.routing.traffic import instance_rows
from registry.state.catalog import commands, outcomes
from registry.state.catalog.expiring import Retention
from registry.state.catalog.failovers.failovers import StoredFailover
from registry.state.catalog.outages.declarations import Contact
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import Policy, Route, Share, Subset
from registry.state.catalog.policies.policy_history import Release, ReleasePhase
from registry.state.catalog.snapshots import snapshot
from registry.state.keys import commands as key_commands
from registry.state.keys.commands import Operation, Transact, Verb
from registry.state.keys.records import LockDelay, Pair, Session, Terms, Tie
from registry.state.locks import commands as lock_commands
from registry.state.locks.limits import elected_service
from tests.support.one_by_one import apply_one
from tests.support.oracles import catalog_invariants, key_invariants, lock_invariants
from tests.support.random_links import remote_copy
from tests.support.registrations import register_command

FOLDER = Path(__file__).parent / "catalog_schema_12"
LOG, SNAPSHOT = FOLDER / "log.msgpack", FOLDER / "snapshot.msgpack"
FORMER = FOLDER.with_name("catalog_schema_11") / "snapshot.msgpack"
AT_MS, FIRST_INDEX = 1_800_000_000_000, 500
CRASH = "crashed: exit code 3"
USUAL = {"host": "10.0.12.1", "at_ms": AT_MS, "ttl_seconds": 30.0}
V2_CALLS = commands.VersionCounts("v2", 4, 1, {-3: 1, 20: 3}, 8)
V2_ROWS = b"\x95\xa2v2\x91\xa4h:80\x91\x04\x91\x01\x91\x82\xfd\x01\x14\x03"


def _end(service_id, crashed=""):
    return commands.Deregister(service_id=service_id, crashed=crashed, at_ms=AT_MS)


def _crashes(name, **fields):
    crash = _end(name, "exit code 3")
    return (
        register_command(name, name, rights=(), **USUAL, **fields),
        msgspec.structs.replace(crash, schema=commands.needing(crash)),
    )


def _report(expected, **fields):
    report = commands.SyncReport(
        kind="files", holder="host-1", ttl_seconds=60.0, client="team", **fields
    )
    command = commands.ReportSync(
        name="narrow", report=report, expected=expected, at_ms=AT_MS
    )
    return msgspec.structs.replace(command, schema=commands.needing(command))


def _copy(name):
    copy = Copy("narrow", f"file {name}.yaml", "digest", "")
    return register_command(
        f"copy-{name}", name, rights=(), schema=10, copy=copy, fence=(TERM, 1), **USUAL
    )


def _set_policy(name, policy, **fields):
    return commands.SetPolicy(name=name, policy=policy, at_ms=AT_MS, **fields)


SHARES = (Share(Subset("v1"), 90.0), Share(Subset("v2"), 10.0))
SPLIT = Policy(routes=(Route(split=SHARES),))
RELEASE = Release("v2", ReleasePhase.RUNNING, AT_MS, AT_MS)
TERM = FIRST_INDEX << 8
LOST = commands.Unrenewed(("lost",), TERM, AT_MS, 60.0)
BEFORE = (
    _report(0),
    _copy("kept"),
    _copy("lost"),
    register_command(
        "early",
        "CART",
        rights=(),
        schema=7,
        annotations=(("eureka", '{"app": "BASKET"}'),),
        **USUAL,
    ),
    register_command("db-1", "db", rights=(), tags=("primary",), **USUAL),
    # The snapshot has a tombstone of another service under each of these ids.
    register_command("unused", "db", rights=(), **USUAL),
    _set_policy("ruled", SPLIT, by="ignored"),
)
AFTER = (
    register_command("job", "db", rights=(), **USUAL),
    register_command("dotted", "primary.db", rights=(), **USUAL),
    register_command("barred", "Db", rights=(), **USUAL),
    register_command("permitted", "DB", rights=("d*",), **USUAL),
    register_command("later", "Basket", rights=(), **USUAL),
    register_command("barred", "Db", rights=None, keeps_bars=True, **USUAL),
    register_command("gone-1", "gone", rights=(), tags=("blue",), **USUAL),
    _end("gone-1"),
    _copy("waits"),
    register_command("itself", "waits", rights=(), **USUAL),
    _report(
        commands.SAME_CLIENT,
        unrenewed=(LOST,),
        source_error="403",
        is_partial=True,
        rights=("kept", "waits"),
    ),
    commands.ReserveNames(
        name="narrow",
        fence=(TERM, 2),
        owners=(("kept", "prod"), ("lost", "prod")),
        at_ms=AT_MS,
    ),
    commands.ReleaseName(name="narrow", service="lost", to="test", at_ms=AT_MS),
    commands.EndSync(
        schema=12,
        name="narrow",
        expected=TERM,
        removes_record=False,
        only_unrenewed=True,
        at_ms=AT_MS,
    ),
    register_command(
        "noted",
        "noted",
        rights=(),
        schema=7,
        checks=(NamedCheck("reported", id="ttl"),),
        **USUAL,
    ),
    commands.ReportCheck(
        service_id="noted",
        finding=CheckFinding("ttl", CheckState.FAILING, "no report yet"),
        at_ms=AT_MS,
    ),
    *_crashes("held") * 2,
    commands.Lapse(term_seconds=180, before=1_000 << 8, at_ms=AT_MS),
    *_crashes("flapping", metadata={"owner": "shop", "runbook": "wiki/shop"}) * 3,
    register_command("hopping", "hopping", **USUAL | {"at_ms": AT_MS - 5_000}),
    _end("hopping", "exit code 3"),
    *_crashes("nightly", metadata={"registry-expect": 0}),
    commands.NoteVersions(
        versions=(commands.ServiceCounts("noted", 30_000, AT_MS, (V2_CALLS,), 20_000),),
        instances=(commands.InstanceCounts("noted", 30_000, V2_ROWS, 20_000),),
        at_ms=AT_MS,
    ),
    commands.NoteLooks(looks=(("gone", 1_000),), at_ms=AT_MS),
    commands.Expect(name="db", instances=3, at_ms=AT_MS),
    _set_policy("released", SPLIT, by="ci", release=RELEASE),
    _set_policy("released", None, is_automatic=True),
    _set_policy("released", SPLIT, by="anna", release=RELEASE, restores=TERM),
    _set_policy("ruled", None, by="anna"),
)
FINALIZED = FIRST_INDEX + len(BEFORE)

TERMS = Terms(
    lasts_s=20.0,
    lock_delay_s=15.0,
    deletes_keys=True,
    ties=(Tie("db-1"), Tie("noted", "ttl")),
    owner="anna",
    name="leader of db",
    node="host-1",
    ttl_text="10s",
    node_checks=("serfHealth",),
    service_checks=("ttl",),
    checks=("serfHealth", "ttl"),
)
FLAGS = 2**64 - 1
SESSIONS = ("lives", "destroyed", "silent", "failed")


def _at(place):
    """Return the position of a command in ``OF_KEYS``, or behind it."""
    return (FINALIZED + len(AFTER) + place) << 8


OF_KEYS = (
    *[
        key_commands.OpenSession(session_id=s, terms=TERMS, at_ms=AT_MS)
        for s in SESSIONS
    ],
    Transact(
        operations=(
            *[Operation(Verb.LOCK, f"lock/{s}", b"me", session_id=s) for s in SESSIONS],
            Operation(Verb.LOCK, "free", session_id="lives"),
            *[Operation(Verb.SET, key) for key in ("a", "b", "tree/a", "some/a")],
            Operation(Verb.SET_IF, "grün", b"\x00\xff", FLAGS),
        ),
        client="anna",
        ticket=b"ticket",
    ),
    Transact(
        operations=(
            Operation(Verb.GET, "a"),
            Operation(Verb.GET_OR_EMPTY, "absent"),
            Operation(Verb.GET_TREE, "tree/"),
            Operation(Verb.CHECK_POSITION, "a", position=_at(4)),
            Operation(Verb.CHECK_SESSION, "free", session_id="lives"),
            Operation(Verb.CHECK_ABSENT, "absent"),
            Operation(Verb.UNLOCK, "free", b"left", session_id="lives"),
            Operation(Verb.DELETE, "a"),
            Operation(Verb.DELETE_IF, "b", position=_at(4)),
            Operation(Verb.DELETE_TREE, "tree/"),
            Operation(Verb.DELETE_SOME, "some/"),
        )
    ),
    key_commands.RenewSession(session_id="lives", client="anna"),
    key_commands.DestroySession(
        session_id="destroyed", client="ben", writable=("lock/*",)
    ),
    key_commands.ExpireSessions(
        silent=(("lives", _at(0)), ("silent", _at(2))),
        failed=("failed",),
        delays=("destroyed",),
    ),
)

LOCKS_AT = len(OF_KEYS)


def _take(name, service_id="", **fields):
    ties = (Tie(service_id, listed_in=elected_service(name)),) if service_id else ()
    terms = Terms(15.0, ties=ties, owner="anna/id", name="host-1")
    return lock_commands.TakeLock(session_id=name, terms=terms, at_ms=AT_MS, **fields)


OF_LOCKS = (
    *map(_take, ("held", "released", "broken", "silent", "waited")),
    _take("leader:db", "db-1", rights=("db",)),
    _take("leader:kept", "copy-kept"),
    lock_commands.RenewLock(session_id="held", client="anna/id"),
    lock_commands.ReleaseLock(name="released", owner="anna/id", at_ms=AT_MS),
    lock_commands.BreakLock(name="broken", fence=_at(LOCKS_AT + 2), at_ms=AT_MS),
    lock_commands.BreakLock(name="waited", fence=_at(LOCKS_AT + 4), at_ms=AT_MS),
    lock_commands.ExpireLocks(
        silent=(("held", _at(LOCKS_AT)), ("silent", _at(LOCKS_AT + 3))),
        failed=("leader:kept",),
        delays=("waited",),
        seen=_at(LOCKS_AT + 10) >> 8,
        at_ms=AT_MS,
    ),
)


def _link(datacenter, order):
    report = commands.SyncReport(
        kind="datacenter", holder="a", ttl_seconds=60.0, failover=("f*",), order=order
    )
    name = f"@{datacenter}"
    return commands.ReportSync(
        schema=12, name=name, report=report, expected=0, at_ms=AT_MS
    )


LINKS_AT = LOCKS_AT + len(OF_LOCKS)
NORTH, WEST = (_at(LINKS_AT), 1), (_at(LINKS_AT + 1), 1)
OF_LINKS = (
    _link("north", 2),
    _link("west", 1),
    remote_copy("far-1@north", "far", "10.0.0.1", NORTH),
    remote_copy("far-1@west", "far", "10.0.0.1", WEST, tags=("leader", "v2")),
    remote_copy("far-2@west", "far", "10.0.0.2", WEST, status=Status.DRAINING),
    remote_copy("db-1@west", "db", USUAL["host"], WEST),
)
EVERY = (*BEFORE, *AFTER, *OF_KEYS, *OF_LOCKS, *OF_LINKS)


def _read(path):
    return msgspec.msgpack.decode(path.read_bytes(), type=list[bytes])


def _restored(path):
    machine = ReplicatedCatalog()
    list(machine.restore(iter(_read(path))))
    return machine


def _schema_of(machine):
    header = next(iter(machine.snapshot()))
    return msgspec.msgpack.decode(header, type=snapshot.Header).schema


def _upgraded():
    machine = _restored(FORMER)
    for index, command in enumerate(_read(LOG), FIRST_INDEX):
        if index == FINALIZED:
            assert _schema_of(machine) == 11
            list(machine.restore(iter(list(machine.snapshot()))))
        machine.agreed(11 if index < FINALIZED else 12)
        assert outcomes.decode(apply_one(machine, index << 8, command)).code is Code.OK
        machine.applied(index)
    return machine


def test_the_commands_of_schema_12_keep_their_meaning():
    log, first = _read(LOG), len(BEFORE) + len(AFTER)
    decoded = [
        *map(commands.decode, log[:first]),
        *map(key_commands.decode, log[first : first + LOCKS_AT]),
        *map(lock_commands.decode, log[first + LOCKS_AT : first + LINKS_AT]),
        *map(commands.decode, log[first + LINKS_AT :]),
    ]

    assert decoded == list(EVERY)


def test_the_sample_has_every_command_and_verb_of_keys():
    operations = [op for c in OF_KEYS for op in getattr(c, "operations", ())]

    assert set(map(type, OF_KEYS)) == set(get_args(key_commands.AnyKeyCommand))
    assert {operation.verb for operation in operations} == set(Verb)


def test_the_sample_has_every_command_of_locks():
    assert set(map(type, OF_LOCKS)) == set(get_args(lock_commands.AnyLockCommand))


def test_the_codes_of_keys_keep_their_numbers():
    """The ledger stores outcomes in its snapshots."""
    names = (
        "KEY_CHANGED KEY_LOCKED LOCK_DELAYED NOT_HELD UNKNOWN_SESSION FOREIGN_SESSION"
        " SESSION_ID_TAKEN TOO_MANY_KEYS TOO_MANY_KEY_BYTES TOO_MANY_SESSIONS"
        " TOO_MANY_HELD_KEYS TOO_MANY_TOUCHED NOT_LISTED"
    )

    assert (Code.UNKNOWN_KEY, Code.KEY_EXISTS) == (21, 22)
    assert [Code[name] for name in names.split()] == list(range(23, 36))


def test_the_rows_of_instances_keep_their_meaning():
    rows = instance_rows.packed("v2", [("h:80", V2_CALLS)])
    # Schema 14 has appended a column, which older versions ignore.
    assert msgspec.msgpack.decode(rows) == [*msgspec.msgpack.decode(V2_ROWS), []]
    assert instance_rows.unpacked(V2_ROWS) == instance_rows.unpacked(rows)
    assert instance_rows.unpacked(zlib.compress(V2_ROWS)).addresses == ["h:80"]


def test_the_log_leads_to_the_stored_snapshot():
    machine = _upgraded()

    assert (
        list(machine.snapshot())
        == list(_restored(SNAPSHOT).snapshot())
        == _read(SNAPSHOT)
    )
    assert _schema_of(machine) == 12


def test_the_stored_snapshot_keeps_its_meaning():
    machine = _restored(SNAPSHOT)
    catalog = machine.catalog

    catalog_invariants.check(machine.state)
    ids = ("early", "dotted", "barred", "permitted", "later")
    early, dotted, barred, permitted, later = map(catalog.registration, ids)
    assert early.bars == permitted.bars == ()
    assert dotted.bars == (Bar("primary.db", "DNS", "db"),)
    assert barred.bars == (Bar("Db", "", "db"),)
    assert later.bars == (Bar("Basket", "", "basket"),)
    assert catalog.claims.seniors_of("dB") == ["db", "DB"]
    assert catalog.claims.seniors_of("blue.gone", "DNS") == ["gone"]
    assert catalog.substitutes("unused") == ()
    (kept,) = catalog.substitutes("job")
    assert catalog.tombstones.get(kept).registration.name == "job"
    assert catalog.syncs.records["narrow"].report.unrenewed == (LOST,)
    assert catalog.syncs.records["narrow"].report.is_partial
    assert catalog.reservations.of("narrow") == {"kept": "prod", "lost": "test"}
    assert list(catalog.syncs.copies_of("narrow")) == ["copy-kept"]
    assert list(catalog.copies.waiting) == ["copy-waits"]
    assert catalog.syncs.records["narrow"].report.rights == ("kept", "waits")
    assert "has had no right" in catalog.tombstones.get("copy-lost").cause
    assert catalog.instance("noted").cause == "check_failed: ttl: no report yet"


def test_the_stored_setbacks_and_expectations_keep_their_meaning():
    catalog = _restored(SNAPSHOT).catalog
    setbacks = catalog.setbacks
    hopping = setbacks.crashes.get("hopping")
    losses, relapses = (
        setbacks.losses.get("flapping"),
        setbacks.relapses.get("flapping"),
    )

    assert (losses.count, losses.level, losses.term) == (1, 0, Retention.HOUR)
    assert (losses.address, losses.cause) == (relapses.last.address, CRASH)
    assert setbacks.failures.get("flapping").addresses == (losses.address,) * 3
    assert (relapses.count, relapses.term) == (2, Retention.MINUTES)
    assert setbacks.relapses.get("held").term is Retention.HELD
    assert setbacks.failures.get("held") is None
    assert (hopping.count, hopping.since_ms, hopping.cause) == (1, AT_MS, CRASH)
    assert setbacks.looks.get("gone").count == 1
    assert catalog.contact("flapping") == Contact("shop", "wiki/shop")
    db, nightly = map(catalog.expectation, ("db", "nightly"))
    assert (db.instances, db.is_by_operator) == (3, True)
    assert (nightly.instances, nightly.term) == (0, Retention.WEEK)
    assert (catalog.state_of("nightly"), catalog.state_of("held")) == ("idle", "down")


def test_the_stored_histories_of_policies_keep_their_meaning():
    catalog = _restored(SNAPSHOT).catalog
    released, ruled = map(catalog.policies.changes, ("released", "ruled"))

    assert [(c.policy, c.by, c.is_automatic, c.restores) for c in released] == [
        (None, "", False, None),
        (SPLIT, "ci", False, None),
        (None, "", True, None),
        (SPLIT, "anna", False, TERM),
    ]
    assert catalog.policies.release("released") == RELEASE
    assert [(c.policy, c.by) for c in ruled] == [(SPLIT, ""), (None, "anna")]
    assert [line.cause for line in catalog.history.of("ruled")] == [
        "policy set",
        'policy removed by "anna": calls go to all instances',
    ]


def test_the_stored_keys_and_sessions_keep_their_meaning():
    store = _restored(SNAPSHOT).keys.store

    key_invariants.check(store)
    assert list(store.walk("")) == [
        Pair("free", b"left", 0, 1, "", _at(4), _at(5)),
        Pair("grün", b"\x00\xff", FLAGS, 0, "", _at(4), _at(4)),
        Pair("lock/lives", b"me", 0, 1, "lives", _at(4), _at(4)),
    ]
    assert store.stamps == {"": _at(5), "lock/": _at(8)}
    assert store.sessions == {"lives": Session("lives", TERMS, _at(0), _at(6), AT_MS)}
    assert list(store.delays.values()) == [
        LockDelay(each, _at(8), 15.0, (f"lock/{each}",))
        for each in ("silent", "failed")
    ]
    assert store.keys_changed_at == store.sessions_changed_at == _at(8)


def test_the_stored_locks_and_elections_keep_their_meaning():
    machine = _restored(SNAPSHOT)
    catalog, store = machine.catalog, machine.locks.store

    lock_invariants.check(machine)
    assert list(store.sessions) == ["held", "leader:db"]
    assert store.sessions["held"] == Session(
        "held", OF_LOCKS[0].terms, _at(LOCKS_AT), _at(LOCKS_AT + 7), AT_MS
    )
    assert [(d.former.id, d.ended_at, d.cause) for d in store.delays.values()] == [
        ("broken", _at(LOCKS_AT + 2), "broken"),
        ("leader:kept", _at(LOCKS_AT + 6), "not_listed"),
    ]
    db, kept = map(catalog.elections.get, ("db", "kept"))
    assert (db.service_id, db.since_ms, db.end) == ("db-1", AT_MS, None)
    assert (kept.service_id, kept.end) == ("copy-kept", "not_listed")
    assert "leader" in catalog.instance("db-1").registration.tags


def test_the_stored_links_and_failovers_keep_their_meaning():
    catalog = _restored(SNAPSHOT).catalog
    (listed,) = catalog.service("far").listed

    assert catalog.instances.remote_names.all() == ("db@west", "far@north", "far@west")
    assert list(catalog.failovers.entries) == ["far"]
    assert catalog.failovers.get("far").stored() == StoredFailover(
        "west", 0, _at(LINKS_AT + 3) >> 8
    )
    assert listed.registration.service_id == "far-1@west"
    assert listed.registration.tags == ("v2",)
    assert [line.after for line in catalog.history.of("far@west")] == [
        "healthy",
        "draining",
    ]


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    encode = msgspec.msgpack.encode
    if not LOG.exists():
        LOG.write_bytes(encode(list(map(encode, EVERY))))
    if not SNAPSHOT.exists():
        SNAPSHOT.write_bytes(encode(list(_upgraded().snapshot())))
