"""What the client of a request may do with keys and sessions."""

from collections.abc import Callable

from registry.errors import NotPermitted
from registry.http.access.gate import Gate, demand
from registry.http.access.grants import EVERY, Right
from registry.http.guard import judged_grant
from registry.http.request import Request
from registry.keys.commands import ON_TREES, STORING, WRITING, Operation, Verb


def client_name(request: Request) -> str:
    """Return the name for ``Session.may_be_used_by``."""
    grant = judged_grant(request)
    return "" if grant is None or grant.is_admin else grant.name


def patterns(request: Request, right: Right) -> tuple[str, ...]:
    """Return the keys and prefixes for which the client has a right."""
    grant = judged_grant(request)
    return (
        (EVERY,) if grant is None or grant.is_admin else grant.services.get(right, ())
    )


def covers_tree(request: Request, right: Right, prefix: str) -> bool:
    """True if the client has a right for every key that could have a prefix."""
    return any(
        pattern.endswith(EVERY) and prefix.startswith(pattern[:-1])
        for pattern in patterns(request, right)
    )


def readable_in(request: Request, prefix: str) -> Callable[[str], bool] | None:
    """Return what tells the keys of a tree that the client may read; None: all."""
    grant = judged_grant(request)
    if grant is None or covers_tree(request, Right.READ_KEYS, prefix):
        return None
    return lambda key: grant.allows(Right.READ_KEYS, key)


def permit_sessions(request: Request) -> None:
    """Raise NotPermitted unless the client may write some key."""
    if not patterns(request, Right.WRITE_KEYS):
        raise NotPermitted(
            f"the client {client_name(request)!r} needs write_keys in the tokens file,"
            " as sessions are for locking keys"
        )


def permit_operation(request: Request, gate: Gate, operation: Operation) -> None:
    """Raise NotPermitted unless the client may do this. Trees are filtered later."""
    grant, verb, key = judged_grant(request), operation.verb, operation.key
    if verb in ON_TREES:
        if verb is not Verb.GET_TREE and not covers_tree(
            request, Right.WRITE_KEYS, key
        ):
            raise NotPermitted(
                f"the client {client_name(request)!r} may not delete this tree: it"
                f" needs {key + EVERY!r} in write_keys in the tokens file"
            )
        return
    demand(grant, Right.WRITE_KEYS if verb in WRITING else Right.READ_KEYS, key)
    tokens = gate.tokens
    if verb in STORING and tokens is not None and not tokens.has_backup_entry:
        raise NotPermitted(
            "no key can be written until an entry of the tokens file has backup = true,"
            ' as discover = ["*"] permits snapshots until then: give it to the token of'
            " your backup job"
        )
