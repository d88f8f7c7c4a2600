"""``PUT /v1/txn``: several operations on keys, which take effect together."""

from base64 import b64decode
from contextlib import suppress

from registry.errors import BodyTooLarge, InvalidField, InvalidJson, NotPermitted
from registry.http.access.judged import judge_again
from registry.http.answers import Answer, Headers
from registry.http.guard import user_of
from registry.http.reading.json_body import parse_json
from registry.http.request import Request
from registry.protocols.consul.keys import options, permissions
from registry.protocols.consul.keys.documents import json_reply
from registry.protocols.consul.keys.queries import Queries
from registry.protocols.consul.keys.results import results_answer
from registry.protocols.consul.writing.document import Document, key_set
from registry.protocols.frontend import Context
from registry.protocols.plain_errors import shown
from registry.state.catalog.outcomes import Code
from registry.state.keys.commands import ON_TREES, STORING, WRITING, Operation, Verb
from registry.state.keys.limits import MAX_OPERATIONS, MAX_TRANSACTION_BYTES
from registry.state.keys.transactions import Failure, Report, transact
from registry.support.wording.visible import visible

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
_PLACES = ("Namespace", "Partition")
_FIELDS = ("Verb", "Key", "Value", "Flags", "Index", "Session")
_KNOWN, _ONLY_KV = key_set(_FIELDS + _PLACES), key_set(["KV"])
# Consul's error message for each failure.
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


# Pairs of an operation's position in the transaction and its error message.
_Errors = list[tuple[int, str]]


class TransactionPath:
    def __init__(self, context: Context, queries: Queries) -> None:
        self._context = context
        self._queries = queries

    async def put(self, request: Request) -> Answer:
        """Run a transaction. A read-only transaction needs no Raft command."""
        context = self._context
        too_large = f"Request body too large, max size: {MAX_TRANSACTION_BYTES} bytes"
        body = await options.secret_body(
            context, request, MAX_TRANSACTION_BYTES, too_large
        )
        operations, errors = operations_in(body)
        permissions.name_for_audit(request, operations)
        for place, operation in enumerate(operations):
            try:
                permissions.permit_operation(request, context, operation)
            except NotPermitted as error:
                errors.append((place, f"Permission denied: {error.detail}"))
        if errors:
            return _refusal(request, errors, ())
        headers: Headers = ()
        if any(operation.verb in WRITING for operation in operations):
            client, deadline_s = permissions.client_name(request), context.deadline_s()
            report = await context.key_writes.transact(
                operations, client, deadline_s, user_of(request)
            )
        else:
            await self._queries.reach(request)
            if judge_again(request):
                for operation in operations:
                    permissions.permit_operation(request, context, operation)
            report = transact(context.keys.store, 0, operations)
            context.key_writes.within_limits(report.code)
            headers = self._queries.contact()
        if report.failures:
            return _refusal(request, errors_in(report, operations), headers)
        return results_answer(request, report.results, headers, context)


def _refusal(request: Request, errors: _Errors, headers: Headers) -> Answer:
    listed = [{"OpIndex": place, "What": text} for place, text in errors]
    return json_reply(request, {"Results": None, "Errors": listed}, headers, 409)


def errors_in(report: Report, operations: list[Operation]) -> _Errors:
    """Return the error message of each failed operation.

    After a session has ended, its keys cannot be locked for a while (the *lock delay*).
    If any operations failed for that reason, return only their errors, as Consul does.
    """
    delayed = [each for each in report.failures if each.code is Code.LOCK_DELAYED]
    return [
        (failure.place, _text(operations[failure.place], failure))
        for failure in delayed or report.failures
    ]


def _text(operation: Operation, failure: Failure) -> str:
    if failure.code is Code.FOREIGN_SESSION:
        return _FOREIGN
    needs_session = operation.verb in (Verb.LOCK, Verb.UNLOCK)
    is_delayed = failure.code is Code.LOCK_DELAYED
    if needs_session and not operation.session_id and not is_delayed:
        return "missing session"
    found = failure.found
    return _FAILURES[operation.verb, failure.code].format(
        key=_quoted(operation.key),
        session=shown(operation.session_id),
        index=operation.position,
        holder=shown("" if found is None else found.session_id),
        found=0 if found is None else found.modified_at,
    )


def _quoted(key: str) -> str:
    """Quote a key as Go does, without shortening it.

    Long keys often differ only at their end.
    """
    escaped = key.replace("\\", "\\\\").replace('"', '\\"')
    return f'"{visible(escaped)}"'


def operations_in(body: bytes) -> tuple[list[Operation], _Errors]:
    """Parse a body, and return its operations and the errors of invalid operations.

    If there are errors, no operations are returned. A malformed body raises a subclass
    of BadRequest, whose message never contains the value of a key.
    """
    # Go's client sends null for an empty list.
    sent = parse_json(body) if body else {}
    sent = [] if sent is None else sent
    if not isinstance(sent, list) or not all(isinstance(each, dict) for each in sent):
        raise InvalidJson('Failed to parse body: send a list of {"KV": {...}}')
    if len(sent) > MAX_OPERATIONS:
        raise BodyTooLarge(
            f"Transaction contains too many operations ({len(sent)} > {MAX_OPERATIONS})"
        )
    operations, errors = [], []
    for place, each in enumerate(sent):
        fields = _fields(Document(each, f"[{place}]."))
        verb = _VERBS.get(name := fields.free_text("Verb"))
        if not _key(fields) and verb not in ON_TREES:
            errors.append((place, "Must provide key"))
        elif verb is None:
            errors.append((place, f"unknown KV verb {shown(name)}"))
        else:
            operations.append(_operation(verb, fields))
    return [] if errors else operations, errors


def _fields(item: Document) -> Document:
    """Return the object ``KV`` of an operation, and refuse unknown fields.

    If a misspelled ``Key`` were ignored, ``delete-tree`` would delete all keys.
    """
    if not item.has("KV") or item.keys_beside(_ONLY_KV):
        raise item.invalid("KV", "must be the only field: transactions are for keys")
    fields = item.child("KV")
    if fields.keys_beside(_KNOWN):
        raise item.invalid("KV", f"may only have the fields {', '.join(_FIELDS)}")
    for place in _PLACES:
        if fields.get(place) not in (None, "default"):
            raise fields.invalid(place, "must be left out: this registry has none")
    return fields


def _key(fields: Document) -> str:
    if isinstance(key := fields.as_sent("Key", ""), str):
        return key
    raise fields.invalid("Key", "must be a string")


def _operation(verb: Verb, fields: Document) -> Operation:
    check = options.writable if verb in STORING else options.checked
    return Operation(
        verb,
        check(_key(fields)),
        _value(fields),
        fields.integer("Flags", options.MAX_NUMBER),
        fields.integer("Index", options.MAX_NUMBER),
        fields.free_text("Session")[: options.MAX_SESSION_ID_CHARS],
    )


def _value(fields: Document) -> bytes:
    """Decode a value as Go does: from base64, or from a list of byte values.

    The base64 text may contain line breaks.
    """
    sent = fields.as_sent("Value", "")
    with suppress(ValueError, TypeError):
        if isinstance(sent, str):
            return b64decode(sent.replace("\n", "").replace("\r", ""), validate=True)
        if isinstance(sent, list):
            return bytes(sent)
    raise InvalidField(f"{fields.name('Value')} must be base64", field="Value")
