"""Requests to services by name, with httpx.

    transport = AsyncRegistryTransport(registry)
    async with httpx.AsyncClient(mounts={"registry://": transport}) as client:
        response = await client.get("registry://billing/invoices")

Without asyncio, use ``RegistryTransport``, ``httpx.Client`` and ``Registry``. An
instance is picked for each request, and the outcome is reported.
"""

import math
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Unpack

import httpx

from registry.client.aio import AsyncRegistry
from registry.client.blocking import Registry
from registry.client.calling.attempts import Attempts, Options, checked, lookup_limit_s
from registry.client.calling.calls import Call, Calls
from registry.client.calling.names import UrlName, url_name
from registry.client.calling.progress import PIECE_BYTES, pieces, uploaded
from registry.client.integrations.cookies import ServiceCookies
from registry.client.integrations.target import SCHEME, host_header, refuse
from registry.client.picking.outcomes import outcome_of
from registry.client.watching.view import View
from registry.selection.hung_calls import MIN_OVERDUE_S


class AsyncRegistryTransport(httpx.AsyncBaseTransport):
    """A transport for ``httpx.AsyncClient``."""

    def __init__(
        self,
        registry: AsyncRegistry,
        transport: httpx.AsyncBaseTransport | None = None,
        **options: Unpack[Options],
    ) -> None:
        """``transport`` sends the requests; the default is httpx's own."""
        refuse(registry, Registry, "use RegistryTransport and httpx.Client")
        self._registry = registry
        self._options = checked(options)
        self._transport = transport or httpx.AsyncHTTPTransport()
        self._cookies = ServiceCookies()

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        """Send the request to an instance of the service. Raises NoInstance."""
        if request.url.scheme != SCHEME:
            return await self._transport.handle_async_request(request)
        calls, name, began_s = self._registry.calls, _name(request), time.monotonic()
        view = await calls.find(name, _lookup_limit_s(request))
        attempts = _attempts(request, name, calls, view, self._options, began_s)
        async with attempts:
            while True:
                call = attempts.call
                there = _addressed(request, call, attempts, self._cookies)
                if isinstance(self._transport, httpx.AsyncHTTPTransport):
                    _watch_pool(there, call, _note_sent_async)
                try:
                    response = await self._transport.handle_async_request(there)
                except httpx.TransportError as error:
                    if attempts.failed(outcome_of(error)):
                        continue
                    raise
                if attempts.answered(response.status_code):
                    await response.aclose()
                    continue
                _answered(request, there, response, attempts, self._cookies)
                assert isinstance(response.stream, httpx.AsyncByteStream)
                response.stream = _AsyncBody(response.stream, call, attempts.detach())
                return response

    async def aclose(self) -> None:
        """Close the inner transport."""
        await self._transport.aclose()


class RegistryTransport(httpx.BaseTransport):
    """A transport for ``httpx.Client``."""

    def __init__(
        self,
        registry: Registry,
        transport: httpx.BaseTransport | None = None,
        **options: Unpack[Options],
    ) -> None:
        """``transport`` sends the requests; the default is httpx's own."""
        advice = "use AsyncRegistryTransport and httpx.AsyncClient"
        refuse(registry, AsyncRegistry, advice)
        self._registry = registry
        self._options = checked(options)
        self._transport = transport or httpx.HTTPTransport()
        self._cookies = ServiceCookies()

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        """Send the request to an instance of the service. Raises NoInstance."""
        if request.url.scheme != SCHEME:
            return self._transport.handle_request(request)
        name, began_s = _name(request), time.monotonic()
        calls, view = self._registry.found(name, _lookup_limit_s(request))
        with _attempts(request, name, calls, view, self._options, began_s) as attempts:
            while True:
                call = attempts.call
                there = _addressed(request, call, attempts, self._cookies)
                if isinstance(self._transport, httpx.HTTPTransport):
                    _watch_pool(there, call, _note_sent)
                try:
                    response = self._transport.handle_request(there)
                except httpx.TransportError as error:
                    if attempts.failed(outcome_of(error)):
                        continue
                    raise
                if attempts.answered(response.status_code):
                    response.close()
                    continue
                _answered(request, there, response, attempts, self._cookies)
                assert isinstance(response.stream, httpx.SyncByteStream)
                response.stream = _Body(response.stream, call, attempts.detach())
                return response

    def close(self) -> None:
        """Close the inner transport."""
        self._transport.close()


@dataclass(eq=False)
class _Upload(httpx.SyncByteStream, httpx.AsyncByteStream):
    """Wraps the body of a request, and records the progress of the upload."""

    _stream: Any
    _call: Call

    def __iter__(self) -> Iterator[bytes]:
        return uploaded(self._stream, self._call)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        self._call.pause()
        async for part in self._stream:
            for piece in pieces(part, self._call):
                yield piece
        self._call.resume()


@dataclass(eq=False)
class _AsyncBody(httpx.AsyncByteStream):
    """The body of a response. The call lasts until the body is closed."""

    _stream: httpx.AsyncByteStream
    _call: Call
    _end: ExitStack

    async def __aiter__(self) -> AsyncIterator[bytes]:
        with _reading(self._call):
            async for part in self._stream:
                self._call.read_ended()
                yield part
                self._call.read_began()

    async def aclose(self) -> None:
        with self._end:
            await self._stream.aclose()


@dataclass(eq=False)
class _Body(httpx.SyncByteStream):
    """The blocking form of _AsyncBody. The call lasts until the body is closed."""

    _stream: httpx.SyncByteStream
    _call: Call
    _end: ExitStack

    def __iter__(self) -> Iterator[bytes]:
        with _reading(self._call):
            for part in self._stream:
                self._call.read_ended()
                yield part
                self._call.read_began()

    def close(self) -> None:
        with self._end:
            self._stream.close()


@contextmanager
def _reading(call: Call) -> Iterator[None]:
    call.read_began()
    try:
        yield
    except BaseException as error:
        if is_broken := isinstance(error, httpx.TransportError):
            call.outcome = outcome_of(error)
        call.read_ended(is_given_up=not is_broken)
        raise
    call.body_ended()


def _name(request: httpx.Request) -> UrlName:
    # Use ``netloc``, not ``host``: a service name may contain a colon, and httpx
    # mistakes the part after it for a port.
    return url_name(
        request.url.netloc.decode("ascii"), login=request.url.userinfo.decode("ascii")
    )


def _lookup_limit_s(request: httpx.Request) -> float:
    timeout = request.extensions.get("timeout", {})
    return lookup_limit_s(timeout.get("connect"), timeout.get("read"))


def _attempts(
    request: httpx.Request,
    name: UrlName,
    calls: Calls,
    view: View,
    options: Options,
    began_s: float,
) -> Attempts:
    timeout = request.extensions.get("timeout", {})
    return Attempts(
        calls,
        view,
        options,
        request.method,
        request.headers,
        connect_s=timeout.get("connect"),
        answer_s=timeout.get("read"),
        path=request.url.raw_path.decode("ascii"),
        has_stream=not isinstance(request.stream, httpx.ByteStream),
        tags=name.tags,
        hint=name.hint,
        began_s=began_s,
    )


def _addressed(
    request: httpx.Request, call: Call, attempts: Attempts, cookies: ServiceCookies
) -> httpx.Request:
    """Return a copy of the request that is addressed to the picked instance.

    The original keeps its ``registry://`` URL, because httpx uses that URL to handle
    redirects and cookies.
    """
    url = httpx.URL(call.instance.url()).copy_with(raw_path=request.url.raw_path)
    headers, service = request.headers.copy(), request.url.netloc.decode("ascii")
    if not _has_own_host(headers, service):
        headers["Host"] = host_header(url.netloc.decode("ascii"))
    if given := headers.pop("Cookie", ""):
        is_https = url.scheme == "https"
        if chosen := cookies.sent(service, given, is_https=is_https):
            headers["Cookie"] = chosen
    timeout = dict(request.extensions.get("timeout", {}))
    for step in ("read", "write"):
        timeout[step] = attempts.limited_s(attempts.answer_s(timeout.get(step)))
    timeout["connect"] = attempts.limited_s(attempts.connect_s)
    stream = request.stream
    if not isinstance(stream, httpx.ByteStream) or sum(map(len, stream)) > PIECE_BYTES:
        stream = _Upload(stream, call)
    return httpx.Request(
        request.method,
        url,
        headers=headers,
        stream=stream,
        extensions={**request.extensions, "timeout": timeout},
    )


def _watch_pool(request: httpx.Request, call: Call, note: Callable[..., Any]) -> None:
    """Find out when the request gets a connection from httpx's pool.

    The wait for a free connection must not count when we decide whether ``call`` is
    overdue. So if the pool timeout allows a long wait, install a trace hook, which sets
    ``call.sent_s`` once the request has a connection.
    """
    is_long = (request.extensions["timeout"].get("pool") or math.inf) >= MIN_OVERDUE_S
    if is_long and "trace" not in request.extensions:
        call.sent_s, request.extensions["trace"] = math.inf, partial(note, call)


def _note_sent(call: Call, *_: object) -> None:
    call.sent_s = min(call.sent_s, time.monotonic())


async def _note_sent_async(call: Call, *_: object) -> None:
    _note_sent(call)


def _has_own_host(headers: httpx.Headers, service: str) -> bool:
    """True if the caller has set ``Host``, even to the name of the service.

    The header's position shows whether httpx or the caller set it: httpx puts its own
    ``Host`` first, and the caller's headers after it.
    """
    host = headers.get("Host", "")
    return bool(host) and (host != service or next(iter(headers)) != "host")


def _answered(
    request: httpx.Request,
    there: httpx.Request,
    response: httpx.Response,
    attempts: Attempts,
    cookies: ServiceCookies,
) -> None:
    """Prepare an instance's response to be returned to the caller.

    Get ready to read the body. Also rewrite the response's redirect and cookies, so
    that they refer to the service instead of the instance.
    """
    attempts.expect_body(response.headers)
    # The policy's timeout covers only the headers, so restore the caller's read
    # timeout. httpcore reads this value again for the body.
    if attempts.call.timeout_s:
        own_s = request.extensions.get("timeout", {}).get("read")
        there.extensions["timeout"]["read"] = attempts.answer_s(own_s)
    response.extensions["instance"] = attempts.call.instance
    service = request.url.netloc.decode("ascii")
    if "Set-Cookie" in response.headers:
        headers = [
            (name, cookies.received(service, value) if name == "set-cookie" else value)
            for name, value in response.headers.multi_items()
        ]
        response.headers = httpx.Headers(headers, response.headers.encoding)
    if response.has_redirect_location:
        try:
            to = there.url.join(response.headers["Location"])
        except httpx.InvalidURL:
            return  # httpx reports the invalid location itself.
        if (to.scheme, to.netloc) == (there.url.scheme, there.url.netloc):
            rest = str(to).removeprefix(f"{to.scheme}://").partition("/")[2]
            response.headers["Location"] = f"{SCHEME}://{service}/{rest}"
