"""A rule says which permission a path needs, and for which services."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from aiohttp import web

from registry.http.access.grants import EVERY, Right


def none(_request: web.Request) -> Iterable[str]:
    """About no service: every token permits it."""
    return ()


def every(_request: web.Request) -> Iterable[str]:
    """About all services."""
    return (EVERY,)


@dataclass(frozen=True, slots=True, eq=False)
class Rule:
    """What a path needs. Rules are compared by identity."""

    # None: no token is needed.
    right: Right | None = None
    services: Callable[[web.Request], Iterable[str]] = none
    # The path has a registration's id, and its service counts.
    is_by_id: bool = False
    # Without tokens it is only permitted from the replica's own machine.
    is_local: bool = False
    # Frequent requests: the audit log has only those that were refused.
    is_routine: bool = False


OPEN = Rule()
# For every token.
KNOWN = Rule(Right.DISCOVER)
ADMIN = Rule(Right.ADMIN, every, is_local=True)
