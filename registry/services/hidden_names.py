"""Keeps the names of services out of the causes that other tokens read."""

import msgspec

from registry.catalog import cause_kinds, cause_texts
from registry.model import (
    Transition,
)
from registry.services.machines import Sees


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


def line_for(line: Transition, sees: Sees) -> Transition:
    """Return a line of the history with its cause as ``cause_for`` shows it."""
    return msgspec.structs.replace(line, cause=cause_for(line.cause, sees))
