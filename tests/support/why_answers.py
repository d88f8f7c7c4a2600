"""Canned answers for `registry why`."""

import json

from registry.wire.explanations import Why
from registry.wire.reading import read

# The fields that a command needs in every answer.
NOTHING_FOUND = {"matched": "nothing", "counts": {}, "instances": []}
ANSWER = {
    "query": "web",
    "matched": "service",
    "counts": {"instances": 1, "healthy": 0},
    "instances": [],
    "findings": [
        {"code": "none_healthy", "text": "0 of 1 healthy", "advice": ""},
        {"code": "unhealthy", "text": "h:80 is unhealthy", "advice": "look"},
    ],
}
WHY = "GET /why?q=web&stale=1"


def cluster(*urls: str) -> tuple[int, str]:
    """Answer as `GET /cluster` would, with members a, b, … at these addresses."""
    members = [{"node_id": n, "http": u} for n, u in zip("abc", urls, strict=False)]
    return 200, json.dumps({"node_id": "a", "members": members})


def why_answer(**fields: object) -> Why:
    """Read an answer that matches nothing, apart from these fields of its JSON."""
    return read(NOTHING_FOUND | fields, Why)
