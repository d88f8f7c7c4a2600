"""The calls of a service, by version and by instance."""

import msgspec
from aiohttp import web

from registry.errors import UpgradePending
from registry.http.answers import json_response, read_headers
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.endpoints.policy_conditions import present_etag
from registry.protocols.native.messages import options, parameters

SHOWN_INSTANCES = 1_000

_encode = msgspec.json.Encoder().encode


class TrafficApi(Endpoints):
    """Handlers for the traffic of one service."""

    @handles("GET /services/{service_name}/traffic")
    async def traffic(self, request: web.Request) -> web.Response:
        context, name = self._context, parameters.NAME.read(request)
        limit = options.TRAFFIC_INSTANCES.read(request.query)
        headers = await self._reach(request)
        found = context.versions.of(
            name,
            max_instances=SHOWN_INSTANCES if limit is None else limit,
            etag=present_etag(context, name),
        )
        return json_response(_encode(found), headers)

    @handles("GET /services/{service_name}/traffic/history")
    async def history(self, request: web.Request) -> web.Response:
        name = parameters.NAME.read(request)
        headers = await self._reach(request)
        return json_response(
            _encode(self._context.versions.last_hour.of(name)), headers
        )

    async def _reach(self, request: web.Request) -> dict[str, str]:
        provenance = await self._context.reach(options.consistency(request.rel_url))
        catalog = self._context.catalog
        if not catalog.rules.version_traffic:
            raise UpgradePending(
                "the calls of each version are known after `registry upgrade finalize`"
            )
        return read_headers(catalog.index, provenance)
