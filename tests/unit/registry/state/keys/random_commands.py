"""Random commands on few keys and sessions, under limits that they often meet."""

from random import Random

from registry.state.keys.commands import (
    ON_TREES,
    AnyKeyCommand,
    DestroySession,
    ExpireSessions,
    OpenSession,
    Operation,
    RenewSession,
    Transact,
    Verb,
)
from registry.state.keys.limits import KeyLimits
from registry.state.keys.records import Terms
from registry.state.keys.store import Store

LAST = "\U0010ffff"
# With neighbours of the slash, and characters that UTF-16 would sort the other way.
KEYS = (
    *("a", "a/", "a.", "a0", "a/b", "a/bc", "a/b/c", "a/b/c/d", "a/b/e/f", "a//b"),
    *("b/c/d", "b/e/f", "ü/\uffff", f"ü/{LAST}", f"ü/{LAST}/x", LAST),
)
PREFIXES = sorted({key[:end] for key in KEYS for end in range(len(key) + 1)})
SESSIONS = ("s1", "s2", "s3", "s4")
CLIENTS = ("", "", "anna", "ben")
SMALL = KeyLimits(
    keys=7,
    size_bytes=70,
    delayed_key_bytes=2,
    sessions=3,
    keys_per_session=2,
    touched_keys=5,
    reserve_keys=1,
    reserve_bytes=12,
    small_growth_bytes=8,
)
ROOMY = KeyLimits()
_VERBS = (*[v for v in Verb if v is not Verb.DELETE_SOME], *[Verb.SET, Verb.LOCK] * 5)


def draw(random: Random, store: Store) -> AnyKeyCommand:
    """Return a command that has a fair chance to succeed."""
    pick = random.choice
    session_id, client = pick(SESSIONS), pick(CLIENTS)
    match random.randrange(20):
        case 0 | 1:
            terms = Terms(
                lasts_s=pick((0.0, 20.0)),
                lock_delay_s=pick((0.0, 0.01, 15.0, 15.0)),
                deletes_keys=pick((True, False)),
                owner=pick(CLIENTS),
            )
            return OpenSession(
                session_id=session_id,
                terms=terms,
                at_ms=7,
                ends_with_node=not terms.lasts_s,
                uses_reserve=terms.deletes_keys,
            )
        case 2:
            return RenewSession(session_id=session_id, client=client)
        case 3:
            writable = pick(((), ("*",), ("a/*", "a"), ("a/b",)))
            return DestroySession(
                session_id=session_id, client=client, writable=writable
            )
        case 4:
            seen = [(s.id, s.created_at) for s in store.sessions.values()]
            return ExpireSessions(
                silent=tuple(seen[: pick((0, 0, 1, 2))]),
                failed=pick(((), (), (session_id,))),
                delays=tuple(random.sample(SESSIONS, 2)),
            )
        case 5:
            return Transact(operations=(Operation(Verb.DELETE_SOME, pick(PREFIXES)),))
    keys = random.sample(KEYS, 3)
    operations = [_operation(random, store, keys) for _ in range(pick((1, 1, 2, 4)))]
    return Transact(operations=tuple(operations), client=client, ticket=b"t")


def _operation(random: Random, store: Store, keys: list[str]) -> Operation:
    pick = random.choice
    verb = pick(_VERBS)
    key = pick(PREFIXES if verb in ON_TREES else keys)
    pair = store.pairs.get(key)
    at, holder = (pair.modified_at, pair.session_id) if pair else (0, "")
    return Operation(
        verb,
        key,
        value=pick((b"", b"x", b"x", b"12 bytes.\x00\xff.")),
        flags=pick((0, 0, 2**64 - 1)),
        position=pick((at, at, at, 0, 256)),
        session_id=pick((holder, holder or pick(SESSIONS), pick(SESSIONS))),
    )
