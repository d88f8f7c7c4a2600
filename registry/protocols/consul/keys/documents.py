"""Keys and sessions in Consul's JSON."""

from base64 import b64encode

import orjson

from registry.http.answers import JSON_TYPE, Headers, Reply
from registry.http.request import Request
from registry.state.keys.records import Pair, Session

Document = dict[str, object]

_JSON: Headers = (JSON_TYPE,)


def pair_document(pair: Pair, *, with_value: bool = True) -> Document:
    """Return a key as Consul shows it."""
    document: Document = {
        "LockIndex": pair.lock_count,
        "Key": pair.key,
        "Flags": pair.flags,
        "Value": b64encode(pair.value).decode() if with_value and pair.value else None,
    }
    if pair.session_id:
        document["Session"] = pair.session_id
    document["CreateIndex"] = pair.created_at
    document["ModifyIndex"] = pair.modified_at
    return document


def session_document(session: Session) -> Document:
    """Return a session as Consul shows it."""
    terms = session.terms
    service_checks = [{"ID": each, "Namespace": ""} for each in terms.service_checks]
    return {
        "ID": session.id,
        "Name": terms.name,
        "Node": terms.node,
        "LockDelay": round(terms.lock_delay_s * 1e9),
        "Behavior": "delete" if terms.deletes_keys else "release",
        "TTL": terms.ttl_text,
        "NodeChecks": terms.node_checks,
        "ServiceChecks": service_checks or None,
        **({"Checks": terms.checks} if terms.checks else {}),
        "CreateIndex": session.created_at,
        "ModifyIndex": session.created_at,
    }


def json_reply(
    request: Request, document: object, headers: Headers = (), status: int = 200
) -> Reply:
    """Return a small document, indented if the client asks for that."""
    option = orjson.OPT_INDENT_2 if "pretty" in request.query else 0
    return Reply(status, (*headers, JSON_TYPE), orjson.dumps(document, option=option))


def boolean_reply(is_true: bool) -> Reply:
    """Return the response to a write: ``true`` or ``false``."""
    return Reply(200, _JSON, b"true" if is_true else b"false")
