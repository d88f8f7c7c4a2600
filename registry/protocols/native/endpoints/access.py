"""`/access` tells a client what it may do here, and where a person can log in."""

from aiohttp import web

from registry.http.access.grants import EVERY, PER_KEY, PER_NAME, Permission
from registry.http.access.rules import KNOWN, OPEN
from registry.http.answers import struct_response
from registry.http.guard import grant_of, page_obstacle
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.wire.cluster import Access
from registry.wire.login import LoginIssuer, LoginOptions

_ANYONE = (
    Permission.REGISTER,
    Permission.DISCOVER,
    Permission.REPORT,
    Permission.LOCK,
    Permission.LINK,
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
        for permission in (*PER_NAME, *PER_KEY):
            if grant is None:
                patterns[permission.value] = [EVERY] if permission in _ANYONE else []
            else:
                patterns[permission.value] = list(grant.patterns(permission))
        access = Access(
            tokens=not gate.is_open,
            client="" if grant is None or gate.is_open else grant.name,
            admin=grant is not None and grant.is_admin,
            backup=grant is None or grant.allows(Permission.BACKUP, EVERY),
            page_writes=page_obstacle(request, gate),
            **patterns,
        )
        return struct_response(access)

    @Endpoint(
        "GET /access/login",
        "The OpenID providers at which people log in",
        rule=OPEN,
        answer=LoginOptions,
    )
    async def login(self, _request: web.Request) -> web.Response:
        issuers = [
            LoginIssuer(
                one.name,
                one.url,
                one.discovery_url,
                one.client_id,
                scope=" ".join(dict.fromkeys(("openid", *one.scopes))),
            )
            for one in self._context.gate.login_issuers
        ]
        cluster = self._context.discovery.cluster_id()[:8]
        return struct_response(LoginOptions(cluster, issuers))
