"""What schema 14 writes over a snapshot of schema 13.

Missing files are written by ``python -m tests.formats.test_catalog_schema_14``.
"""

from pathlib import Path

import msgspec

from registry.replication.proposals import with_schema
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog import commands, outcomes, past
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import (
    Balancing,
    BreakerSettings,
    Policy,
    Retry,
    Route,
    Subset,
)
from registry.state.catalog.snapshots import snapshot
from tests.support.one_by_one import apply_one
from tests.support.oracles import catalog_invariants

FOLDER = Path(__file__).parent / "catalog_schema_14"
LOG, SNAPSHOT = FOLDER / "log.msgpack", FOLDER / "snapshot.msgpack"
FORMER = FOLDER.with_name("catalog_schema_13") / "snapshot.msgpack"
AT_MS, FIRST_INDEX = 1_800_000_200_000, 800

EARLY = Policy(retry=Retry(attempts=3))
POLICIES = {
    "timed": Policy(timeout_ms=1_500),
    "explicit": Policy(explicit=("balancing.spill_factor", "retry")),
    "absolute": Policy(breaker=BreakerSettings(compare=False)),
    "adaptive": Policy(Balancing("adaptive")),
}
APPLIED = {"timed": Route(subset=Subset("v1")), "without-policy": None}
CALLS = commands.CallCounts(
    ("timed", "name", "web"), 10_000, 9, 4, given_up=3, hung=2, timeouts=1
)
VERSIONS = commands.ServiceCounts(
    "timed", 10_000, 0, (commands.VersionCounts("v1", 9, 4, given_up=3),)
)


def _set(name, policy):
    return with_schema(commands.SetPolicy(name=name, policy=policy, at_ms=AT_MS))


BEFORE = (_set("early", EARLY),)
AFTER = (
    *(_set(name, policy) for name, policy in POLICIES.items()),
    commands.NoteTraffic(items=(CALLS,), at_ms=AT_MS),
    commands.NoteVersions(versions=(VERSIONS,), instances=(), at_ms=AT_MS),
    *(commands.NoteApplied(name=n, route=r, at_ms=AT_MS) for n, r in APPLIED.items()),
    *(commands.Trim(records=kind, keep=999, at_ms=AT_MS) for kind in commands.Past),
    commands.Trim(records=commands.Past.HISTORY, keep=20, at_ms=AT_MS),
)
FINALIZED = FIRST_INDEX + len(BEFORE)
EVERY = (*BEFORE, *AFTER)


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
            assert _schema_of(machine) == 13
        machine.agreed(13 if index < FINALIZED else 14)
        assert outcomes.decode(apply_one(machine, index << 8, command)).code is Code.OK
        machine.applied(index)
    return machine


def test_the_commands_of_schema_14_keep_their_meaning():
    assert list(map(commands.decode, _read(LOG))) == list(EVERY)


def test_only_a_policy_with_a_newer_field_needs_the_schema():
    assert _set("early", EARLY).schema == 3
    assert {_set(*one).schema for one in POLICIES.items()} == {14}


def test_the_log_leads_to_the_stored_snapshot():
    machine, stored = _upgraded(), _restored(SNAPSHOT)

    assert list(machine.snapshot()) == list(stored.snapshot()) == _read(SNAPSHOT)
    assert _schema_of(machine) == 14
    catalog_invariants.check(stored.state)


def test_the_stored_policies_keep_their_meaning():
    former, stored = (_restored(path).catalog.policies for path in (FORMER, SNAPSHOT))
    kept = {name: former.in_force(name) for name in former.names()}

    found = {name: stored.in_force(name) for name in stored.names()}
    assert found == kept | {"early": EARLY} | POLICIES
    assert (former.applied, stored.applied) == ({}, APPLIED)


def test_the_stored_past_is_trimmed():
    former, stored = (_restored(path).catalog for path in (FORMER, SNAPSHOT))

    assert past.count_of(former, commands.Past.HISTORY) > 20
    assert past.count_of(stored, commands.Past.HISTORY) == 20


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    encode = msgspec.msgpack.encode
    if not LOG.exists():
        LOG.write_bytes(encode(list(map(encode, EVERY))))
    if not SNAPSHOT.exists():
        SNAPSHOT.write_bytes(encode(list(_upgraded().snapshot())))
