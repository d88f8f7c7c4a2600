"""`GET /access` tells a client what it may do here."""

from aiohttp import web

from registry.http.access.grants import EVERY, PER_KEY, PER_NAME, Right
from registry.http.access.rules import KNOWN
from registry.http.answers import struct_response
from registry.http.guard import grant_of, page_obstacle
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.wire.cluster import Access

_ANYONE = (
    Right.REGISTER,
    Right.DISCOVER,
    Right.REPORT,
    Right.LOCK,
    Right.LINK,
    *PER_KEY,
)


class AccessApi(Endpoints):
    """The handler that shows a client its permissions."""

    subject = "Running"

    @Endpoint(
        "GET /access", "What you may do with your token", rule=KNOWN, answer=Access
    )
    async def access(self, request: web.Request) -> web.Response:
        gate = self._context.gate
        grant = grant_of(request, gate, request.headers.get("Authorization"))
        patterns: dict[str, list[str]] = {}
        for right in (*PER_NAME, *PER_KEY):
            if grant is None:
                patterns[right.value] = [EVERY] if right in _ANYONE else []
            else:
                patterns[right.value] = list(grant.patterns(right))
        access = Access(
            tokens=not gate.is_open,
            client="" if grant is None or gate.is_open else grant.name,
            admin=grant is not None and grant.is_admin,
            backup=grant is None or grant.allows(Right.BACKUP, EVERY),
            page_writes=page_obstacle(request, gate),
            **patterns,
        )
        return struct_response(access)
