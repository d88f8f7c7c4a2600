"""``PUT /v1/txn``: several operations on keys, which take effect together."""

from base64 import b64decode

from registry.catalog.outcomes import Code
from registry.errors import BodyTooLarge, InvalidField, InvalidJson, NotPermitted
from registry.http.answers import Answer, Headers
from registry.http.reading.json_body import parse_json
from registry.http.request import Request
from registry.keys.commands import WRITING, Operation, Verb
from registry.keys.limits import KIB, MAX_OPERATIONS, MAX_VALUE_BYTES
from registry.keys.transactions import Failure, Report, transact
from registry.protocols.consul.keys import options, rights
from registry.protocols.consul.keys.documents import json_reply, pair_document
from registry.protocols.consul.keys.queries import Queries
from registry.protocols.consul.writing.document import Document
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown

MAX_BODY_BYTES = 512 * KIB

_VERBS = {
    "set": Verb.SET,
    "cas": Verb.SET_IF,
    "lock": Verb.LOCK,
    "unlock": Verb.UNLOCK,
    "delete": Verb.DELETE,
    "delete-cas": Verb.DELETE_IF,
    "delete-tree": Verb.DELETE_TREE,
    "get": Verb.GET,
    "get-or-empty": Verb.GET_OR_EMPTY,
    "get-tree": Verb.GET_TREE,
    "check-index": Verb.CHECK_POSITION,
    "check-session": Verb.CHECK_SESSION,
    "check-not-exists": Verb.CHECK_ABSENT,
}
_WITH_VALUES = (Verb.GET, Verb.GET_OR_EMPTY, Verb.GET_TREE)
# Consul's words for each failure.
_FAILURES = {
    (Verb.SET_IF, Code.KEY_CHANGED): "failed to set key {key}, index is stale",
    (Verb.DELETE_IF, Code.KEY_CHANGED): "failed to delete key {key}, index is stale",
    (Verb.LOCK, Code.KEY_LOCKED): "failed to lock key {key}, lock is already held",
    (Verb.LOCK, Code.LOCK_DELAYED): "failed to lock key {key} due to lock delay",
    (Verb.LOCK, Code.UNKNOWN_SESSION): "invalid session {session}",
    (Verb.UNLOCK, Code.NOT_HELD): (
        "failed to unlock key {key}, lock isn't held, or is held by another session"
    ),
    (Verb.GET, Code.UNKNOWN_KEY): "key {key} doesn't exist",
    (Verb.CHECK_POSITION, Code.UNKNOWN_KEY): (
        "failed to check index, key {key} doesn't exist"
    ),
    (Verb.CHECK_POSITION, Code.KEY_CHANGED): (
        "failed index check for key {key}, current modify index {found} != {index}"
    ),
    (Verb.CHECK_SESSION, Code.UNKNOWN_KEY): (
        "failed to check session, key {key} doesn't exist"
    ),
    (Verb.CHECK_SESSION, Code.NOT_HELD): (
        "failed session check for key {key}, current session {holder} != {session}"
    ),
    (Verb.CHECK_ABSENT, Code.KEY_EXISTS): "key {key} exists",
}
_FOREIGN = "Permission denied: the session belongs to a token with another name"


class TransactionPath:
    def __init__(self, context: Context, queries: Queries) -> None:
        self._context = context
        self._queries = queries

    async def put(self, request: Request) -> Answer:
        """Carry out a transaction. One that only reads needs no command."""
        context = self._context
        too_large = f"Request body too large, max size: {MAX_BODY_BYTES} bytes"
        body = await options.secret_body(context, request, MAX_BODY_BYTES, too_large)
        operations, errors = _operations(body), []
        rights.name_for_audit(request, operations)
        for place, operation in enumerate(operations):
            try:
                rights.permit_operation(request, context.gate, operation)
            except NotPermitted as error:
                errors.append((place, f"Permission denied: {error.detail}"))
        if errors:
            return _refusal(request, errors, ())
        headers: Headers = ()
        if any(operation.verb in WRITING for operation in operations):
            client, deadline_s = rights.client_name(request), context.deadline_s()
            report = await context.key_writes.transact(operations, client, deadline_s)
        else:
            await self._queries.reach(request)
            report = transact(context.keys.store, 0, operations)
            context.key_writes.within_limits(report.code)
            headers = self._queries.contact()
        if report.failures:
            errors = [(f.place, _text(operations[f.place], f)) for f in report.failures]
            return _refusal(request, errors, headers)
        return json_reply(request, _results(request, report), headers)


def _results(request: Request, report: Report) -> object:
    is_readable = rights.readable_in(request, "")
    results = [
        {"KV": pair_document(pair, with_value=verb in _WITH_VALUES)}
        for verb, pair in report.results
        if is_readable is None or is_readable(pair.key)
    ]
    return {"Results": results, "Errors": None}


def _refusal(
    request: Request, errors: list[tuple[int, str]], headers: Headers
) -> Answer:
    listed = [{"OpIndex": place, "What": text} for place, text in errors]
    return json_reply(request, {"Results": None, "Errors": listed}, headers, 409)


def _text(operation: Operation, failure: Failure) -> str:
    if failure.code is Code.FOREIGN_SESSION:
        return _FOREIGN
    found = failure.found
    return _FAILURES[operation.verb, failure.code].format(
        key=shown(operation.key),
        session=shown(operation.session_id),
        index=operation.position,
        holder=shown("" if found is None else found.session_id),
        found=0 if found is None else found.modified_at,
    )


def _operations(body: bytes) -> list[Operation]:
    """Parse a body. Raises subclasses of BadRequest, which never repeat a value."""
    sent = parse_json(body)
    if not isinstance(sent, list) or not all(isinstance(each, dict) for each in sent):
        raise InvalidJson('Failed to parse body: send a list of {"KV": {...}}')
    if len(sent) > MAX_OPERATIONS:
        raise BodyTooLarge(
            f"Transaction contains too many operations ({len(sent)} > {MAX_OPERATIONS})"
        )
    return [_operation(Document(each, f"[{at}].")) for at, each in enumerate(sent)]


def _operation(item: Document) -> Operation:
    if not item.get("KV"):
        raise item.invalid("KV", "is missing: a transaction here is only for keys")
    fields = item.child("KV")
    if (verb := _VERBS.get(fields.free_text("Verb"))) is None:
        raise fields.invalid("Verb", f"must be one of {', '.join(_VERBS)}")
    key = options.checked(fields.free_text("Key"))
    if not key and verb not in (Verb.DELETE_TREE, Verb.GET_TREE):
        raise fields.invalid("Key", "is missing")
    return Operation(
        verb,
        key,
        _value(fields),
        fields.integer("Flags", options.MAX_NUMBER),
        fields.integer("Index", options.MAX_NUMBER),
        fields.free_text("Session")[: options.MAX_SESSION_ID_CHARS],
    )


def _value(fields: Document) -> bytes:
    text = fields.get("Value") or ""
    try:
        if isinstance(text, str):  # The command base64 breaks its lines.
            value = b64decode(text.replace("\n", "").replace("\r", ""), validate=True)
            if len(value) <= MAX_VALUE_BYTES:
                return value
    except ValueError:
        pass
    raise InvalidField(f"{fields.name('Value')} must be base64", field="Value")
