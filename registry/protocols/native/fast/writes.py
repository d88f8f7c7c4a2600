"""Which writes the fast path takes: registrations, and heartbeats without a body."""

import re

from registry.catalog import limits
from registry.http.connections.turn_queue import TurnQueue
from registry.http.fast.parser import PlainRequest
from registry.model import ServiceId
from registry.ports import Clock
from registry.protocols.native.fast.heartbeats import FastHeartbeats
from registry.protocols.native.fast.registrations import FastRegistrations
from registry.protocols.native.fast.write_answers import (
    Caller,
    Records,
    WriteAnswers,
    WritesObserver,
)
from registry.services.registration import Registrar

_REGISTER = b"/register"
_HEARTBEAT_PREFIX = b"/heartbeat/"
_ID_AT = len(_HEARTBEAT_PREFIX)
_HEARTBEAT = re.compile(_HEARTBEAT_PREFIX + limits.SERVICE_ID_PATTERN.encode())

REGISTER_ROUTE = "/register"
HEARTBEAT_ROUTE = "/heartbeat/{service_id}"


class FastWrites:
    """Begins writes, and sees to it that their connections get an answer."""

    def __init__(
        self,
        registrar: Registrar,
        records: Records,
        observer: WritesObserver,
        clock: Clock,
        *,
        node_id: str,
        request_deadline_s: float,
        queue: TurnQueue,
    ) -> None:
        """``queue`` is the one in which registrations wait under overload."""
        registered, renewed = (
            WriteAnswers(route, status, records, observer, node_id)
            for route, status in (
                (REGISTER_ROUTE, "registered"),
                (HEARTBEAT_ROUTE, "ok"),
            )
        )
        self._registrations = FastRegistrations(
            registrar,
            registered,
            clock,
            request_deadline_s=request_deadline_s,
            queue=queue,
        )
        self._heartbeats = FastHeartbeats(
            registrar, renewed, clock, request_deadline_s=request_deadline_s
        )
        self.latencies = {one.route: one.latencies for one in (registered, renewed)}

    def knows(self, request: PlainRequest) -> bool:
        """Whether this is one of the two."""
        if request.method != b"POST":
            return False
        if request.body:
            return request.target == _REGISTER
        return _HEARTBEAT.fullmatch(request.target) is not None

    def begin(self, request: PlainRequest, caller: Caller) -> None:
        """Begin a known write. The caller gets its answer in a later turn."""
        if request.body:
            self._registrations.begin(request.body, caller)
        else:
            self._heartbeats.begin(ServiceId(request.target[_ID_AT:].decode()), caller)

    def abandon(self) -> None:
        """Give up all writes in progress: the server stops, and has waited for them."""
        self._registrations.abandon()
        self._heartbeats.abandon()
