"""Clients with tokens, for tests of permissions."""

from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Grant, Permission
from registry.state.catalog.commands import SetToken
from registry.state.catalog.outcomes import Code
from registry.state.catalog.tokens.entries import StoredToken, TokenEntry
from registry.state.catalog.tokens.store import NO_HOLDER

TOKENS = {name: token_file.mint() for name in ("shop", "guest", "policy", "ops")}
ENTRIES = {
    "shop": token_file.entry(
        "shop",
        {Permission.REGISTER: ["shop", "shop-*"], Permission.DISCOVER: ["*"]},
        admin=False,
    ),
    "guest": token_file.entry("guest", {Permission.DISCOVER: ["cafe"]}, admin=False),
    "policy": token_file.entry(
        "policy",
        {Permission.POLICY: ["shop"], Permission.DISCOVER: ["cafe"]},
        admin=False,
    ),
    "ops": token_file.entry("ops", {}, admin=True),
}
SHOP = {"name": "shop", "host": "10.0.0.1", "port": 80, "service_id": "shop-1"}
BILLING = {"name": "billing", "host": "10.0.0.2", "port": 80, "service_id": "billing-1"}


def gate_of(*names: str) -> Gate:
    """Return a gate that knows these tokens."""
    entries = [ENTRIES[name] % TOKENS[name][1] for name in names]
    return Gate(token_file.read("".join(entries)))


def grant_in(tokens: token_file.Tokens, token: str) -> Grant | None:
    """Return what a token permits, or None if it is unknown."""
    return tokens.by_digest.get(token_file.digest_of(token))


async def set_in_cluster(
    context, name: str, *entries: TokenEntry, expires_ms=0
) -> None:
    """Replace the cluster's entries of a name; without any, remove it."""
    expected = context.catalog.tokens.holders.get(name, NO_HOLDER).position
    tokens = tuple(StoredToken(one, 1, expires_ms=expires_ms) for one in entries)
    command = SetToken(name=name, expected=expected, tokens=tokens, at_ms=1)
    assert (await context.propose(command)).code is Code.OK


async def made_in_cluster(context, name: str, *, expires_ms=0, **rights) -> str:
    """Return the secret of a new token in the cluster."""
    secret, sha256 = token_file.mint(for_cluster=True)
    entry = TokenEntry(name, sha256, **rights)
    await set_in_cluster(context, name, entry, expires_ms=expires_ms)
    return secret


def by(name: str) -> dict[str, str]:
    """Return the header with a client's token."""
    return bearer(TOKENS[name][0])


def bearer(token: str) -> dict[str, str]:
    """Return the header for any token."""
    return {"Authorization": f"Bearer {token}"}
