"""Tracks, for each call, whether aiohttp waits for the instance or for our program.

This needs aiohttp's internals, because its tracing hooks report neither the end of a
write, nor a wait for more of a body.
"""

from copy import copy
from functools import lru_cache, partial
from typing import Any, cast

import aiohttp

from registry.client.calling.progress import HeadersTimer, pieces
from registry.client.integrations.aiohttp_hops import HOP
from registry.client.picking.call_state import CallState


def session_for_calls(original: aiohttp.ClientSession) -> aiohttp.ClientSession:
    """Copy a session. The copy tracks its requests, and never repeats a request.

    aiohttp itself would resend even a PUT or DELETE if the connection breaks.
    """
    session: Any = copy(original)
    session._retry_connection = False
    session._request_class = _watched_requests(session._request_class)
    return cast(aiohttp.ClientSession, session)


@lru_cache
def _watched_requests(base: Any) -> Any:
    """Return a subclass of aiohttp's request class ``base`` for calls to services.

    The subclass applies the policy's timeout, and records the progress of uploads.
    """

    class Request(base):  # type: ignore[misc]
        async def send(self, conn: Any) -> Any:
            hop = HOP.get()
            if hop and (limit_s := hop.call.timeout_s) and hop.is_here(self.url):
                text = f"no response within {limit_s:g} s, the policy's timeout_ms"
                error = aiohttp.SocketTimeoutError(text)
                expire = partial(conn.protocol.set_exception, error)
                hop.stop_timer()
                hop.timer = HeadersTimer(hop.call, limit_s, expire)
            return await super().send(conn)

        async def write_bytes(self, writer: Any, *args: Any, **more: Any) -> None:
            if hop := HOP.get():
                call = hop.call
                writer = _Writer(writer, call)
                if self._continue is None:
                    call.pause()
                else:
                    self._continue.add_done_callback(
                        lambda asked: None if asked.cancelled() else call.pause()
                    )
            await super().write_bytes(writer, *args, **more)

    return Request


class _Writer:
    def __init__(self, writer: Any, call: CallState) -> None:
        vars(self).update(_writer=writer, _call=call)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._writer, name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._writer, name, value)

    async def write(self, chunk: bytes, **options: Any) -> None:
        for piece in pieces(chunk, self._call) if chunk else (chunk,):
            await self._writer.write(piece, **options)

    async def write_eof(self, chunk: bytes = b"") -> None:
        self._call.resume()
        await self._writer.write_eof(chunk)


def watch_body(body: Any, call: CallState) -> None:
    """Record in ``call`` how long each read of the response's body waits.

    ``body`` is the response's ``content``. If a test has replaced it with a mock, do
    nothing.
    """
    if isinstance(body, aiohttp.StreamReader):
        body.on_eof(call.body_ended)
        if not body.is_eof():
            body._timer = _Waits(body._timer, call)


class _Waits(aiohttp.helpers.BaseTimerContext):
    """Measures each wait for more of a response body.

    It wraps the body's timer, which aiohttp enters for every such wait.
    """

    def __init__(self, timer: Any, call: CallState) -> None:
        self._timer, self._call = timer, call

    def assert_timeout(self) -> None:
        self._timer.assert_timeout()

    def __enter__(self) -> Any:
        self._timer.__enter__()
        self._call.read_began()

    def __exit__(self, *error: Any) -> Any:
        self._call.read_ended(is_given_up=error[0] is not None)
        return self._timer.__exit__(*error)
