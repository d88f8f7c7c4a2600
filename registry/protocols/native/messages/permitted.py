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
    """Return the services that a list may show; None if the client gets them all.

    Raises NotPermitted if the client may discover no service, because an empty list
    would suggest that nothing is wrong.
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
