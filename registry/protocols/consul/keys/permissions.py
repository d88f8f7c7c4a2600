"""What the client of a request may do with keys and sessions."""

from collections.abc import Callable, Sequence

from registry.diagnosis.client_troubles import (
    KEYS_NEED_BACKUP,
    KEYS_UNKNOWN_TOKEN,
    trouble_of,
)
from registry.errors import KeysMissing, NotPermitted, TokenRequired, UnknownToken
from registry.http.access.gate import demand, demand_tree
from registry.http.access.grants import EVERY, Permission, home_of
from registry.http.guard import grant_of, judged_grant
from registry.http.reading import parse
from registry.http.request import Request
from registry.protocols.consul import conventions
from registry.protocols.consul.writing.origin import origin_of
from registry.protocols.frontend import Context
from registry.state.keys.commands import ON_TREES, STORING, WRITING, Operation, Verb
from registry.support.names.prefix_patterns import matches_tree
from registry.wire.explanations import TroubleCode

# The reasons why a client gets no keys. They are short, because the npm client shows
# only texts of fewer than 80 characters.
NO_TOKEN = "No token was sent, and keys and sessions need one."
UNKNOWN_TOKEN = "The token is unknown or not valid, so it gets no keys or sessions."
NO_PERMISSIONS = "The token has no rights for keys: it needs read_keys or write_keys."


def client_name(request: Request) -> str:
    """Return the client's name for ``Session.may_be_used_by``.

    The name is empty for a client that may use every session.
    """
    grant = judged_grant(request)
    return "" if grant is None or grant.is_admin else grant.name


def patterns(request: Request, permission: Permission) -> tuple[str, ...]:
    """Return the keys and prefixes for which the client has a permission."""
    grant = judged_grant(request)
    return (EVERY,) if grant is None else grant.patterns(permission)


def is_hidden(request: Request, prefix: str) -> bool:
    """True if the client may not read any key that starts with ``prefix``.

    This depends only on the client's permissions, not on which keys exist. Such a
    client gets no keys. The index in its response must not depend on the keys under the
    prefix either, because the index would reveal which keys exist.
    """
    readable = patterns(request, Permission.READ_KEYS)
    is_partly_readable = any(pattern.startswith(prefix) for pattern in readable)
    return not is_partly_readable and not matches_tree(readable, prefix)


def readable_in(request: Request, prefix: str) -> Callable[[str], bool] | None:
    """Return a predicate that is true for the keys that the client may read.

    Return None if the client may read every key under the prefix.
    """
    grant = judged_grant(request)
    if grant is None or grant.allows_tree(Permission.READ_KEYS, prefix):
        return None
    return lambda key: grant.allows(Permission.READ_KEYS, key)


def permit_sessions(request: Request) -> None:
    """Raise NotPermitted unless the client may write at least one key."""
    if not patterns(request, Permission.WRITE_KEYS):
        raise NotPermitted(
            f"the client {client_name(request)!r} needs write_keys"
            f" {home_of(judged_grant(request))}, as sessions are for locking keys"
        )


def permit_operation(request: Request, context: Context, operation: Operation) -> None:
    """Raise NotPermitted unless the client may perform this operation.

    Reading a tree is always allowed, because unreadable keys are removed from the
    result later.
    """
    grant, verb, key = judged_grant(request), operation.verb, operation.key
    if verb in ON_TREES:
        if verb is not Verb.GET_TREE:
            demand_tree(grant, Permission.WRITE_KEYS, key)
        return
    demand(
        grant, Permission.WRITE_KEYS if verb in WRITING else Permission.READ_KEYS, key
    )
    tokens = context.gate.tokens
    if verb in STORING and tokens is not None and not tokens.has_backup_entry:
        _note(request, context, KEYS_NEED_BACKUP)
        raise NotPermitted(
            "no key can be written until an entry of the tokens file has backup = true"
            " (admin does not count), as backups would lack the keys. Add it to the"
            " entry of your backup job, or run"
            " `registry token create tokens.toml --name backup --backup`"
        )


def why_stranger(request: Request, context: Context) -> str:
    """Explain what is wrong with the token of a client that is denied all keys.

    The token may be missing, unknown, or without permissions for keys. The gate gives
    all such clients the same empty grant, ``STRANGER``, so this function looks at the
    token again. Return "" if nothing is wrong with the token.
    """
    try:
        grant = grant_of(request, context.gate, conventions.authorization(request))
    except TokenRequired:
        return NO_TOKEN
    except UnknownToken, KeysMissing:
        return UNKNOWN_TOKEN
    return (
        "" if grant is None or grant.patterns(Permission.READ_KEYS) else NO_PERMISSIONS
    )


def note_unknown_token(request: Request, context: Context) -> None:
    """Record for ``registry doctor`` that a client read keys with an unknown token."""
    is_read = request.method == "GET" and request.path.startswith("/v1/kv")
    if is_read and context.keys.store.pairs:
        _note(request, context, KEYS_UNKNOWN_TOKEN)


def _note(request: Request, context: Context, code: TroubleCode) -> None:
    client = origin_of(request, context.config)
    trouble = trouble_of(code, client, conventions.feature_of(request.path))
    context.refusals.troubles.note(trouble, context.clock.now_s())


def name_for_audit(request: Request, operations: Sequence[Operation]) -> None:
    """Choose the key that the audit log shows for a transaction.

    That is the first key that the transaction writes, or else the first that it reads.
    """
    if operations:
        first = next((op for op in operations if op.verb in WRITING), operations[0])
        request[parse.SUBJECT] = {
            "key": first.key,
            "verb": first.verb.name.lower(),
            "operations": str(len(operations)),
        }
