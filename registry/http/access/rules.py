"""A rule says which permission a path needs, and for which services."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from registry.http.access.grants import EVERY, Right
from registry.http.request import Request
from registry.wire.audit import AuditKind


def none(_request: Request) -> Iterable[str]:
    """Return no service: every token permits such a request."""
    return ()


def every(_request: Request) -> Iterable[str]:
    """Return the pattern for all services."""
    return (EVERY,)


@dataclass(frozen=True, slots=True, eq=False)
class Rule:
    """What a path needs. Rules are compared by identity."""

    # None: no token is needed.
    right: Right | None = None
    services: Callable[[Request], Iterable[str]] = none
    # The path has a registration's id, and the right is needed for that service.
    is_by_id: bool = False
    # Without tokens, the request is only permitted from the replica's own machine.
    is_local: bool = False
    # Frequent requests: the audit log has only those that were refused.
    is_routine: bool = False
    # A client that has the right for nothing, or no valid token, is not refused. The
    # handler finds the grant ``STRANGER``, and must show and change nothing.
    is_optional: bool = False
    # Its answers hold secrets, so a foreign web page may not even read.
    is_secret: bool = False

    @property
    def kind(self) -> AuditKind:
        """What the audit calls a change on this path."""
        if not self.is_local:
            return "write"
        return "admin" if self.right is Right.ADMIN else "operation"


OPEN = Rule()
# Any valid token will do.
KNOWN = Rule(Right.DISCOVER)
ADMIN = Rule(Right.ADMIN, every, is_local=True)
