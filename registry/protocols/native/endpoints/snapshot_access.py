"""`GET /access/snapshot`, which `registry doctor` reads.

The response says whether clients other than backup jobs can download snapshots with
secrets in them, and whether backups lack the key-value store.
"""

import re

from aiohttp import web

from registry.discovery import reads as discovery
from registry.http.answers import struct_response
from registry.model import Instance
from registry.protocols.hidden_values import may_hold_secret
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.rules import ALL
from registry.support.wording.redaction import redact_url
from registry.wire.cluster import SnapshotAccess, SnapshotReaders

# A URL in the JSON of an annotation.
_URL = re.compile(r'"(https?://[^"]*)')
MAX_EXPOSED = 10


class SnapshotAccessApi(Endpoints):
    """The handler that shows which clients get snapshots."""

    subject = "Running"

    @Endpoint(
        "GET /access/snapshot",
        "Which clients get snapshots, and which secrets of checks these expose",
        rule=ALL,
        answer=SnapshotAccess,
    )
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
        """Return the first few services whose checks or URLs may hold secrets."""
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
    """True if an instance's checks or URLs have parts that we hide as secrets."""
    r = instance.registration
    checks, own = r.checks, r.check
    urls = [r.health_endpoint, *(p.path for p in (own, own and own.other) if p)]
    urls += [url for _, value in r.annotations for url in _URL.findall(value)]
    return any(redact_url(u) != u for u in urls) or any(map(may_hold_secret, checks))
