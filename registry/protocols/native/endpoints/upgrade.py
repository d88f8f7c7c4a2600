"""`/upgrade`: shows and finishes a rolling upgrade."""

from aiohttp import web

from registry.http.answers import struct_response
from registry.protocols.native.endpoints import Endpoints, handles
from registry.replication.readiness import not_caught_up
from registry.replication.upgrade import upgrade_of


class UpgradeApi(Endpoints):
    """Handlers for rolling upgrades."""

    @handles("GET /upgrade")
    async def state(self, request: web.Request) -> web.Response:
        """Raises NotCaughtUp."""
        view = self._context.consensus.view()
        if not view.caught_up:
            raise not_caught_up(view)
        return struct_response(upgrade_of(view))

    @handles("POST /upgrade/finalize")
    async def finalize(self, request: web.Request) -> web.Response:
        """May be repeated, but cannot be undone. Raises UpgradePending."""
        deadline_s = self._context.deadline_s()
        await self._context.consensus.finalize(deadline_s=deadline_s)
        return struct_response(upgrade_of(self._context.consensus.view()))
