"""Which requests with a token the fast path may answer."""

import base64
from unittest.mock import Mock

import pytest
from aiohttp.test_utils import make_mocked_request

from registry.http.access import token_file
from registry.http.access.gate import LOCAL, Gate
from registry.http.access.grants import Grant, Right
from registry.http.fast import tokens
from registry.http.fast.parser import PlainRequest
from registry.http.fast.tokens import KnownTokens
from registry.protocols.native.fast.writes import FastWrites
from tests.support.api.surface import context_of
from tests.support.api.use_cases import UseCases

TOKEN, DIGEST = token_file.mint()
ENTRY = token_file.entry("shop", {Right.REGISTER: ["shop"]}, admin=False) % DIGEST
BEARER = f"Bearer {TOKEN}"
LIST = "/services/shop"


def known_tokens(gate: Gate) -> KnownTokens:
    """Every id belongs to the service that it begins with."""
    discovery = Mock(name_of=lambda service_id: service_id.partition("-")[0])
    writes = FastWrites(context_of(UseCases(), discovery=discovery))
    return KnownTokens(gate, writes.is_permitted)


def learn(known: KnownTokens, header: str, grant: Grant, path: str = LIST) -> None:
    """Register a read that the guard permitted."""
    headers = {"Authorization": header}
    known.learn(make_mocked_request("GET", path, headers=headers), grant)


def permits(
    known: KnownTokens, header: str | None, path: str = LIST, method: str = "GET"
) -> bool:
    sent = None if header is None else header.encode()
    return known.permit([PlainRequest(method.encode(), path.encode(), None, b"", sent)])


async def test_a_token_may_repeat_a_permitted_request() -> None:
    gate = Gate(token_file.read(ENTRY))
    known = known_tokens(gate)
    grant = gate.tokens and gate.tokens.of_token(TOKEN)
    assert grant
    learn(known, BEARER, grant)

    assert permits(known, BEARER)
    assert permits(known, BEARER, "/heartbeat/shop-1", "POST")
    assert not permits(known, BEARER, "/heartbeat/billing-1", "POST")
    assert not permits(known, BEARER, "/services/billing")
    assert not permits(known, None)


@pytest.mark.parametrize(
    "header", [BEARER, "Bearer anything", ""], ids=["a token", "anything", "none"]
)
async def test_a_header_is_not_learned_if_something_else_permitted_the_request(
    header: str,
) -> None:
    """With the admin socket or a certificate, a client may send any header."""
    known = known_tokens(Gate(token_file.read(ENTRY)))
    learn(known, header, LOCAL)

    assert not permits(known, header)
    assert not permits(known, None)
    assert not permits(known, header, "/heartbeat/billing-1", "POST")


async def test_a_token_that_was_removed_meanwhile_is_not_learned() -> None:
    gate = Gate(token_file.read(ENTRY))
    known = known_tokens(gate)
    grant = gate.tokens and gate.tokens.of_token(TOKEN)
    assert grant
    gate.tokens = token_file.read("")
    learn(known, BEARER, grant)

    assert not permits(known, BEARER, "/heartbeat/shop-1", "POST")


async def test_a_token_with_a_rate_limit_always_goes_to_the_guard() -> None:
    gate = Gate(token_file.read(ENTRY + "per_second = 5"))
    known = known_tokens(gate)
    grant = gate.tokens and gate.tokens.of_token(TOKEN)
    assert grant
    learn(known, BEARER, grant)

    assert not permits(known, BEARER)


async def test_known_requests_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tokens, "MAX_BYTES", 2_000)
    gate = Gate(token_file.read(ENTRY))
    known = known_tokens(gate)
    grant = gate.tokens and gate.tokens.of_token(TOKEN)
    assert grant
    for number in range(100):
        pair = base64.b64encode(f"{number}:{TOKEN}".encode()).decode()
        learn(known, f"Basic {pair}", grant)
        learn(known, BEARER, grant, f"{LIST}?x={number}")
        assert known.size_bytes <= 2_000

    assert permits(known, BEARER, f"{LIST}?x=99")
