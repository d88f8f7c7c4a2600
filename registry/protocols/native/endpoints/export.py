"""`GET /export`, from which the links of other datacenters copy our services.

These reads are not recorded as lookups, so a link never appears as a caller.
"""

import asyncio
from typing import cast

import msgspec
from aiohttp import web

from registry.discovery.copies.export import Cursor, ExportPages, Page, Scope
from registry.errors import IndexUnknownHistory, NoLeader, NotPermitted, TooManyWatchers
from registry.http.access.grants import EVERY, Permission, home_of
from registry.http.answers import INDEX_HEADER, json_response
from registry.http.connections.request_queue import Priority
from registry.http.guard import judged_grant
from registry.protocols.frontend import Context
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import export
from registry.protocols.native.rules import READ_SOME
from registry.wire.syncs import Export, ExportedAddress

# A link's long-polling request checks for changes at most this often. Otherwise every
# write would cost work for every link, even a write to a service that the link does not
# copy.
LOOK_AGAIN_S = 0.05


class ExportApi(Endpoints):
    """The handler from which other datacenters' links read our services."""

    subject = "Syncs"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        render = export.AddressRenderer(context.catalog).render
        lane = context.pacer.lane("export")
        self._export = ExportPages(context.catalog, context.watch, lane, render)

    @Endpoint(
        "GET /export",
        "The local instances and their changes, for the link of another datacenter",
        rule=READ_SOME,
        priority=Priority.WATCH,
        takes=export.OPTIONS,
        answer=Export,
        refused=(*problems.READ, NoLeader, TooManyWatchers),
    )
    async def page(self, request: web.Request) -> web.Response:
        context, query = self._context, request.query
        wanted = export.SERVICES.read(query) or (EVERY,)
        cursor = export.CURSOR.read(query)
        wait_s = export.WAIT_S if export.WAITS.read(query) else 0.0
        wait_s = context.gate.longest_wait_s(judged_grant(request), wait_s)
        until_s = context.clock.now_s() + wait_s
        is_rewound = await self._is_rewound(cursor)
        page, scope = await self._next(request, wanted, None if is_rewound else cursor)
        while page.is_complete and not page.addresses and wait_s:
            waiting = asyncio.ensure_future(self._change(page.cursor.index, until_s))
            if not await context.watchers.hold(request, waiting):
                wait_s = 0.0
            page, scope = await self._next(request, wanted, page.cursor)
        answer = Export(
            cluster_id=page.cursor.cluster_id,
            datacenter=context.config.consul.datacenter,
            cursor=export.cursor_text(page.cursor),
            first=page.is_first,
            rewound=is_rewound,
            complete=page.is_complete,
            denied=scope.denied(),
            # The addresses are already serialized, because their size decided how many
            # fit into this response.
            addresses=cast(list[ExportedAddress], [*map(msgspec.Raw, page.addresses)]),
        )
        headers = {INDEX_HEADER: str(page.cursor.seen)}
        return json_response(msgspec.json.encode(answer), headers)

    async def _is_rewound(self, cursor: Cursor | None) -> bool:
        """Wait until this replica has reached the index in a link's cursor.

        Return True if the cluster never had that index, for example after a restore.
        """
        context = self._context
        await self._demand_current()
        if cursor is None or cursor.cluster_id != context.discovery.cluster_id():
            return False
        try:
            await context.watch.confirm(cursor.seen, deadline_s=context.deadline_s())
        except IndexUnknownHistory:
            return True
        return False

    async def _demand_current(self) -> None:
        """Raise NoLeader if this replica may be behind the leader.

        The link that reads this export cannot tell that the replica is behind. It would
        copy outdated instances.
        """
        if (age_ms := (await self._context.reach()).age_ms) is not None:
            raise NoLeader(
                f"this replica may be {age_ms / 1000:.0f} s behind its leader, or has"
                " none: ask another replica"
            )

    async def _next(
        self, request: web.Request, wanted: tuple[str, ...], cursor: Cursor | None
    ) -> tuple[Page, Scope]:
        await self._demand_current()
        grant = judged_grant(request)
        scope = Scope(
            wanted, grant.patterns(Permission.DISCOVER) if grant else (EVERY,)
        )
        # Refuse instead of returning an empty list, which would make the link remove
        # all its copies.
        if grant and not scope.permitted:
            raise NotPermitted(
                f"the client {grant.name!r} may not discover any service: it needs"
                f" discover {home_of(grant)}"
            )
        cluster_id = self._context.discovery.cluster_id()
        return await self._export.page(cluster_id, scope, cursor), scope

    async def _change(self, index: int, until_s: float) -> bool:
        """Wait for a change of any service. Return False once the time is up."""
        context = self._context
        await asyncio.sleep(LOOK_AGAIN_S)
        has_changed = await context.watch.wait(None, index, deadline_s=until_s)
        return has_changed and context.clock.now_s() < until_s
