"""http: GET a path of the instance. A 2xx passes, or the one status that is expected.

aiohttp with our resolver, without proxies, cookies, decompression and its own
redirects. A named check chooses its request (`http_request.py`), and only the status of
the answer counts, whatever becomes of the body. A failure may keep the beginning of the
body (`bodies.py`).

Connections are kept between checks for a limited number of instances, and used a few
times. A failure on a kept connection before an answer says little: the peer may close
it at any time, and a firewall in between may have forgotten it, so that nothing comes
back at all. The target is then asked on a new connection, and only the failure of that
one counts:

    kept --no answer for half of the time-out, or broken--> new one --> its result
       |                                                        |
       +--an answer after all (a slow target)--> its result <---+

Two kinds of checks always get a new connection. A request that may change something
must not be sent twice. And a connection that was verified in another way, or not at
all, must not serve other checks.

A check whose URL said localhost is sent to the instance under that name (`aliases.py`).

Programs trust what arrives at loopback. So a check that was registered from another
machine sends nothing there but a GET or HEAD without a body.
"""

import asyncio
import functools
import socket
import time
from collections import OrderedDict
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, cast

import aiohttp
from aiohttp.client_proto import ResponseHandler
from aiohttp.http_exceptions import HttpProcessingError
from aiohttp.http_parser import RawResponseMessage
from aiohttp.streams import StreamReader
from msgspec.structs import replace
from yarl import URL

from registry.health.networks import reaches_loopback
from registry.health.probes import bodies, tls
from registry.health.probes.aliases import Aliases, better, may_try_again
from registry.health.probes.causes import (
    HANDSHAKE_FAILED,
    ONLY_READS_AT_LOOPBACK,
    NotReached,
    after_redirect,
    connect_failed,
    failed,
    failure_of,
    timed_out,
)
from registry.health.probes.http_request import (
    MAX_REDIRECTS,
    MAX_REDIRECTS_OF_NAMED,
    REDIRECTS,
    NotFollowed,
    Request,
    first_request,
    redirected,
)
from registry.health.probes.kind import Tools
from registry.model import FROM_ELSEWHERE
from registry.ports import ProbeResult, ProbeTarget

MAX_BODY_BYTES = 64 * 1024
MAX_HEADER_BYTES_OF_NAMED = 64 * 1024
# Requests on one connection. Something may still answer on an old connection although
# nothing listens there any more, or the name has moved to another address. A new one
# finds out.
MAX_USES = 5
# The bytes of all heads, bodies and framing in the answer to one request.
MAX_ANSWER_BYTES = 1024 * 1024
MAX_INTERIM_ANSWERS = 8
# So many bytes are parsed between two looks at the limits.
SLICE_BYTES = 16 * 1024
# After a redirect the probe ends so much before its time-out, to name the redirect.
EARLY_S = 0.01


class HttpProbe:
    """Has four sessions, and one of them keeps connections. Needs a running loop."""

    def __init__(self, tools: Tools) -> None:
        self._resolver = tools.resolver
        self._tls = tools.tls
        self._keep_body_from = tools.keep_body_from
        self._kept = KeptPeers(max_peers=tools.max_kept, idle_s=tools.keep_s)
        self._aliases = Aliases()
        self._keeping = _session(
            aiohttp.TCPConnector(
                resolver=tools.resolver,
                use_dns_cache=False,
                ssl=tools.tls,
                keepalive_timeout=tools.keep_s,
                limit=0,
            ),
            _reporting_new_connections(),
        )
        self._closing = _closing_session(tools)
        self._once = _closing_session(tools)
        self._once_elsewhere = _closing_session(tools, _socket_to_elsewhere)
        # aiohttp would repeat a PUT or DELETE whose connection breaks. The attribute is
        # private; a test fails if it no longer works.
        self._once._retry_connection = self._once_elsewhere._retry_connection = False

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        """Pass if the status is the expected one and the body is not too long."""
        now_s = time.monotonic()
        ends_s = now_s + target.timeout_s
        alias, *others = self._aliases.in_order(target, now_s)
        redirects: list[URL] = []
        first = await self._probe_as(alias, target, ends_s, redirects)
        if not others or not may_try_again(target, first, bool(redirects)):
            return first
        second = await self._probe_as(others[0], target, ends_s, [])
        if second.passed:
            self._aliases.note_pass(target, others[0], now_s)
        return better(first, second)

    async def _probe_as(
        self, alias: str, target: ProbeTarget, ends_s: float, redirects: list[URL]
    ) -> ProbeResult:
        """``redirects`` gets the redirects of a request that must not be repeated."""
        try:
            request = first_request(target, alias)
            ask = functools.partial(self._ask, target, request, ends_s)
            if target.check is not None and FROM_ELSEWHERE in target.check.headers:
                return await ask(self._once_elsewhere, asked=redirects)
            if not request.may_be_repeated or _has_own_tls(target):
                return await ask(self._once, asked=redirects)
            if self._kept.may_keep(target.host, target.port, now_s=time.monotonic()):
                return await self._ask_kept(target, request, ends_s)
            return await ask(self._closing)
        except NotFollowed as error:
            return failed(str(error))
        except aiohttp.ClientConnectorError as error:
            return _not_connected(error)
        except aiohttp.ServerDisconnectedError:
            return failed("closed without an answer")
        except aiohttp.ClientPayloadError:
            return failed("answer broke off")
        except aiohttp.InvalidURL:
            return failed("not a usable address")
        except (aiohttp.ClientResponseError, aiohttp.http.HttpProcessingError):
            return failed("not HTTP")
        except ValueError:
            # The error's text could quote a header, which may be secret.
            return failed("not a usable request")
        except OSError as error:
            return failure_of(error)

    async def close(self) -> None:
        await self._keeping.close()
        await self._closing.close()
        await self._once.close()
        await self._once_elsewhere.close()
        # TLS connections are closed in the next turn of the loop.
        await asyncio.sleep(0)

    async def _ask_kept(
        self, target: ProbeTarget, request: Request, ends_s: float
    ) -> ProbeResult:
        """Ask on a kept connection, then also on a new one if there is no answer.

        The request on the kept one goes on meanwhile. Otherwise a target that is slow,
        but within its time-out, would have to start again and fail.
        """
        is_new = asyncio.Event()
        ask = functools.partial(self._ask, target, request, ends_s)
        kept = asyncio.create_task(ask(self._keeping, is_new))
        asked = [kept]
        try:
            await asyncio.wait(asked, timeout=target.timeout_s / 2)
            if not is_new.is_set() and not _has_answered(kept):
                new = asyncio.create_task(ask(self._closing))
                asked.append(new)
                await asyncio.wait(asked, return_when=asyncio.FIRST_COMPLETED)
                if new.done() or not _has_answered(kept):
                    return await new
            return await kept
        finally:
            for task in asked:
                task.cancel()
            await asyncio.gather(*asked, return_exceptions=True)

    async def _ask(
        self,
        target: ProbeTarget,
        request: Request,
        ends_s: float,
        session: aiohttp.ClientSession,
        is_new: asyncio.Event | None = None,
        asked: list[URL] | None = None,
    ) -> ProbeResult:
        """Ask once; ``is_new`` is set if that needs a new connection.

        Each URL that answers with a redirect is added to ``asked``.
        """
        is_named = target.check is not None
        max_redirects = MAX_REDIRECTS_OF_NAMED if is_named else MAX_REDIRECTS
        asked, first = [] if asked is None else asked, request.url
        for _ in range(max_redirects + 1):
            url = request.url
            has_moved = bool(asked) and _has_moved(url, first)
            left_s = ends_s - EARLY_S - time.monotonic()
            try:
                async with asyncio.timeout(left_s if has_moved else None):
                    response = await session.request(
                        request.method,
                        url,
                        headers=request.sent_headers,
                        allow_redirects=False,
                        trace_request_ctx=is_new,
                        **self._options(target, request),
                    )
            except (aiohttp.ClientConnectorError, TimeoutError) as error:
                if not has_moved:
                    raise
                failure = timed_out(target.timeout_s)
                if isinstance(error, aiohttp.ClientConnectorError):
                    failure = _not_connected(error)
                return after_redirect(
                    failure, url.scheme, url.port, is_same_host=url.host == first.host
                )
            async with response:
                if result := await _judged(response, target, ends_s):
                    return await self._with_body(result, response, target, ends_s)
                status, location = response.status, response.headers.get("Location", "")
            asked.append(request.url)
            request = redirected(request, status, location, may_leave=is_named)
            if not request.may_be_repeated and request.url in asked:
                return failed(f"{status} to the same address")
            if request.url.raw_host != asked[-1].raw_host:
                # For the network rules: aiohttp asks the resolver only about names.
                await self._resolver.addresses(request.url.raw_host or "")
        return failed(f"more than {max_redirects} redirects")

    async def _with_body(
        self,
        result: ProbeResult,
        response: aiohttp.ClientResponse,
        target: ProbeTarget,
        ends_s: float,
    ) -> ProbeResult:
        """Add the body to a result that failed for its status, if it may be kept."""
        if not result.wrong_status:
            return result
        peer = cast(BoundedResponse, response).peer
        if not bodies.may_keep(peer, target.origin, self._keep_body_from):
            return result
        body = await bodies.beginning(response, left_s=ends_s - time.monotonic())
        return replace(result, body=body)

    def _options(self, target: ProbeTarget, request: Request) -> dict[str, Any]:
        if target.check is None:
            return {}
        is_tls = request.url.scheme == "https"
        return {
            "data": request.body or None,
            "skip_auto_headers": ("Content-Type",),
            "ssl": tls.context_for(target, self._tls),
            "server_hostname": (is_tls and (request.server_name or request.alias))
            or None,
            "max_field_size": MAX_HEADER_BYTES_OF_NAMED,
        }


def _not_connected(error: aiohttp.ClientConnectorError) -> ProbeResult:
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return failed(tls.bad_certificate(error.certificate_error))
    if isinstance(error, aiohttp.ClientConnectorSSLError):
        return failed(HANDSHAKE_FAILED)
    return connect_failed(error.os_error)


def _has_moved(url: URL, first: URL) -> bool:
    """True for another scheme, host or port."""
    return any(getattr(url, a) != getattr(first, a) for a in ("scheme", "host", "port"))


async def _judged(
    response: aiohttp.ClientResponse, target: ProbeTarget, ends_s: float
) -> ProbeResult | None:
    """Return the result of an answer; None for a redirect that is to be followed."""
    status, check = response.status, target.check
    is_warning = check is not None and status == check.warning_status
    if not is_warning and not _is_expected(status, target.expected_status):
        is_redirect = status in REDIRECTS and not target.expected_status
        failure = replace(failed(str(status)), wrong_status=status)
        return None if is_redirect else failure
    if check is not None:
        await _drop_body(response, within_s=(ends_s - time.monotonic()) / 4)
    elif not await _is_short(response):
        response.close()
        return failed("body over 64 KiB")
    return ProbeResult(passed=True, cause=str(status), is_warning=is_warning)


def _has_own_tls(target: ProbeTarget) -> bool:
    check = target.check
    return check is not None and (check.skips_verification or bool(check.server_name))


def _is_expected(status: int, expected_status: int) -> bool:
    return status == expected_status if expected_status else 200 <= status < 300


def _has_answered(task: asyncio.Task[ProbeResult]) -> bool:
    broken = aiohttp.ClientConnectionError
    return task.done() and not isinstance(task.exception(), broken)


def _reporting_new_connections() -> aiohttp.TraceConfig:
    """Set the event of each request that needs a new connection."""

    async def set_event(
        _session: aiohttp.ClientSession,
        context: SimpleNamespace,
        _made: aiohttp.TraceConnectionCreateStartParams,
    ) -> None:
        context.trace_request_ctx.set()

    trace = aiohttp.TraceConfig()
    trace.on_connection_create_start.append(set_event)
    return trace


def _socket_to_elsewhere(address: aiohttp.AddrInfoType) -> socket.socket:
    """Judge the address of each connection, since a name can change its address."""
    family, kind, protocol, _, where = address
    if reaches_loopback(str(where[0])):
        raise NotReached(ONLY_READS_AT_LOOPBACK)
    return socket.socket(family, kind, protocol)


def _closing_session(
    tools: Tools, sockets: aiohttp.SocketFactoryType | None = None
) -> aiohttp.ClientSession:
    return _session(
        aiohttp.TCPConnector(
            resolver=tools.resolver,
            use_dns_cache=False,
            ssl=tools.tls,
            force_close=True,
            limit=0,
            socket_factory=sockets,
        )
    )


def _session(
    connector: aiohttp.TCPConnector, *traces: aiohttp.TraceConfig
) -> aiohttp.ClientSession:
    # The caller limits the time and the number of requests.
    return aiohttp.ClientSession(
        connector=bounded(connector),
        response_class=BoundedResponse,
        cookie_jar=aiohttp.DummyCookieJar(),
        timeout=aiohttp.ClientTimeout(total=None, sock_connect=None),
        trust_env=False,
        trace_configs=list(traces),
        auto_decompress=False,
    )


async def _is_short(response: aiohttp.ClientResponse) -> bool:
    """Read and drop the body; False if it is too long."""
    size_bytes = 0
    while chunk := await response.content.readany():
        size_bytes += len(chunk)
        if size_bytes > MAX_BODY_BYTES:
            return False
    return True


async def _drop_body(response: aiohttp.ClientResponse, *, within_s: float) -> None:
    """Read as much as time and ``MAX_ANSWER_BYTES`` allow.

    Then the connection can be kept, and the target has no broken pipe to complain of.
    """
    with suppress(OSError, aiohttp.ClientError, HttpProcessingError):
        async with asyncio.timeout(within_s):
            while await response.content.readany():
                pass


class KeptPeers:
    """Chooses the instances that keep their connections, at most ``max_peers``.

    The first ones stay while they are checked. Taking turns would keep connections that
    are closed before they are used again.
    """

    def __init__(self, *, max_peers: int, idle_s: float) -> None:
        self._max_peers = max_peers
        self._idle_s = idle_s
        self._asked_at_s: OrderedDict[tuple[str, int], float] = OrderedDict()

    def may_keep(self, host: str, port: int, *, now_s: float) -> bool:
        """Tell if this instance has a place, or take a free one.

        A place is free again when its instance was not checked for ``idle_s``.
        """
        peer = (host, port)
        places = self._asked_at_s
        if peer not in places and len(places) >= self._max_peers:
            oldest = next(iter(places), None)
            if oldest is None or now_s - places[oldest] <= self._idle_s:
                return False
            del places[oldest]
        places[peer] = now_s
        places.move_to_end(peer)
        return True


class BoundedHandler(ResponseHandler):
    """A connection that ends if an answer is too long, or after ``MAX_USES``.

    aiohttp reads any number of interim answers (1xx) that have arrived in one turn of
    the loop: in a trial, a target that sent nothing else blocked the loop for a second.
    And it does not count what surrounds the chunks of a body. So this counts the bytes
    of an answer, and parses them in slices.
    """

    _left_bytes = MAX_ANSWER_BYTES
    _left_interim = MAX_INTERIM_ANSWERS
    _left_uses = MAX_USES
    # The address at the other end.
    peer = ""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if peername := transport.get_extra_info("peername"):
            self.peer = peername[0]

    def data_received(self, data: bytes) -> None:
        for at in range(0, len(data), SLICE_BYTES):
            if self.transport is None or self.transport.is_closing():
                return
            part = data[at : at + SLICE_BYTES]
            self._left_bytes -= len(part)
            if self._left_bytes < 0:
                self._give_up()
                return
            super().data_received(part)

    def feed_data(
        self, data: tuple[RawResponseMessage, StreamReader], size: int = 0
    ) -> None:
        if 100 <= data[0].code < 200:
            self._left_interim -= 1
            if self._left_interim < 0:
                self._give_up()
                return
        super().feed_data(data, size)

    def begin(self) -> None:
        """Reset the limits for the next request; close after the last one."""
        self._left_bytes = MAX_ANSWER_BYTES
        self._left_interim = MAX_INTERIM_ANSWERS
        self._left_uses -= 1
        if self._left_uses <= 0:
            self.force_close()

    def _give_up(self) -> None:
        if self.transport is not None and not self.transport.is_closing():
            # An orderly close could wait while the target goes on sending.
            self.transport.abort()
            self.set_exception(HttpProcessingError(message="too much of an answer"))


class BoundedResponse(aiohttp.ClientResponse):
    """Resets the limits of its connection, which may have been used before."""

    # The address that answered. The connection may be gone when the head is parsed.
    peer = ""

    async def start(
        self, connection: aiohttp.connector.Connection
    ) -> "BoundedResponse":
        if isinstance(connection.protocol, BoundedHandler):
            connection.protocol.begin()
            self.peer = connection.protocol.peer
        await super().start(connection)
        return self


def bounded(connector: aiohttp.TCPConnector) -> aiohttp.TCPConnector:
    """Let a connector use ``BoundedHandler``.

    This needs a private attribute of aiohttp; a test fails if it no longer works.
    """
    loop = asyncio.get_running_loop()
    handler: type[ResponseHandler] = BoundedHandler
    connector._factory = functools.partial(handler, loop=loop)
    return connector
