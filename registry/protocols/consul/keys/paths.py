"""The routes of keys and sessions, with a fallback for clients that get no keys.

Release 0.3.0 had no key-value store, and answered every read of a key with "not found".
Programs that were set up for that release read optional keys without any permission,
even while the cluster has no leader. To keep them working, a client without permissions
for keys finds no keys and cannot write any. Until the upgrade is finalized, every
client is treated that way. These fallback responses need no leader.
"""

from collections.abc import Awaitable
from contextlib import suppress
from dataclasses import replace
from functools import partial

from registry.coordination.keys.watches import Kind
from registry.errors import RegistryError
from registry.http.access.grants import STRANGER, Permission
from registry.http.access.rules import Rule
from registry.http.answers import Answer, Held
from registry.http.connections.request_queue import Priority
from registry.http.guard import judged_grant
from registry.http.mounts import Route, RouteHandler
from registry.http.request import Request
from registry.http.warnings import warn
from registry.protocols.consul import conventions
from registry.protocols.consul.keys import permissions
from registry.protocols.consul.keys.key_reads import KeyReads
from registry.protocols.consul.keys.key_writes import KeyWritePaths
from registry.protocols.consul.keys.queries import Queries
from registry.protocols.consul.keys.sessions import SessionPaths
from registry.protocols.consul.keys.transactions import TransactionPath
from registry.protocols.consul.missing_features import MissingFeatures
from registry.protocols.frontend import Context
from registry.replication.readiness import is_leader_silent, is_sure_of_schema
from registry.replication.upgrade import FINALIZE
from registry.wire.versions import NONE_YET

# The handlers check the permissions for each key.
_RULE = Rule(Permission.READ_KEYS, is_optional=True, is_secret=True)
_RENEWAL = replace(_RULE, is_routine=True)
_KEY = "/v1/kv/{key:(?s:.*)}"
_ALL_KEYS = (Kind.TREE, "")
# If this replica's schema does not support keys, a request first waits up to this long
# for the replica to catch up with the leader. The upgrade that turns keys on may
# already be finalized, in a log entry that this replica has not applied yet.
CATCH_UP_S = 1.0


class KeyPaths:
    def __init__(self, context: Context, missing: MissingFeatures) -> None:
        self._context = context
        self._missing = missing

    def routes(self) -> list[Route]:
        """Return the paths of keys, sessions and transactions."""
        context = self._context
        queries = Queries(context)
        reads = KeyReads(context, queries)
        writes, sessions = KeyWritePaths(context), SessionPaths(context, queries)
        first, write = Priority.FIRST, Priority.REGISTRATION
        table: tuple[tuple[str, str, RouteHandler, Priority], ...] = (
            ("GET", _KEY, reads.get, first),
            ("GET", "/v1/kv", reads.get, first),
            ("PUT", _KEY, writes.put, write),
            ("DELETE", _KEY, writes.delete, write),
            ("PUT", "/v1/kv", writes.without_key, write),
            ("DELETE", "/v1/kv", writes.without_key, write),
            ("PUT", "/v1/txn", TransactionPath(context, queries).put, write),
            ("PUT", "/v1/session/create", sessions.create, write),
            ("PUT", "/v1/session/renew/{id:.*}", sessions.renew, first),
            ("PUT", "/v1/session/destroy/{id:.*}", sessions.destroy, first),
            ("PUT", "/v1/session/{path:.*}", sessions.unknown, Priority.COSTLY),
            ("GET", "/v1/session/info/{id:.*}", sessions.info, first),
            ("GET", "/v1/session/list", sessions.of_all, Priority.WATCH),
            ("GET", "/v1/session/node/{node:.*}", sessions.of_node, Priority.WATCH),
            ("GET", "/v1/session/{path:.*}", sessions.unknown, Priority.COSTLY),
        )
        return [
            self._if_offered(
                conventions.in_datacenter(
                    Route(
                        method,
                        path,
                        handler,
                        _RENEWAL if "/renew/" in path else _RULE,
                        priority,
                        is_fast=True,
                    ),
                    context.config.consul.datacenter,
                    context.catalog,
                )
            )
            for method, path, handler, priority in table
        ]

    def _if_offered(self, route: Route) -> Route:
        catalog = self._context.catalog

        def handle(request: Request) -> Awaitable[Answer]:
            if judged_grant(request) is STRANGER:
                why = permissions.why_stranger(request, self._context)
                if why == permissions.UNKNOWN_TOKEN:
                    permissions.note_unknown_token(request, self._context)
                return self._without_keys(request, why)
            if not catalog.rules.keys:
                return self._before_finalize(route, request)
            return route.handler(request)

        return replace(route, handler=handle)

    async def _before_finalize(self, route: Route, request: Request) -> Answer:
        """Handle a request while the schema on this replica does not support keys.

        Catch up with the leader first, because the upgrade may already be finalized.
        """
        context = self._context
        if not is_sure_of_schema(context.view()):
            await context.barriers.barrier(context.deadline_s())
        elif not is_leader_silent(context.view()):
            with suppress(RegistryError):
                deadline_s = context.clock.now_s() + CATCH_UP_S
                await context.consensus.barrier(deadline_s=deadline_s)
        rules = context.catalog.rules
        # Use the normal handler if the schema supports keys now. Also use it if this
        # replica has schema 0: its disk is empty, so it cannot know whether the
        # cluster's schema supports keys.
        if rules.keys or rules.schema <= NONE_YET:
            return await route.handler(request)
        answer = await self._without_keys(request)
        # A blocking query now waits, although there are no keys yet. During that wait,
        # the upgrade may be finalized and a key may be written. So wake the query when
        # any key changes.
        if isinstance(answer, Held):
            change = partial(context.key_watches.change, _ALL_KEYS)
            return Held(_ALL_KEYS, change, answer.wait_s)
        return answer

    async def _without_keys(self, request: Request, why: str = "") -> Answer:
        feature = conventions.feature_of(request.path)
        text = why or f"This registry has no {feature} until `{FINALIZE}`."
        if request.method in ("GET", "HEAD"):
            warn(request, text)
            return await self._missing.find_nothing(request, text)
        raise self._missing.refusal(request, text)
