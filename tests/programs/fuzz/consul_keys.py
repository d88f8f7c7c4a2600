"""Requests about keys and sessions: what is not refused must be fit for the log."""

from urllib.parse import quote, quote_from_bytes

import orjson

from registry.errors import InvalidField
from registry.http.reading.json_body import optional_object
from registry.http.request import PlainRequest, Sent, url_of
from registry.protocols.consul.keys import options, session_terms, transactions
from registry.protocols.consul.keys.documents import pair_document, session_document
from registry.protocols.consul.writing.document import Document
from registry.replication.proposals import encode
from registry.state.catalog.outcomes import Code
from registry.state.keys.commands import STORING, OpenSession, Transact, decode
from registry.state.keys.limits import KEY_LIMITS, MAX_KEY_BYTES
from registry.state.keys.records import Session
from registry.state.keys.store import Store
from registry.state.keys.transactions import transact

TRANSACTIONS = (
    b'[{"KV":{"Verb":"set","Key":"a/b","Value":"QUJD\\n","Flags":18446744073709551615}}'
    b',{"kv":{"verb":"cas","key":"a/\\u00e9","value":[0,255],"index":0},"Node":null},'
    b'{"KV":{"Verb":"get-tree","Key":"a/"}},{"KV":{"Verb":"delete-tree","Key":""}}]',
    b'[{"KV":{"Verb":"lock","Key":"a","Session":"x","Namespace":"default"}},'
    b'{"KV":{"Verb":"unlock","Key":"a"}},{"KV":{"Verb":"get-or-empty","Key":"{a}"}},'
    b'{"KV":{"Verb":"check-index","Key":"a","Index":7}},{"KV":{"Verb":"get","Key":"b"}}'
    b',{"KV":{"Verb":"check-session","Key":"a","Session":"x"}}]',
)
SESSIONS = (
    b'{"Name":"a","Node":"b","TTL":"1m30s","LockDelay":"1ms","Behavior":"delete"}',
    b'{"lockdelay":15,"ttl":"10s","checks":["serfHealth","a"],"NodeChecks":["b"],'
    b'"ServiceChecks":[{"ID":"service:c","Namespace":""}]}',
)
PATHS = (b"a/b%2Fc%252F+%20/", b"%C3%A9/.lock/..a", b"v1/kv/100%")


def transaction(body: bytes) -> None:
    operations, errors = transactions.operations_in(body)
    if errors:
        orjson.dumps(errors)
        return
    command = Transact(operations=tuple(operations))
    assert decode(encode(command)) == command
    for each in operations:
        if each.verb in STORING:
            _assert_is_named(each.key)
    report = transact(Store(KEY_LIMITS), 256, operations)
    assert (report.code is Code.OK) != bool(report.failures)
    orjson.dumps(transactions.errors_in(report, operations))
    orjson.dumps([pair_document(pair) for _, pair in report.results])


def session(body: bytes) -> None:
    terms = session_terms.terms_of(Document(optional_object(body)), "")
    command = OpenSession(session_id="a", terms=terms, at_ms=0)
    assert decode(encode(command)) == command
    assert 0 <= terms.lock_delay_s <= session_terms.MAX_LOCK_DELAY_S
    assert terms.lasts_s == 0 or 2 <= terms.lasts_s <= 2 * session_terms.MAX_TTL_S
    orjson.dumps(session_document(Session("a", terms, 1, 1, 0)))


def path(sent: bytes) -> None:
    """A read finds a clean key, and a write is refused or names that same key."""
    escaped = quote_from_bytes(sent, safe="/%+:@;=")
    key = _key("GET", escaped)
    assert len(key.encode()) <= MAX_KEY_BYTES
    _assert_is_named(key)
    assert {"", ".", ".."}.isdisjoint(key.removesuffix("/").split("/")) or not key
    assert _key("PUT", escaped) == key


def _assert_is_named(key: str) -> None:
    try:
        found = {_key(method, quote(key, safe="")) for method in ("GET", "PUT")}
    except InvalidField as error:  # It must not pass for a refusal of the input.
        raise AssertionError(error.detail) from error
    assert found == {key}


def _key(method: str, escaped: str) -> str:
    target = f"/v1/kv/{escaped}"
    routed = url_of(target).path_safe.removeprefix("/v1/kv/")
    parts = {"key": routed.replace("%2F", "/").replace("%25", "%")}
    request = PlainRequest()
    request.sent = Sent(method, target, None, b"", match_info=parts)
    return options.key_of(request)
