"""`/upgrade`: shows and finishes a rolling upgrade."""

import orjson
from aiohttp import web

from registry.http.answers import json_response
from registry.protocols.native.endpoints import Endpoints, handles
from registry.replication import upgrade
from registry.replication.readiness import not_caught_up


class UpgradeApi(Endpoints):
    """Handlers for rolling upgrades."""

    @handles("GET /upgrade")
    async def state(self, request: web.Request) -> web.Response:
        """Raises NotCaughtUp."""
        view = self._context.consensus.view()
        if not view.caught_up:
            raise not_caught_up(view)
        return _answer(upgrade.upgrade_of(view))

    @handles("POST /upgrade/finalize")
    async def finalize(self, request: web.Request) -> web.Response:
        """May be repeated."""
        deadline_s = self._context.deadline_s()
        found = await upgrade.finalize(self._context.consensus, deadline_s=deadline_s)
        return _answer(found)


def _answer(found: upgrade.Upgrade) -> web.Response:
    document = {
        "written": found.written,
        "agreed": found.is_agreed,
        "understood": found.understood,
        "pending": found.is_pending,
        "waits_for": found.waits_for,
        "brings": found.brings,
    }
    return json_response(orjson.dumps(document))
