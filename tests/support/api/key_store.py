"""Fills the store of a test's server with keys and sessions, through Consul's API."""

from dataclasses import replace
from typing import Any
from urllib.parse import quote

from registry.http.access import token_file
from registry.http.access.gate import Gate
from tests.support.api.harness import Harness
from tests.support.api.tokens import ENTRIES, TOKENS, by

# A value that no answer for people may contain.
SECRET = b"hunter2"


def gate_with(rights: str) -> Gate:
    """Return a gate for the administrator ops, and for guest with these lines."""
    lines = [
        ENTRIES["ops"] % TOKENS["ops"][1],
        f'[[token]]\nname = "backup"\nsha256 = "{TOKENS["shop"][1]}"\nbackup = true',
        f'[[token]]\nname = "guest"\nsha256 = "{TOKENS["guest"][1]}"\n{rights}',
    ]
    return Gate(token_file.read("\n".join(lines)))


def limit(api: Harness, **limits: int) -> None:
    """Make the store smaller."""
    store = api.context.keys.store
    store.limits = replace(store.limits, **limits)


async def put(api: Harness, *keys: str, session: str = "") -> None:
    """Write keys, or lock them for a session."""
    for key in keys:
        path = f"/v1/kv/{quote(key)}" + (session and f"?acquire={session}")
        answer = await api.request("PUT", path, raw=SECRET, headers=by("ops"))
        assert answer.body.strip() == b"true", answer.body


async def session(api: Harness, *held: str, **fields: Any) -> str:
    """Create a session that holds these keys, and return its id."""
    path = "/v1/session/create"
    answer = await api.request("PUT", path, body=fields, headers=by("ops"))
    assert answer.status == 200, answer.body
    session_id = str(answer.json["ID"])
    await put(api, *held, session=session_id)
    return session_id
