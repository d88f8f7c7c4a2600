"""What schema 12 writes over a snapshot of schema 11.

Missing files are written by ``python -m tests.formats.test_catalog_schema_12``.
"""

import zlib
from pathlib import Path

import msgspec

from registry.catalog import commands, outcomes, snapshot
from registry.catalog.declarations import Contact
from registry.catalog.lapsing import Term
from registry.catalog.machine import CatalogMachine
from registry.catalog.outcomes import Code
from registry.catalog.policy import Policy, Route, Share, Subset
from registry.catalog.policy_history import Release, ReleasePhase
from registry.model import Bar, CheckFinding, CheckState, Copy, NamedCheck
from registry.services.versions import instance_rows
from tests.support.one_by_one import apply_one
from tests.support.oracles import catalog_invariants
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


def _read(path):
    return msgspec.msgpack.decode(path.read_bytes(), type=list[bytes])


def _restored(path):
    machine = CatalogMachine()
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
    assert list(map(commands.decode, _read(LOG))) == [*BEFORE, *AFTER], (
        "until schema 12 is released, record its sample again: see docs/development.md"
    )


def test_the_rows_of_instances_keep_their_meaning():
    assert instance_rows.packed("v2", [("h:80", V2_CALLS)]) == V2_ROWS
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
    assert catalog.gone(kept).registration.name == "job"
    assert catalog.syncs.records["narrow"].report.unrenewed == (LOST,)
    assert catalog.syncs.records["narrow"].report.is_partial
    assert catalog.reservations.of("narrow") == {"kept": "prod", "lost": "test"}
    assert list(catalog.syncs.copies_of("narrow")) == ["copy-kept"]
    assert list(catalog.syncs.waiting.leases) == ["copy-waits"]
    assert catalog.syncs.records["narrow"].report.rights == ("kept", "waits")
    assert "has had no right" in catalog.gone("copy-lost").cause
    assert catalog.instance("noted").cause == "check_failed: ttl: no report yet"


def test_the_stored_setbacks_and_expectations_keep_their_meaning():
    catalog = _restored(SNAPSHOT).catalog
    setbacks = catalog.setbacks
    hopping = setbacks.crashes.get("hopping")
    losses, relapses = (
        setbacks.losses.get("flapping"),
        setbacks.relapses.get("flapping"),
    )

    assert (losses.count, losses.level, losses.term) == (1, 0, Term.HOUR)
    assert (losses.address, losses.cause) == (relapses.last.address, CRASH)
    assert setbacks.failures.get("flapping").addresses == (losses.address,) * 3
    assert (relapses.count, relapses.term) == (2, Term.MINUTES)
    assert setbacks.relapses.get("held").term is Term.HELD
    assert setbacks.failures.get("held") is None
    assert (hopping.count, hopping.since_ms, hopping.cause) == (1, AT_MS, CRASH)
    assert setbacks.looks.get("gone").count == 1
    assert catalog.contact("flapping") == Contact("shop", "wiki/shop")
    db, nightly = map(catalog.expectation, ("db", "nightly"))
    assert (db.instances, db.is_by_operator) == (3, True)
    assert (nightly.instances, nightly.term) == (0, Term.WEEK)
    assert (catalog.state_of("nightly"), catalog.state_of("held")) == ("idle", "down")


def test_the_stored_histories_of_policies_keep_their_meaning():
    catalog = _restored(SNAPSHOT).catalog
    released, ruled = map(catalog.policy_changes, ("released", "ruled"))

    assert [(c.policy, c.by, c.is_automatic, c.restores) for c in released] == [
        (None, "", False, None),
        (SPLIT, "ci", False, None),
        (None, "", True, None),
        (SPLIT, "anna", False, TERM),
    ]
    assert catalog.release("released") == RELEASE
    assert [(c.policy, c.by) for c in ruled] == [(SPLIT, ""), (None, "anna")]
    assert [line.cause for line in catalog.history("ruled")] == [
        "policy set",
        'policy removed by "anna": calls go to all instances',
    ]


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    encode = msgspec.msgpack.encode
    if not LOG.exists():
        LOG.write_bytes(encode([encode(command) for command in (*BEFORE, *AFTER)]))
    if not SNAPSHOT.exists():
        SNAPSHOT.write_bytes(encode(list(_upgraded().snapshot())))
