"""Keeps the names of services and tokens out of the causes that other tokens read."""

import msgspec

from registry.catalog import cause_kinds, cause_texts
from registry.catalog.cause_texts import by_author
from registry.model import (
    Transition,
)
from registry.services.machines import Sees

HIDDEN_AUTHOR = "another client"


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


def author_for(name: str, sees: Sees, *, may_set_policy: bool) -> str:
    """Return who has changed a policy, or a substitute if the client may not know.

    A token is often named after its service. Those who share a policy know each other.
    """
    return name if may_set_policy or sees(name) else HIDDEN_AUTHOR


def line_for(
    line: Transition, sees: Sees, *, may_set_policy: bool = False
) -> Transition:
    """Return a line of the history, as ``cause_for`` and ``author_for`` show it."""
    cause = cause_for(line.cause, sees)
    if (name := cause_kinds.author_in(cause)) is not None:
        shown = author_for(name, sees, may_set_policy=may_set_policy)
        cause = cause.replace(by_author(name), by_author(shown), 1)
    return msgspec.structs.replace(line, cause=cause)
