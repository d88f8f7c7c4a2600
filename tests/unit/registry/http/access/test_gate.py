"""Which client sends a request, and what it may do."""

import base64

import pytest

from registry.errors import LocalOnly, NotPermitted, TokenRequired, UnknownToken
from registry.http.access import token_file
from registry.http.access.gate import LOCAL, Gate, demand, token_of
from registry.http.access.grants import Permission
from registry.http.request import ConnectionPeer

TOKEN, DIGEST = token_file.mint()
FILE = f"""
[[token]]
name = "shop"
sha256 = "{DIGEST}"
register = ["shop"]

[[token]]
name = "ops"
certificate = "ops.example.com"
admin = true
"""
ELSEWHERE = ConnectionPeer("10.0.0.9")
HERE = ConnectionPeer("127.0.0.1", is_local=True)


def test_without_tokens_only_this_machine_may_change_policies() -> None:
    gate = Gate()

    assert gate.is_open
    demand(gate.admit(HERE, None), Permission.POLICY, "shop", is_local=True)
    with pytest.raises(LocalOnly):
        demand(gate.admit(ELSEWHERE, None), Permission.POLICY, "shop", is_local=True)


def test_with_tokens_every_client_needs_one() -> None:
    gate = Gate(token_file.read(FILE))

    for caller in (HERE, ELSEWHERE):
        with pytest.raises(TokenRequired):
            gate.admit(caller, None)
        with pytest.raises(UnknownToken):
            gate.admit(caller, "Bearer wrong")


def test_the_socket_in_the_data_directory_needs_no_token() -> None:
    gate = Gate(token_file.read(FILE))

    assert gate.admit(ConnectionPeer("", is_by_socket=True), None) is LOCAL


def test_a_certificate_replaces_a_token() -> None:
    gate = Gate(token_file.read(FILE))
    caller = ConnectionPeer("10.0.0.9", names=["x.example.com", "ops.example.com"])

    found = gate.admit(caller, None)
    assert found is not None
    assert found.name == "ops"


@pytest.mark.parametrize("header", ["Bearer of-a-proxy", "Digest x", None])
def test_a_certificate_counts_beside_a_header_for_others(header: str | None) -> None:
    gate = Gate(token_file.read(FILE.replace('"ops.ex', '"DNS:Ops.ex')))

    found = gate.admit(ConnectionPeer("10.0.0.9", names=["OPS.Example.com."]), header)
    assert found is not None
    assert found.name == "ops"


def test_an_unknown_certificate_is_named() -> None:
    gate = Gate(token_file.read(FILE))

    with pytest.raises(TokenRequired, match=r"your certificate \(x\.example\.com\)"):
        gate.admit(ConnectionPeer("10.0.0.9", names=["x.example.com"]), None)
    with pytest.raises(UnknownToken, match="has no token: send a token as"):
        gate.admit(ELSEWHERE, "Digest x")


def test_an_error_names_the_missing_permission() -> None:
    grant = Gate(token_file.read(FILE)).admit(ELSEWHERE, f"Bearer {TOKEN}")

    with pytest.raises(NotPermitted, match=r'needs register = \["shop", "billing"\]'):
        demand(grant, Permission.REGISTER, "billing")
    with pytest.raises(NotPermitted, match="needs admin = true"):
        demand(grant, Permission.ADMIN, "*")


def basic(pair: str) -> str:
    """Return the header that a browser sends for a name and a password."""
    return "Basic " + base64.b64encode(pair.encode()).decode()


@pytest.mark.parametrize(
    ("header", "token"),
    [
        ("Bearer abc", "abc"),
        ("bearer  abc ", "abc"),
        (basic("user:abc"), "abc"),
        (basic("abc:"), "abc"),  # curl --user abc:
        (basic("abc"), "abc"),
        ("Bearer: abc", "abc"),
        ("Token abc", "abc"),
        ('Bearer "abc"', "abc"),
        ("abc", "abc"),
        ("Basic ???", ""),
        ("Basic \udcff", ""),  # aiohttp decodes an invalid byte like this.
        ("Digest abc", ""),
        ("", ""),
    ],
)
def test_the_token_is_found_in_the_header(header: str, token: str) -> None:
    assert token_of(header) == token
