"""`GET /access` tells a client what it may do here.

`GET /access/snapshot` tells the doctor whether snapshots show secrets to more clients
than those that make backups, and whether backups lack the keys.
"""

import re

from aiohttp import web

from registry.discovery import reads as discovery
from registry.http.access.grants import EVERY, PER_KEY, PER_NAME, Right
from registry.http.answers import struct_response
from registry.http.guard import grant_of, page_obstacle
from registry.model import Instance
from registry.protocols.hidden_values import may_hold_secret
from registry.protocols.native.endpoints import Endpoints, handles
from registry.wire.cluster import Access, SnapshotAccess, SnapshotReaders
from registry.wording.redaction import redact_url

# A URL in the JSON of an annotation.
_URL = re.compile(r'"(https?://[^"]*)')
MAX_EXPOSED = 10
_ANYONE = (
    Right.REGISTER,
    Right.DISCOVER,
    Right.REPORT,
    Right.LOCK,
    Right.LINK,
    *PER_KEY,
)


class AccessApi(Endpoints):
    """Handlers that show the rights of clients."""

    @handles("GET /access")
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

    @handles("GET /access/snapshot")
    async def snapshot(self, request: web.Request) -> web.Response:
        tokens = self._context.gate.tokens
        readers: SnapshotReaders
        if tokens is not None and tokens.has_backup_entry:
            readers, exposed = "backup", []
        else:
            readers = "anyone" if tokens is None else "discover"
            exposed = await self._services_with_secrets()
        left_out = len(self._context.keys.store.pairs) if readers == "discover" else 0
        return struct_response(SnapshotAccess(readers, exposed, left_out))

    async def _services_with_secrets(self) -> list[str]:
        """Return the first few such services."""
        found: list[str] = []
        lane = self._context.pacer.lane("exposed secrets")
        async for name in lane.paced(self._context.discovery.names()):
            candidates = self._context.discovery.candidates(name, discovery.EVERY)
            if any(map(_has_secrets, candidates.instances)):
                found.append(name)
                if len(found) == MAX_EXPOSED:
                    break
        return found


def _has_secrets(instance: Instance) -> bool:
    """True if a check or a URL has a part that lists leave out."""
    r = instance.registration
    checks, own = r.checks, r.check
    urls = [r.health_endpoint, *(p.path for p in (own, own and own.other) if p)]
    urls += [url for _, value in r.annotations for url in _URL.findall(value)]
    return any(redact_url(u) != u for u in urls) or any(map(may_hold_secret, checks))
