"""Keeps the names of services and tokens out of the answers that other tokens read."""

from collections.abc import Callable

import msgspec

from registry.model import Transition
from registry.state.catalog.causes import cause_kinds, cause_texts
from registry.state.catalog.causes.cause_texts import by_author

HIDDEN_TOKEN = "another client"

# Tells if a reader may know of a service, or of all that a pattern covers.
Sees = Callable[[str], bool]


def sees_all(_name: str) -> bool:
    """Stands for a client without limits."""
    return True


def cause_for(cause: str, sees: Sees) -> str:
    """Return a cause without the name of a service that the client may not know of."""
    found = cause_kinds.successor_in(cause)
    if found is None:
        return cause
    address, name = found
    return cause if sees(name) else cause_texts.replaced(address, "another service")


def token_name_for(name: str, sees: Sees, *, shares_right: bool) -> str:
    """Return the name of a token, or a substitute if the client may not know it.

    A token is often named after its service. Those who share a policy, a lock or a key
    know each other: ``shares_right`` says that the client may do what the token did.
    """
    return name if not name or shares_right or sees(name) else HIDDEN_TOKEN


def line_for(
    line: Transition, sees: Sees, *, may_set_policy: bool = False
) -> Transition:
    """Return a line of the history, as ``cause_for`` and ``token_name_for`` show it."""
    cause = cause_for(line.cause, sees)
    if (name := cause_kinds.author_in(cause)) is not None:
        shown = token_name_for(name, sees, shares_right=may_set_policy)
        cause = cause.replace(by_author(name), by_author(shown), 1)
    return msgspec.structs.replace(line, cause=cause)
