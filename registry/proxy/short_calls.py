"""The fast path for simple calls: no task, and one read and write in each direction.

    plain request --> idle connection --> whole plain response --> caller
          |                  |                     |
          '------------------'---------------------'--> hand_over --> ``relay``

A call on this path is a *short call*. It is finished here only if its first try gets a
response that can go straight to the caller. In all other cases the call is *handed
over*: aiohttp parses the request again, and ``relay`` continues the same try. So only
``relay`` handles errors, retries, timeouts and streams.

A call is short only if all of this holds:

- The request and the response are plain (see `plain.py`), and each arrives with its
  whole body in one read. The policy does not retry the response's status.
- The service is named without a tag, and the proxy already has its list.
- The proxy has an idle connection to the picked instance, and does not trace.

After a request that is not plain, all calls on its connection go through ``relay``.

All writes of one iteration of the event loop are batched. A system call between two
picks would flush the processor's caches, which costs a busy proxy a seventh of its CPU
time.
"""

import asyncio
import math
from contextlib import ExitStack, suppress
from typing import Protocol, cast

from aiohttp.connector import Connection

from registry.client.calling.attempts import Attempts
from registry.client.calling.names import UrlName
from registry.proxy.addressing import OWN_PREFIX, Target, plain_target
from registry.proxy.buffers import BUFFER_BYTES
from registry.proxy.errors import ProxyError
from registry.proxy.exchange import await_response
from registry.proxy.plain import PlainRequest, plain_response
from registry.proxy.pool import InstanceProtocol
from registry.proxy.records import CallRecord, Recorder
from registry.proxy.relay import HttpRelay

# A fast-path call that takes longer than this is handed over to ``relay``. Otherwise
# aiohttp could mistake the caller's connection for an idle one, and close it.
MAX_SHORT_S = 60.0


class CallerConnection(Protocol):
    """A caller's connection."""

    # The connection's fast-path call, until the call ends or aiohttp's handler takes it
    # over.
    short: ShortCall | None
    wire: asyncio.Transport

    def parse(self, data: bytes) -> None:
        """Pass bytes to aiohttp's request parser."""


class ShortCalls:
    """The fast-path calls of one port. They share one timer."""

    def __init__(
        self,
        relay: HttpRelay,
        recorder: Recorder,
        port: int,
        *,
        by_host: bool,
        only: UrlName | None,
    ) -> None:
        self.relay, self.recorder = relay, recorder
        self._port, self._by_host, self._only = port, by_host, only
        self._loop = asyncio.get_running_loop()
        # Maps each call that waits for its response to the time at which it is handed
        # over to ``relay``.
        self.waiting: dict[ShortCall, float] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = math.inf
        self._requests: list[tuple[ShortCall, PlainRequest, Target]] = []
        self._responses: list[tuple[asyncio.Transport, bytes]] = []

    def begin(
        self, caller: CallerConnection, request: PlainRequest, data: bytes
    ) -> bool:
        """Begin the call in ``data``; return False if it cannot take the fast path."""
        relay, host = self.relay, request.headers.get("Host", "")
        try:
            target = plain_target(request.path, host, self._by_host, self._only)
            view = relay.services.found(target.name, has_port=target.has_port)
        except ProxyError:
            return False
        if (
            view is None
            or target.name.tags
            or target.prefix == OWN_PREFIX
            or len(request.body) > BUFFER_BYTES
        ):
            return False
        record = CallRecord(
            self.recorder, "http", target.name.name, request, target.path
        )
        record.view = view
        attempts = relay.attempts(view, request, target, has_stream=False)
        caller.short = call = ShortCall(self, caller, data, record, attempts)
        try:
            attempts.__enter__()
        except Exception as error:
            call.error = error
            call.hand_over()
        else:
            self._write_soon()
            self._requests.append((call, request, target))
        return True

    def respond(self, wire: asyncio.Transport, response: bytes) -> None:
        """Queue a response for the caller's connection ``wire``.

        The response is written in the next iteration of the event loop. That is before
        aiohttp can handle a later request on the same connection, so the responses stay
        in order.
        """
        self._write_soon()
        self._responses.append((wire, response))

    def _write_soon(self) -> None:
        if not (self._requests or self._responses):
            self._loop.call_soon(self._write)

    def _write(self) -> None:
        requests, self._requests = self._requests, []
        responses, self._responses = self._responses, []
        for wire, response in responses:
            if not wire.is_closing():
                wire.write(response)
        for call, request, target in requests:
            try:
                is_sent = bool(call.data) and self._send(call, request, target)
            except Exception:  # ``relay`` will hit the same error, and report it.
                is_sent = False
            if not is_sent:
                call.hand_over()

    def _send(self, call: ShortCall, request: PlainRequest, target: Target) -> bool:
        attempts, pool = call.attempts, self.relay.pool
        instance = attempts.call.instance
        _, origin, host = pool.place_of(instance)
        if target.has_port:
            # An instance with the proxy's own port number may be the proxy itself, and
            # calling it would cause a loop. Leave the call to ``relay``, which checks
            # the instance's whole address.
            if instance.port == self._port:
                return False
            host = request.headers.get("Host", host)
        line = f"{request.method} {target.path} HTTP/1.1\r\nHost: {host}\r\n"
        head = line.encode("utf-8", "surrogateescape") + request.lines
        call.limit_s = self.relay.limit_s(attempts)
        if (connection := pool.reuse(origin)) is None:
            return False
        call.connection = connection
        protocol = cast(InstanceProtocol, connection.protocol)
        protocol.short, protocol.idle_since_s = call, 0.0
        wire = cast(asyncio.Transport, protocol.transport)
        wire.write(b"%b\r\n%b" % (head, request.body))
        wait_s = min(call.limit_s, attempts.call.timeout_s or MAX_SHORT_S, MAX_SHORT_S)
        self.waiting[call] = due_s = self._loop.time() + wait_s
        if due_s < self._timer_s:
            self._set_timer(due_s)
        return True

    def _set_timer(self, due_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_s = due_s
        self._timer = self._loop.call_at(due_s, self._hand_over_late)

    def _hand_over_late(self) -> None:
        now_s, self._timer_s = max(self._timer_s, self._loop.time()), math.inf
        for call in [one for one, due_s in self.waiting.items() if due_s <= now_s]:
            call.hand_over()
        if self.waiting:
            self._set_timer(min(self.waiting.values()))


class ShortCall:
    """One fast-path call. It implements ``Begun``, so that ``relay`` can take over."""

    # The error from picking an instance, if any.
    error: Exception | None = None
    # The connection to the instance; None until the request has been sent.
    connection: Connection | None = None
    limit_s = 0.0

    def __init__(
        self,
        calls: ShortCalls,
        caller: CallerConnection,
        data: bytes,
        record: CallRecord,
        attempts: Attempts,
    ) -> None:
        self._calls, self._caller = calls, caller
        # The request's bytes; empty once the call has been handed over to ``relay``.
        self.data = data
        self.record, self.attempts = record, attempts

    def received(self, protocol: InstanceProtocol, data: bytes) -> bool:
        """Handle the first bytes of the response.

        If they are a whole plain response, finish the call and return True. Otherwise
        hand the call over to ``relay``, and return False.
        """
        calls, attempts, wire = self._calls, self.attempts, self._caller.wire
        response = plain_response(data)
        if (
            response is None
            or attempts.may_retry(response[0])
            or calls.relay.is_stopping
            or protocol.writing_paused
            or wire.is_closing()
        ):
            self.hand_over()
            return False
        status, call, record = response[0], attempts.call, self.record
        del calls.waiting[self]
        protocol.short = self._caller.short = None
        call.answered(status)
        calls.respond(wire, response[1])
        protocol.release(cast(Connection, self.connection))
        calls.relay.counters.answers[status // 100] += 1
        record.tries.append(call)
        record.responded(status)
        attempts.__exit__(None, None, None)
        record.end()
        return True

    def hand_over(self) -> None:
        """Let aiohttp's handler continue the call."""
        if data := self._leave():
            self._caller.parse(data)

    def cancel(self) -> None:
        """End a call whose caller disconnected before a handler took it over."""
        self._leave()
        with suppress(asyncio.CancelledError), self.record, ExitStack() as at_end:
            if self.error is None:
                self.record.tries.append(self.attempts.call)
                at_end.push(self.attempts)
            if self.connection is not None:
                at_end.callback(self.connection.close)
            raise asyncio.CancelledError

    def _leave(self) -> bytes:
        data, self.data = self.data, b""
        self._calls.waiting.pop(self, None)
        if data and self.connection is not None:
            protocol = cast(InstanceProtocol, self.connection.protocol)
            protocol.short = None
            await_response(protocol, has_body=True)
        return data
