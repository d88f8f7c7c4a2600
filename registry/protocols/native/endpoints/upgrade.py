"""`/upgrade`: shows and finishes a rolling upgrade."""

from aiohttp import web

from registry.http.access.rules import ADMIN, KNOWN
from registry.http.answers import struct_response
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.replication.readiness import not_caught_up
from registry.replication.upgrade import upgrade_of
from registry.wire.cluster import Upgrade


class UpgradeApi(Endpoints):
    """Handlers for rolling upgrades."""

    subject = "Running"

    @Endpoint(
        "GET /upgrade", "The state of a rolling upgrade", rule=KNOWN, answer=Upgrade
    )
    async def state(self, request: web.Request) -> web.Response:
        """Return the state of the upgrade. Raises NotCaughtUp."""
        view = self._context.consensus.view()
        if not view.caught_up:
            raise not_caught_up(view)
        return struct_response(upgrade_of(view))

    @Endpoint(
        "POST /upgrade/finalize",
        "Finalize a rolling upgrade. It cannot be rolled back afterwards",
        rule=ADMIN,
        answer=Upgrade,
        refused=problems.WRITE,
    )
    async def finalize(self, request: web.Request) -> web.Response:
        """Finalize the upgrade. Idempotent, but irreversible. Raises UpgradePending."""
        deadline_s = self._context.deadline_s()
        await self._context.consensus.finalize(deadline_s=deadline_s)
        return struct_response(upgrade_of(self._context.consensus.view()))
