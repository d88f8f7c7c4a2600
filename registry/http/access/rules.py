"""A rule says which permission a path needs, and for which services."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from registry.http.access.grants import EVERY, Permission
from registry.http.request import Request
from registry.wire.audit import AuditKind


def none(_request: Request) -> Iterable[str]:
    """Return no services, so that any valid token is enough for the request."""
    return ()


def every(_request: Request) -> Iterable[str]:
    """Return the pattern for all services."""
    return (EVERY,)


@dataclass(frozen=True, slots=True, eq=False)
class Rule:
    """The permission that a path requires. Rules are compared by identity."""

    # None means that no token is needed.
    permission: Permission | None = None
    services: Callable[[Request], Iterable[str]] = none
    # True if the path contains a registration's id, and the permission is needed for
    # that registration's service.
    is_by_id: bool = False
    # Without tokens, the request is only permitted from the replica's own machine.
    is_local: bool = False
    # The request is frequent, so the audit log records it only if it is refused.
    is_routine: bool = False
    # If True, the request is not refused if its client has no valid token, or has this
    # permission for nothing at all. The handler then gets the grant ``STRANGER``, which
    # permits nothing, and must neither show nor change any data.
    is_optional: bool = False
    # The responses contain secrets, so a foreign web page may not even read them.
    is_secret: bool = False

    @property
    def kind(self) -> AuditKind:
        """The audit log's category for a change that is made through this path."""
        if not self.is_local:
            return "write"
        return "admin" if self.permission is Permission.ADMIN else "operation"


OPEN = Rule()
# Any valid token will do.
KNOWN = Rule(Permission.DISCOVER)
ADMIN = Rule(Permission.ADMIN, every, is_local=True)
