"""Requests to services by name, with aiohttp.

    async with AsyncRegistry() as registry, ServiceSession(registry) as services:
        async with services.get("registry://billing/invoices") as response:
            ...

An aiohttp session accepts only http URLs, so ``ServiceSession`` wraps such a session.
"""

import errno
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Self, Unpack
from weakref import finalize

import aiohttp
from multidict import CIMultiDict
from yarl import URL

from registry.client.aio import AsyncRegistry
from registry.client.blocking import Registry
from registry.client.calling.attempts import Attempts, Options, checked, lookup_limit_s
from registry.client.calling.calls import Call
from registry.client.calling.names import UrlName, url_name
from registry.client.instance import Instance
from registry.client.integrations.aiohttp_bodies import Body
from registry.client.integrations.aiohttp_hops import HOP, TRACE, Hop
from registry.client.integrations.target import SERVICE_URL, host_header, refuse
from registry.client.picking.outcomes import CANCELLED, outcome_of
from registry.client.private_apis import uvloop_repair
from registry.client.private_apis.aiohttp_calls import session_for_calls, watch_body
from registry.support.outbound.resolver import SystemResolver

_Request = AbstractAsyncContextManager[aiohttp.ClientResponse]


class ServiceSession:
    """Sends each request to an instance of the service, and reports the outcome.

    Requests to other URLs than ``registry://`` go to the aiohttp session unchanged.
    """

    def __init__(
        self,
        registry: AsyncRegistry,
        session: aiohttp.ClientSession | None = None,
        *,
        base_url: str = "",
        **options: Unpack[Options],
    ) -> None:
        """Make a session for services.

        - ``session``: an aiohttp session, which the caller must close. Default: a new
          session.
        - ``base_url``: a URL such as ``registry://billing``. If a request gives only a
          path, this URL is put in front of the path.
        """
        refuse(registry, Registry, "use an AsyncRegistry")
        self._registry = registry
        self._options = checked(options)
        self._is_own = session is None
        if session is None:
            # aiohttp would add quotes to some cookie values. Turn that off, so that
            # cookies are sent back exactly as received. The setting also affects
            # requests to ordinary URLs, which name no service.
            jar = aiohttp.CookieJar(quote_cookie=False)
            connector = aiohttp.TCPConnector(resolver=SystemResolver())
            session = aiohttp.ClientSession(connector=connector, cookie_jar=jar)
        uvloop_repair.repair(session.connector)
        if TRACE not in session.trace_configs:
            session.trace_configs.append(TRACE)
        # The session for URLs that name no service.
        self._others = session
        self._session = session_for_calls(session)
        finalize(self, self._session.detach)
        self._base_url = base_url.rstrip("/")

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the aiohttp session, unless the caller passed it in."""
        if self._is_own:
            await self._others.close()

    def get(self, url: str | URL, **options: Any) -> _Request:
        """Send a GET request; the options are those of aiohttp."""
        return self.request("GET", url, **options)

    def head(self, url: str | URL, **options: Any) -> _Request:
        """Send a HEAD request; the options are those of aiohttp."""
        return self.request("HEAD", url, **{"allow_redirects": False, **options})

    def post(self, url: str | URL, **options: Any) -> _Request:
        """Send a POST request; the options are those of aiohttp."""
        return self.request("POST", url, **options)

    def put(self, url: str | URL, **options: Any) -> _Request:
        """Send a PUT request; the options are those of aiohttp."""
        return self.request("PUT", url, **options)

    def patch(self, url: str | URL, **options: Any) -> _Request:
        """Send a PATCH request; the options are those of aiohttp."""
        return self.request("PATCH", url, **options)

    def delete(self, url: str | URL, **options: Any) -> _Request:
        """Send a DELETE request; the options are those of aiohttp."""
        return self.request("DELETE", url, **options)

    @asynccontextmanager
    async def request(
        self, method: str, url: str | URL, **options: Any
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request; the options are those of aiohttp. Raises NoInstance."""
        target = self._target(url)
        if target is None:
            async with self._others.request(method, url, **options) as response:
                yield response
            return

        async def send(there: URL, **limited: Any) -> aiohttp.ClientResponse:
            return await self._session.request(method, there, **options | limited)

        async with (
            Body(options) as body,
            self._sent(method, target, options, send, has_stream=body.is_kept) as sent,
        ):
            response, call = sent
            async with response:
                try:
                    yield response
                except Exception as error:
                    # Reading the body failed.
                    if error is response.content.exception():
                        call.outcome = outcome_of(error)
                        # aiohttp may raise without having waited for data, so ``call``
                        # may not have recorded any read yet. Record a read that begins
                        # and ends now.
                        call.read_began()
                        call.read_ended()
                    raise

    @asynccontextmanager
    async def ws_connect(
        self, url: str | URL, **options: Any
    ) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
        """Open a WebSocket; the options are those of aiohttp. Raises NoInstance."""
        target = self._target(url)
        if target is None:
            async with self._others.ws_connect(url, **options) as socket:
                yield socket
            return

        async def send(there: URL, **limited: Any) -> aiohttp.ClientWebSocketResponse:
            del limited["timeout"]  # ws_connect gives this option another meaning.
            socket: aiohttp.ClientWebSocketResponse = await self._session.ws_connect(
                there, **options | limited
            )
            return socket

        async with self._sent("GET", target, options, send) as (socket, _), socket:
            yield socket

    def _target(self, url: str | URL) -> _Target | None:
        """Parse the URL of a service; return None for other URLs."""
        text = str(url)
        if self._base_url and "://" not in text.partition("?")[0]:
            text = f"{self._base_url}/{text.removeprefix('/')}"
        found = SERVICE_URL.fullmatch(text)
        if found is None:
            return None
        # A URL object comes from yarl, which has converted the name to lower case.
        is_parsed = isinstance(url, URL)
        login = found[1] or ""
        name = url_name(found[2], keeps_case=not is_parsed, login=login)
        return _Target(name, login, found[3], is_encoded=is_parsed)

    @asynccontextmanager
    async def _sent[T: (aiohttp.ClientResponse, aiohttp.ClientWebSocketResponse)](
        self,
        method: str,
        target: _Target,
        options: dict[str, Any],
        send: Callable[..., Awaitable[T]],
        *,
        has_stream: bool = False,
    ) -> AsyncIterator[tuple[T, Call]]:
        """Send a request, and retry it at other instances if necessary.

        Yield the final response, and the ``Call`` object of the try that got it.
        """
        calls, timeout = self._registry.calls, self._timeout(options)
        connect_s = _least(timeout.total, timeout.connect, timeout.sock_connect)
        answer_s, began_s = _least(timeout.total, timeout.sock_read), time.monotonic()
        view = await calls.find(target.name, lookup_limit_s(connect_s, answer_s))
        given = CIMultiDict(options.get("headers") or ())
        effective = CIMultiDict(self._session.headers)
        effective.update(given)
        attempts = Attempts(
            calls,
            view,
            self._options,
            method,
            effective,
            connect_s=connect_s,
            answer_s=answer_s,
            path=target.path,
            has_stream=has_stream,
            tags=target.name.tags,
            hint=target.name.hint,
            began_s=began_s,
        )
        # The name under which the cookies are stored. As with httpx and requests,
        # `registry://db;tag=leader` does not share cookies with `registry://db`.
        owner = ";".join((view.name, *target.name.tags))
        async with attempts:
            while True:
                call = attempts.call
                there = target.at(call.instance)
                headers = given.copy()
                own = headers.get("Cookie") or self._session.headers.get("Cookie") or ""
                hop = Hop(call, self._session.cookie_jar, owner, there, own)
                if cookies := hop.cookies_for(there):
                    headers["Cookie"] = cookies
                if "%" in call.instance.address:
                    headers.setdefault("Host", host_header(call.instance.netloc))
                limits = _limits(timeout, attempts)
                token = HOP.set(hop)
                try:
                    answer = await send(there, headers=headers, timeout=limits)
                except Exception as error:
                    if _is_retried(error, hop, attempts):
                        continue
                    raise
                finally:
                    HOP.reset(token)
                    hop.stop_timer()
                if isinstance(answer, aiohttp.ClientResponse):
                    hop.keep_cookies(answer)
                    if hop.is_redirected:
                        call.answered(hop.status_of(answer))
                    elif attempts.answered(answer.status):
                        answer.close()
                        continue
                    if not hop.is_redirected or hop.is_here(answer.url):
                        attempts.expect_body(answer.headers)
                        watch_body(answer.content, call)
                else:
                    call.answered(HTTPStatus.SWITCHING_PROTOCOLS)
                yield answer, call
                return

    def _timeout(self, options: dict[str, Any]) -> aiohttp.ClientTimeout:
        given = options.get("timeout", self._session.timeout)
        if isinstance(given, int | float) or given is None:
            return aiohttp.ClientTimeout(total=given)
        is_limit = isinstance(given, aiohttp.ClientTimeout)
        return given if is_limit else self._session.timeout


# This class has no repr of its fields, because ``user`` may contain a password.
@dataclass(slots=True, repr=False)
class _Target:
    """The parts of a service's URL."""

    name: UrlName
    user: str
    path: str
    is_encoded: bool

    def at(self, instance: Instance) -> URL:
        """Return this URL with the instance's scheme and address."""
        text = f"{instance.scheme}://{self.user}{instance.netloc}{self.path}"
        return URL(text, encoded=self.is_encoded)


def _is_retried(error: Exception, hop: Hop, attempts: Attempts) -> bool:
    """Record a try that raised an exception; return True if a retry has begun."""
    # The request was still waiting for the caller's own connection pool.
    if hop.is_queued:
        return attempts.failed(CANCELLED)
    # The error came after the instance had responded with a redirect. So the instance
    # has handled the request, and we must not retry it.
    if hop.is_redirected:
        attempts.call.answered(hop.status_of(error))
        return False
    # This error comes from ``raise_for_status``, or from a WebSocket handshake.
    if isinstance(error, aiohttp.ClientResponseError) and 100 <= error.status < 600:
        return attempts.answered(error.status)
    is_reset = getattr(error, "errno", 0) in (errno.ECONNRESET, errno.EPIPE)
    is_closed = is_reset or isinstance(error, aiohttp.ServerDisconnectedError)
    if is_closed and hop.call.waits_for_caller:
        # The instance closed the connection while it waited for more of the upload.
        # ``resume`` records whether the caller had made a long pause. After a long
        # pause, the failure is the caller's fault. Otherwise it counts against the
        # instance.
        hop.call.resume()
    return attempts.failed(outcome_of(error))


def _least(*limits: float | None) -> float | None:
    return min((one for one in limits if one), default=None)


def _limits(
    timeout: aiohttp.ClientTimeout, attempts: Attempts
) -> aiohttp.ClientTimeout:
    """Return what is left of the caller's timeouts."""
    return aiohttp.ClientTimeout(
        total=attempts.total_s(timeout.total),
        connect=attempts.total_s(timeout.connect, has_lookup=False),
        sock_connect=attempts.limited_s(attempts.connect_s),
        sock_read=attempts.answer_s(timeout.sock_read),
        ceil_threshold=timeout.ceil_threshold,
    )
