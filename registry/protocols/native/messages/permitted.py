"""`?permitted` limits a list of all services to those that the client may discover.

A client must ask for this explicitly. A client that expected the full list would
conclude that the missing services are gone.
"""

from registry.http.access.grants import EVERY, Permission
from registry.http.guard import judged_grant, permit
from registry.http.request import Request
from registry.protocols.native.messages import options
from registry.support.names.parts import Part


def part_of(request: Request) -> Part | None:
    """Return the services that a list is limited to, or None for no limit.

    The list is limited if the client sends `?permitted`, and may discover some services
    but not all.

    If the client may discover no service at all, raise NotPermitted. We do not return
    an empty list, because an empty list of outages, for example, would suggest that
    nothing is wrong.
    """
    grant = judged_grant(request)
    patterns = grant.patterns(Permission.DISCOVER) if grant else ()
    if options.PERMITTED.read(request.query) and patterns and EVERY not in patterns:
        return Part.of(patterns)
    permit(request, Permission.DISCOVER, EVERY)
    return None


def part_headers(part: Part | None) -> dict[str, str]:
    """Return the header that marks a partial response."""
    return {"X-Registry-Partial": "true"} if part else {}
