"""Which writes the fast path takes: registrations, and heartbeats without a body."""

import re

from registry.catalog import limits
from registry.catalog.outcomes import Code
from registry.http.access.grants import Grant, Right
from registry.http.fast.fast_path import Caller
from registry.http.fast.parser import PlainRequest
from registry.model import ServiceId
from registry.protocols.frontend import Context
from registry.protocols.native.fast.registrations import FastRegistrations
from registry.protocols.native.fast.write_answers import (
    WriteAnswers,
)
from registry.services.registration import Renewal

_REGISTER = b"/register"
_HEARTBEAT_PREFIX = b"/heartbeat/"
_ID_AT = len(_HEARTBEAT_PREFIX)
_HEARTBEAT = re.compile(_HEARTBEAT_PREFIX + limits.SERVICE_ID_PATTERN.encode())

REGISTER_ROUTE = "/register"
HEARTBEAT_ROUTE = "/heartbeat/{service_id}"


class FastWrites:
    """Begins writes, and sees to it that their connections get an answer."""

    def __init__(self, context: Context) -> None:
        registered = WriteAnswers(REGISTER_ROUTE, "registered", context)
        renewed = WriteAnswers(HEARTBEAT_ROUTE, "ok", context)
        self._registrations = FastRegistrations(context, registered)
        self._heartbeats = FastHeartbeats(context, renewed)
        self._name_of = context.discovery.name_of
        self.latencies = {one.route: one.latencies for one in (registered, renewed)}

    def knows(self, request: PlainRequest) -> bool:
        """Return True for a registration, and for a heartbeat without a body."""
        if request.method != b"POST":
            return False
        if request.body:
            return request.target == _REGISTER
        return _HEARTBEAT.fullmatch(request.target) is not None

    def is_permitted(self, grant: Grant, request: PlainRequest) -> bool:
        """Return True for a heartbeat that this token may send."""
        if not request.target.startswith(_HEARTBEAT_PREFIX):
            return False  # The body names the service, so the handler decides.
        name = self._name_of(request.target[_ID_AT:].decode("latin-1"))
        return name is not None and grant.allows(Right.REGISTER, name)

    def begin(self, request: PlainRequest, caller: Caller) -> None:
        """Begin a known write. The caller gets its answer in a later turn."""
        if request.body:
            self._registrations.begin(request, caller)
        else:
            self._heartbeats.begin(ServiceId(request.target[_ID_AT:].decode()), caller)

    def abandon(self) -> None:
        """Give up all writes in progress: the server stops, and has waited for them."""
        self._registrations.abandon()
        self._heartbeats.abandon()


class FastHeartbeats:
    """Answers the heartbeats that share a Renew together.

    A heartbeat takes effect even if its client has gone: the service was alive.
    """

    def __init__(self, context: Context, answers: WriteAnswers) -> None:
        self._registrar = context.registrar
        self._answers = answers
        self._now_s = context.clock.now_s
        self._request_deadline_s = context.config.request_deadline_seconds
        self._waiting: dict[Renewal, list[tuple[Caller, ServiceId]]] = {}

    def begin(self, service_id: ServiceId, caller: Caller) -> None:
        """Begin a heartbeat. The caller gets its answer in a later turn."""
        now_s = self._now_s()
        deadline_s = now_s + self._request_deadline_s
        renewal = self._registrar.renew(service_id, deadline_s=deadline_s)
        waiting = self._waiting.get(renewal)
        if waiting is None:
            waiting = self._waiting[renewal] = []
            renewal.add_done_callback(self._answer)
        _ = caller.peername  # It is remembered, for a refusal after the client left.
        waiting.append((caller, service_id))
        if now_s >= self._answers.time_at_s:
            began_s = self._answers.begin_timing(now_s)
            renewal.add_done_callback(lambda _: self._answers.end_timing(began_s))

    def abandon(self) -> None:
        """Answer none of those under way. They may still take effect."""
        self._waiting.clear()

    def _answer(self, renewal: Renewal) -> None:
        waiting = self._waiting.pop(renewal, [])
        if renewal.cancelled():
            for caller, _ in waiting:
                caller.answer_write(None)
            return
        if renewal.exception() is None:
            index, codes = renewal.result()
            if set(codes.values()) == {Code.OK}:  # nearly always
                self._answers.done(waiting, index)
                return
        for caller, service_id in waiting:
            try:
                index = self._registrar.renewed(service_id, renewal)
            except Exception as error:
                subject = {"service_id": service_id}
                self._answers.refuse(caller, caller.peername, error, subject)
            else:
                self._answers.done([(caller, service_id)], index)
