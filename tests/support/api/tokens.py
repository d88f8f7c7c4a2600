"""Clients with tokens, for tests of permissions."""

from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Right

TOKENS = {name: token_file.mint() for name in ("shop", "guest", "policy", "ops")}
ENTRIES = {
    "shop": token_file.entry(
        "shop", {Right.REGISTER: ["shop", "shop-*"], Right.DISCOVER: ["*"]}, admin=False
    ),
    "guest": token_file.entry("guest", {Right.DISCOVER: ["cafe"]}, admin=False),
    "policy": token_file.entry(
        "policy", {Right.POLICY: ["shop"], Right.DISCOVER: ["cafe"]}, admin=False
    ),
    "ops": token_file.entry("ops", {}, admin=True),
}
SHOP = {"name": "shop", "host": "10.0.0.1", "port": 80, "service_id": "shop-1"}
BILLING = {"name": "billing", "host": "10.0.0.2", "port": 80, "service_id": "billing-1"}


def gate_of(*names: str) -> Gate:
    """Return a gate that knows these tokens."""
    entries = [ENTRIES[name] % TOKENS[name][1] for name in names]
    return Gate(token_file.read("".join(entries)))


def by(name: str) -> dict[str, str]:
    """Return the header with a client's token."""
    return bearer(TOKENS[name][0])


def bearer(token: str) -> dict[str, str]:
    """Return the header for any token."""
    return {"Authorization": f"Bearer {token}"}
