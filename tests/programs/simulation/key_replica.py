"""A simulated replica that answers Consul's requests for keys and sessions.

The handlers and all behind them are the real ones. Only the server is left out.
"""

import asyncio
import re
from collections.abc import Callable
from dataclasses import fields
from typing import Any, cast
from unittest.mock import Mock

from multidict import CIMultiDict, CIMultiDictProxy

from registry.config.settings import Config
from registry.errors import RegistryError, SessionRefused, UnknownSession
from registry.http.answers import Held, Reply
from registry.http.request import ConnectionPeer, Head, PlainRequest, Sent, url_of
from registry.http.watchers import Watchers
from registry.protocols.consul import conventions
from registry.protocols.consul.keys.key_reads import KeyReads
from registry.protocols.consul.keys.key_writes import KeyWritePaths
from registry.protocols.consul.keys.queries import Queries
from registry.protocols.consul.keys.sessions import SessionPaths
from registry.protocols.consul.keys.transactions import TransactionPath
from registry.protocols.frontend import Context
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.keys.commands import TYPE_OFFSET, TYPE_PREFIX
from tests.programs.keys.clients import Response
from tests.programs.simulation.duty_replica import DutyReplica
from tests.programs.simulation.lease_judge import NONCE_BYTES
from tests.programs.simulation.lease_machine import SimLeaseCatalog

DEADLINE_S = 2.0


class SimKeysCatalog(SimLeaseCatalog, ReplicatedCatalog):
    """The catalog with the keys beside it."""

    def apply(self, position: int, command: bytes) -> bytes:
        """The judge of leases hears only of the catalog's commands."""
        if command.startswith(TYPE_PREFIX, NONCE_BYTES + TYPE_OFFSET):
            return ReplicatedCatalog.apply(self, position, command[NONCE_BYTES:])
        return super().apply(position, command)


class _Connection:
    remote = "10.0.0.1"
    caller = ConnectionPeer(remote)


class KeyReplica(DutyReplica):
    """Adds the handlers."""

    def __init__(self, *arguments: Any, **named: Any) -> None:
        super().__init__(*arguments, **named)
        parts: dict[str, Any] = {field.name: None for field in fields(Context)}
        parts |= vars(self.context)
        parts |= {
            "config": Config(request_deadline_seconds=DEADLINE_S),
            "consensus": self.consensus,
            "discovery": self.discovery,
            "gate": Mock(tokens=None),
            "metrics": Mock(),
        }
        context = Context(**parts)
        vars(context)["refusal_log"] = Mock()
        self._watchers = Watchers(cast(Any, None))
        queries = Queries(context)
        writes, sessions = KeyWritePaths(context), SessionPaths(context, queries)
        self._handlers: dict[str, Callable[..., Any]] = {
            "GET /v1/kv/(?P<key>.*)": KeyReads(context, queries).get,
            "PUT /v1/kv/(?P<key>.*)": writes.put,
            "DELETE /v1/kv/(?P<key>.*)": writes.delete,
            "PUT /v1/txn": TransactionPath(context, queries).put,
            "PUT /v1/session/create": sessions.create,
            "PUT /v1/session/renew/(?P<id>.*)": sessions.renew,
            "PUT /v1/session/destroy/(?P<id>.*)": sessions.destroy,
            "GET /v1/session/info/(?P<id>.*)": sessions.info,
            "GET /v1/session/list": sessions.of_all,
        }

    async def answer(self, method: str, target: str, body: bytes) -> Response:
        """Handle a request, again after each wait, as the server does."""
        url = url_of(target)
        found, handler = next(
            (found, handler)
            for pattern, handler in self._handlers.items()
            if (found := re.fullmatch(pattern, f"{method} {url.path}"))
        )
        request = PlainRequest()
        request.protocol = cast(Any, _Connection())
        request.sent = Sent(
            method, target, _head(body), body, None, found.groupdict(), url.query
        )
        try:
            while isinstance(reply := await handler(request), Held):
                woken = asyncio.Event()
                leave = self._watchers.park(request, reply, woken.set)
                try:
                    await woken.wait()
                finally:
                    leave()
        except UnknownSession:
            return Response(404)
        except RegistryError as error:
            if error.status < 500 and not isinstance(error, SessionRefused):
                raise
            return Response(500, body=error.detail.encode())
        assert isinstance(reply, Reply)
        assert isinstance(reply.body, bytes)
        index = dict(reply.headers).get(conventions.INDEX_HEADER, "0")
        return Response(reply.status, int(index), reply.body)


def _head(body: bytes) -> Head:
    return Head(
        headers=CIMultiDictProxy(CIMultiDict()),
        body_bytes=len(body),
        has_body=bool(body),
        closes=False,
        condition=None,
        is_forwarded=False,
        variant="",
        said=None,
        origin=None,
        known_as=None,
        members_tag=None,
    )
