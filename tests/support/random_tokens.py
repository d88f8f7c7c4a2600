"""Random commands of the cluster's tokens, with few names and secrets."""

from random import Random

from registry.state.catalog.commands import (
    AnyCommand,
    MarkTokens,
    NoteTokenUse,
    SetToken,
)
from registry.state.catalog.tokens.entries import StoredToken, TokenEntry
from registry.state.catalog.tokens.store import (
    NO_HOLDER,
    RESTORED,
    UNMARKED_ALLOWED,
    StoredTokens,
)

NAMES = ("shop", "ops", "ci")
CLIENTS = (
    *({"sha256": digit * 64} for digit in "012345"),
    {"certificate": "shop.example"},
    {"service_account": ("shop/*",)},
    {"subject": ("anna",), "issuer": "ci"},
    {"subject": ("anna",), "issuer": "staff"},
    {"group": ("anna",), "issuer": "staff"},
)
PERMISSIONS = (
    {},
    {"admin": True},
    {"read_keys": ("a",)},
    {"write_keys": ("a",)},
    {"discover": ("web",) * 50},
)


def draw(random: Random, store: StoredTokens) -> AnyCommand:
    pick, kind, at_ms = random.choice, random.random(), random.randrange(1, 100)
    if kind < 0.15:
        ids = tuple(map(str, random.choices(range(20), k=3)))
        return NoteTokenUse(ids=ids, at_ms=at_ms)
    if kind < 0.3:
        mark = pick((RESTORED, UNMARKED_ALLOWED))
        return MarkTokens(mark=mark, is_set=pick((True, False)), at_ms=at_ms)
    name = pick(NAMES)
    holder = store.holders.get(name, NO_HOLDER)
    tokens = [one for one in holder.tokens if random.random() < 0.5]
    for _ in range(pick((0, 1, 1, 2))):
        named = name if random.random() < 0.95 else pick(NAMES)
        entry = TokenEntry(named, **pick(CLIENTS), **pick(PERMISSIONS))
        tokens.append(StoredToken(entry, at_ms))
    expected = holder.position if random.random() < 0.9 else pick((0, 1))
    return SetToken(name=name, expected=expected, tokens=tuple(tokens), at_ms=at_ms)
