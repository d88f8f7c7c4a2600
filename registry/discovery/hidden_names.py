"""Hides the names of services and tokens from clients that may not see them."""

from collections.abc import Callable

import msgspec

from registry.model import Transition
from registry.state.catalog.causes import cause_kinds, cause_texts
from registry.state.catalog.causes.cause_texts import by_author

HIDDEN_TOKEN = "another client"

# Given a service's name, returns True if the reader may see that service. Given a
# pattern, returns True if the reader may see every service that matches it.
Sees = Callable[[str], bool]


def sees_all(_name: str) -> bool:
    """The ``Sees`` function of a client that may see every service."""
    return True


def cause_for(cause: str, sees: Sees) -> str:
    """Return a cause, hiding any service name that the client may not see."""
    found = cause_kinds.successor_in(cause)
    if found is None:
        return cause
    address, name = found
    return cause if sees(name) else cause_texts.replaced(address, "another service")


def token_name_for(name: str, sees: Sees, *, shares_permission: bool) -> str:
    """Return the name of a token, or a placeholder if the client may not see it.

    A token is often named after its service, so its name can reveal that service. But
    clients that work on the same policy, lock or key may see each other's names.

    So set ``shares_permission`` if the client has the permission that the named token
    used. For example, a client that may set a policy may see who else has set it.
    """
    return name if not name or shares_permission or sees(name) else HIDDEN_TOKEN


def line_for(
    line: Transition, sees: Sees, *, may_set_policy: bool = False
) -> Transition:
    """Return a history entry without the names that the client may not see."""
    cause = cause_for(line.cause, sees)
    if (name := cause_kinds.author_in(cause)) is not None:
        shown = token_name_for(name, sees, shares_permission=may_set_policy)
        cause = cause.replace(by_author(name), by_author(shown), 1)
    return msgspec.structs.replace(line, cause=cause)
