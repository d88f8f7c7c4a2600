"""Consul's keys, sessions and transactions, which have two sets of answers.

A client without rights for keys gets those of 0.3.0, as does every client until the
upgrade is finalized. The names of the other answers have ``WITH_RIGHTS`` in them.
"""

from collections.abc import Mapping
from typing import Any

from tests.surface.answer_names import document_of, field_names, head_names, requested
from tests.surface.names import Names
from tests.surface.replica import KEY

WITH_RIGHTS = "with rights for keys"
CHOICES = {"Behavior"}
PARTS = {"key": KEY, "node": "rack-1", "path": "create"}
SESSION = {"Name": "report", "Node": PARTS["node"], "TTL": "1h", "LockDelay": "0s"}
ROUTES = (
    "GET /v1/kv/unknown",
    "GET /v1/kv/{key}",
    "PUT /v1/kv/{key}",
    "DELETE /v1/kv/{key}",
    "GET /v1/kv",
    "PUT /v1/kv",
    "DELETE /v1/kv",
    "GET /v1/session/{path}",
    "PUT /v1/session/{path}",
    "PUT /v1/session/create",
    "PUT /v1/session/renew/{id}",
    "PUT /v1/session/destroy/{id}",
    "GET /v1/session/info/{id}",
    "GET /v1/session/list",
    "GET /v1/session/node/{node}",
    "PUT /v1/txn",
)
# In this order: the reads see what the writes before them have left.
REQUESTS: tuple[tuple[str, object], ...] = (
    ("PUT /v1/kv/{key}", "green"),
    ("PUT /v1/kv/{key}/lock?acquire={id}", None),
    ("GET /v1/kv/{key}", None),
    ("GET /v1/kv/{key}?raw", None),
    ("GET /v1/kv/{key}?recurse", None),
    ("GET /v1/kv/{key}?keys", None),
    ("GET /v1/kv/unknown", None),
    ("PUT /v1/txn", [{"KV": {"Verb": "get", "Key": KEY}}]),
    ("PUT /v1/txn?fails", [{"KV": {"Verb": "get", "Key": "unknown"}}]),
    ("GET /v1/session/info/{id}", None),
    ("GET /v1/session/list", None),
    ("GET /v1/session/node/{node}", None),
    ("GET /v1/session/{path}", None),
    ("PUT /v1/session/renew/{id}", None),
    ("PUT /v1/session/renew/unknown", None),
    ("PUT /v1/kv/{key}?acquire=unknown", None),
    ("PUT /v1/session/destroy/{id}", None),
    ("DELETE /v1/kv/{key}", None),
    ("DELETE /v1/kv/{key}?recurse", None),
)


def names_without_keys(url: str, headers: Mapping[str, str] | None = None) -> Names:
    """Call each route as a client that gets no keys."""
    names: Names = {}
    for route in ROUTES:
        line = route.format(**PARTS, id="unknown")
        with requested(url, line, headers=headers) as answer:
            names |= head_names(route, answer)
            names |= field_names(f"{route} answer", [document_of(answer)])
    return names


def names_with_keys(url: str) -> Names:
    """Use keys and a session at a replica without tokens, and remove them again."""
    names: Names = {}

    def call(route: str, body: object, session_id: str = "") -> Any:
        name = f"{route} {WITH_RIGHTS}"
        with requested(url, route.format(**PARTS, id=session_id), body) as answer:
            document = document_of(answer)
            names.update(head_names(name, answer))
        names.update(field_names(f"{name} answer", [document], CHOICES))
        return document

    session_id = call("PUT /v1/session/create", SESSION)["ID"]
    for route, body in REQUESTS:
        call(route, body, session_id)
    return names
