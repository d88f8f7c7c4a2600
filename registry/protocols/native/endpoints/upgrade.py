"""`/upgrade`: shows and finishes a rolling upgrade."""

from dataclasses import dataclass

import orjson
from aiohttp import web

from registry.ports import Clock, Operated
from registry.protocols.native.messages.render import json_response
from registry.replication import upgrade
from registry.replication.readiness import not_caught_up


@dataclass(frozen=True, slots=True)
class UpgradeDependencies:
    """What the handlers use."""

    consensus: Operated
    clock: Clock
    request_deadline_s: float


class UpgradeApi:
    """Handlers for rolling upgrades."""

    def __init__(self, deps: UpgradeDependencies) -> None:
        self._deps = deps

    def routes(self) -> list[web.RouteDef]:
        """Return the paths of these handlers."""
        return [
            web.get("/upgrade", self.state),
            web.post("/upgrade/finalize", self.finalize),
        ]

    async def state(self, request: web.Request) -> web.Response:
        """``GET /upgrade``. Raises NotCaughtUp."""
        view = self._deps.consensus.view()
        if not view.caught_up:
            raise not_caught_up(view)
        return _answer(upgrade.upgrade_of(view))

    async def finalize(self, request: web.Request) -> web.Response:
        """``POST /upgrade/finalize``: may be repeated."""
        deadline_s = self._deps.clock.now_s() + self._deps.request_deadline_s
        found = await upgrade.finalize(self._deps.consensus, deadline_s=deadline_s)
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
