"""What schema 13 writes over a snapshot of schema 12.

Missing files are written by ``python -m tests.formats.test_catalog_schema_13``.
"""

from pathlib import Path

import msgspec

from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog import commands, outcomes
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import Policy
from registry.state.catalog.policies.policy_history import Release, ReleasePhase
from registry.state.catalog.snapshots import snapshot
from registry.state.catalog.tokens import store as token_store
from registry.state.catalog.tokens.entries import StoredToken, TokenEntry
from registry.state.keys import commands as key_commands
from registry.state.keys.records import NodeSession, Session, Terms, Tie
from registry.state.locks import commands as lock_commands
from tests.support.one_by_one import apply_one
from tests.support.oracles import catalog_invariants, key_invariants, lock_invariants
from tests.support.registrations import register_command

FOLDER = Path(__file__).parent / "catalog_schema_13"
LOG, SNAPSHOT = FOLDER / "log.msgpack", FOLDER / "snapshot.msgpack"
FORMER = FOLDER.with_name("catalog_schema_12") / "snapshot.msgpack"
AT_MS, FIRST_INDEX = 1_800_000_100_000, 700
TERMS = Terms(lock_delay_s=15.0, owner="anna", node="host-1")


def _open(session_id, *, ends_with_node=True):
    return key_commands.OpenSession(
        session_id=session_id, terms=TERMS, at_ms=AT_MS, ends_with_node=ends_with_node
    )


def _leader_moves(name):
    terms = Terms(15.0, ties=(Tie(name, listed_in=name),), owner="anna/id")
    return (
        register_command(name, name, host="10.0.13.1", port=80, at_ms=AT_MS),
        lock_commands.TakeLock(session_id=f"leader:{name}", terms=terms, at_ms=AT_MS),
        register_command(name, name, host="10.0.13.2", port=80, at_ms=AT_MS),
    )


def _crash(name):
    return (
        register_command(name, name, host="10.0.13.3", port=80, at_ms=AT_MS),
        commands.Deregister(schema=11, service_id=name, crashed="kill", at_ms=AT_MS),
    )


def _unlist(name):
    release = Release("v2", ReleasePhase.ROLLED_BACK, 1, 2, unlisted=("v2",))
    return (
        register_command(f"{name}-1", name, port=1, version="v1", at_ms=AT_MS),
        register_command(f"{name}-2", name, port=2, version="v2", at_ms=AT_MS),
        commands.SetPolicy(name=name, policy=Policy(), release=release, at_ms=AT_MS),
    )


def _set_token(name, *tokens, expected=0):
    return commands.SetToken(name=name, expected=expected, tokens=tokens, at_ms=AT_MS)


PERMISSIONS = (
    "register",
    "discover",
    "report",
    "policy",
    "lock",
    "link",
    "read_keys",
    "write_keys",
)
SHOP = tuple(
    StoredToken(entry, AT_MS, "ops", expires_ms=AT_MS + 2, replaced_ms=AT_MS + 1)
    for entry in (
        TokenEntry("shop", "a" * 64, **{right: (right,) for right in PERMISSIONS}),
        TokenEntry("shop", certificate="shop.example", backup=True, per_second=2.5),
        TokenEntry("shop", service_account=("shop/*",), report=()),
        TokenEntry("shop", subject=("anna",), issuer="ci", admin=True),
    )
)
LEAKED = TokenEntry("leaked", "b" * 64, read_keys=("*",))
EARLY_MOVE = _leader_moves("moved-early")
# That leader moves away and back.
BEFORE = (
    _open("early"),
    *EARLY_MOVE,
    EARLY_MOVE[0],
    *_crash("crashed-early"),
    *_unlist("unlisted-early"),
)
AFTER = (
    _open("of-node"),
    _open("shared", ends_with_node=False),
    key_commands.RenewSession(session_id="of-node"),
    *_leader_moves("moved"),
    *_crash("crashed"),
    *_unlist("unlisted"),
)
FINALIZED = FIRST_INDEX + len(BEFORE)
FIRST_TOKEN = FINALIZED + len(AFTER)
AFTER += (
    _set_token("leaked", StoredToken(LEAKED, AT_MS)),
    _set_token("leaked", expected=FIRST_TOKEN << 8),
    commands.MarkTokens(mark=token_store.UNMARKED_ANNOUNCED, at_ms=AT_MS),
    commands.MarkTokens(mark=token_store.UNMARKED_ALLOWED, at_ms=AT_MS),
    commands.MarkTokens(mark=token_store.RESTORED, is_set=False, at_ms=AT_MS),
    _set_token("shop", *SHOP),
    commands.NoteTokenUse(ids=tuple(one.entry.id for one in SHOP), at_ms=AT_MS),
    commands.Expect(schema=13, name="guarded", instances=2, was=None, at_ms=AT_MS),
    commands.Expect(schema=13, name="guarded", instances=3, was=2, at_ms=AT_MS),
)
EVERY = (*BEFORE, *AFTER)


def _read(path):
    return msgspec.msgpack.decode(path.read_bytes(), type=list[bytes])


def _decoded(command):
    for module in (key_commands, lock_commands):
        if command.startswith(module.TYPE_PREFIX, key_commands.TYPE_OFFSET):
            return module.decode(command)
    return commands.decode(command)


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
            assert _schema_of(machine) == 12
            list(machine.restore(iter(list(machine.snapshot()))))
        machine.agreed(12 if index < FINALIZED else 13)
        assert outcomes.decode(apply_one(machine, index << 8, command)).code is Code.OK
        machine.applied(index)
    return machine


def test_the_commands_of_schema_13_keep_their_meaning():
    assert list(map(_decoded, _read(LOG))) == list(EVERY)


def test_the_log_leads_to_the_stored_snapshot():
    machine, stored = _upgraded(), _restored(SNAPSHOT)

    assert list(machine.snapshot()) == list(stored.snapshot()) == _read(SNAPSHOT)
    assert _schema_of(machine) == 13
    catalog_invariants.check(stored.state)


def test_the_stored_sessions_keep_their_meaning():
    store = _restored(SNAPSHOT).keys.store

    key_invariants.check(store)
    assert [(each.id, type(each)) for each in store.sessions.values()] == [
        ("lives", Session),
        ("early", Session),
        ("of-node", NodeSession),
        ("shared", Session),
    ]
    assert store.sessions["of-node"] == NodeSession(
        "of-node", TERMS, FINALIZED << 8, (FINALIZED + 2) << 8, AT_MS
    )


def test_only_a_move_after_the_upgrade_has_ended_a_lead():
    machine = _restored(SNAPSHOT)
    early, moved = map(machine.catalog.elections.get, ("moved-early", "moved"))

    lock_invariants.check(machine)
    assert early.end is None
    assert (moved.end, moved.address) == ("not_listed", "10.0.13.1:80")
    assert "leader:moved" in machine.locks.store.delays


def test_only_a_crash_after_the_upgrade_has_vacated_an_address():
    catalog = _restored(SNAPSHOT).catalog

    assert not catalog.vacated("crashed-early")
    assert catalog.vacated("crashed") == {("10.0.13.3", 80)}


def test_only_a_rollback_after_the_upgrade_has_unlisted_its_version():
    catalog = _restored(SNAPSHOT).catalog

    assert catalog.counts("unlisted-early") == (2, 2)
    assert catalog.counts("unlisted") == (2, 1)


def test_the_stored_tokens_keep_their_meaning():
    tokens = _restored(SNAPSHOT).catalog.tokens

    assert tokens.holders == {"shop": token_store.Holder(SHOP, (FIRST_TOKEN + 5) << 8)}
    assert tokens.removed == {LEAKED.identity: TokenEntry("leaked", "b" * 64)}
    assert tokens.lost_keys == tokens.removed
    assert tokens.used_ms == {one.entry.id: AT_MS for one in SHOP}
    assert tokens.marks == {
        token_store.UNMARKED_ANNOUNCED: (FIRST_TOKEN + 2) << 8,
        token_store.UNMARKED_ALLOWED: (FIRST_TOKEN + 3) << 8,
        token_store.COUNTED_SINCE_MS: AT_MS,
    }


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    encode = msgspec.msgpack.encode
    if not LOG.exists():
        LOG.write_bytes(encode(list(map(encode, EVERY))))
    if not SNAPSHOT.exists():
        SNAPSHOT.write_bytes(encode(list(_upgraded().snapshot())))
