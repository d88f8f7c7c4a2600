"""One HTTP request to one replica, with time and size limits, and no retries."""

import asyncio
import logging
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Protocol, cast

import aiohttp
import msgspec

from registry.client.asking.addresses import MAX_REPLICAS
from registry.client.asking.caller import CALLER_HEADER, CallerName, policies_header
from registry.client.asking.connector import Connector
from registry.client.asking.homing import Homing
from registry.client.asking.learning import LEARN_SETTING, Learning, Memory, NotInUse
from registry.client.asking.replicas import Replicas
from registry.client.asking.tls_sessions import TlsSessions
from registry.client.credentials import Authorization
from registry.client.decoding import UNREADABLE, decode
from registry.client.errors import ClientClosed
from registry.client.switches import is_on
from registry.support.bounded_map import BoundedMap
from registry.support.names.member_list import BUSY_HEADER, MEMBERS_HEADER
from registry.support.outbound.bounded_body import read_bounded
from registry.support.outbound.keepalive import STREAM_DEAD_S

# The first and the largest connect timeout, including the TLS handshake. The timeout
# doubles each time it expires at the same replica: a replica that is short of CPU would
# never finish a handshake if all clients gave up early.
CONNECT_S, MAX_CONNECT_S = 1.0, 8.0
MAX_ANSWER_BYTES = 64 * 1024 * 1024
# The connection limit for reads, across all replicas. Writes have a separate limit of
# the same size.
MAX_CONNECTIONS = 64
# A replica closes idle connections after 75 s. The client closes them earlier, so that
# no request uses a connection that is just being closed.
IDLE_S = 60.0
# A connection in the pool is closed once the replica's host has been silent for this
# long. That is about the time that a request needs for two tries that time out. So by
# its third try the dead connections have left the pool, and it does not get one of
# them.
POOLED_DEAD_S = 6
_DNS_S = 10
_READY = "/ready?leader=1"
# The code that an overloaded replica puts in the field ``degraded`` of ``/ready``.
_OVERLOAD = b'"overload"'
_WARNING_HEADER = "X-Registry-Warning"
_WARNINGS_FIELD = b'"warnings":'
# Only this many bytes at the end of a body are searched for warnings, because a
# response can have megabytes.
_MAX_WARNINGS_BYTES = 32 * 1024
# How many of the registry's warnings are remembered, so that the same warning is not
# logged again.
MAX_REMEMBERED = 100
# The request headers that hold no secret. Any other header that the program has
# configured is treated as a secret.
_PUBLIC_HEADERS = {"accept", "user-agent", CALLER_HEADER.lower()}
_ANY_NUMBER = 0
# Requests are grouped by their purpose, and each purpose has its own connection pool.
# So heartbeats do not wait for reads that hang. These are the sizes of the pools.
# "contenders" are requests to acquire a lock, and "holders" are requests to renew or
# release one.
_MAX_CONNECTIONS_FOR = {
    "reads": MAX_CONNECTIONS,
    "writes": MAX_CONNECTIONS,
    "streams": _ANY_NUMBER,
    "contenders": MAX_CONNECTIONS,
    "holders": _ANY_NUMBER,
}
# Connection limits per replica, so that a hanging replica cannot use up the connections
# that are needed for the other replicas.
_MAX_CONNECTIONS_TO_ONE_FOR = {"holders": MAX_CONNECTIONS}
_PURPOSES_OF_LOCKS = {"GET": "streams", "PUT": "contenders"}

# The exceptions that a request raises when it gets no response.
FAILURES = (aiohttp.ClientError, OSError, TimeoutError)
# The failures that prove that no replica has received the request.
NEVER_SENT = (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError, NotInUse)

_log = logging.getLogger("registry.client")


@dataclass(frozen=True, slots=True)
class ReplicaResponse:
    """The complete response of one replica."""

    # The address of the replica.
    url: str
    status: int
    body: bytes
    # The Raft index from the header ``X-Registry-Index``; 0 if that header is missing.
    index: int = 0
    # How stale the data in the response may be. It is above 0 if the replica has lost
    # contact with the leader.
    age_ms: int = 0
    # The ``Date`` header: the time of the replica.
    date: str = ""
    # True if the client must also read ``/services/NAME/routing``: the service has a
    # policy for callers, or has instances that the plain list does not show.
    has_routing: bool = False
    # The header ``X-Registry-Defaults``: the replica's defaults for the settings that a
    # policy leaves out.
    defaults: str = ""
    # True if the response had ``Connection: close``. The next request may then reach
    # another replica behind the same load balancer.
    is_last: bool = False
    # True if the replica is busy, and asks the client to prefer another replica.
    is_busy: bool = False


class Transport(Protocol):
    """Sends requests."""

    async def exchange(
        self, url: str, method: str, path: str, body: object, *, within_s: float
    ) -> ReplicaResponse:
        """Send one request. Raises one of FAILURES if there is no response."""

    async def close(self) -> None:
        """Close all connections."""


class HttpTransport:
    """Sends requests with aiohttp. It belongs to the event loop of its first use."""

    def __init__(
        self,
        headers: Mapping[str, str] | None = None,
        *,
        authorization: Authorization | None = None,
        tls: ssl.SSLContext | None = None,
        caller: CallerName | None = None,
    ) -> None:
        self._tls: ssl.SSLContext | bool = True if tls is None else tls
        self._tls_sessions = TlsSessions(self._tls)
        self._connect_s = BoundedMap[str, float](2 * MAX_REPLICAS)
        self._authorization = authorization
        self._headers = {"Accept": "application/json", **(headers or {})}
        is_named = CALLER_HEADER.lower() in map(str.lower, self._headers)
        self._caller = None if is_named else caller
        # One aiohttp session for each purpose in ``_MAX_CONNECTIONS_FOR``.
        self._sessions: dict[str, aiohttp.ClientSession] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self._is_closed = False
        self._warnings = WarningLog()
        self._learning: Learning | None = None
        self._homing: Homing | None = None
        # True if TLS verifies the host name of a learned address.
        self._verifies = False
        self._streams: dict[aiohttp.ClientResponse, str] = {}

    def learn_for(self, replicas: Replicas, memory: Memory | None = None) -> None:
        """Start to learn the addresses of the cluster's other replicas.

        The client does not use the learned addresses if that could leak a secret: for
        example, if it has a token and TLS does not verify the replicas' host names.

        This method also arranges that the client moves back to its preferred (home)
        replica after a failover. Raises ValueError for a wrong setting.
        """
        self._homing = Homing(replicas, partial(self._is_fit, replicas))
        has_tls = any(url.lower().startswith("https:") for url in replicas.given)
        tls, authorization = self._tls, self._authorization
        self._verifies = has_tls and (isinstance(tls, bool) or tls.check_hostname)
        has_secret = bool(authorization and authorization.has_token) or any(
            name.lower() not in _PUBLIC_HEADERS for name in self._headers
        )
        # A password in a replica's URL is meant for a proxy in front of the replicas.
        # Learned addresses would bypass that proxy, so they are not used.
        has_login = authorization and authorization.has_login
        is_safe = not has_login and (self._verifies or not has_secret)
        learns = is_on(LEARN_SETTING) and is_safe
        if learns or memory:
            scheme = "https" if has_tls else "http"
            self._learning = Learning(
                replicas,
                scheme,
                self._test,
                self._end_streams,
                memory=memory,
                is_on=learns,
            )

    def heard_members(self, url: str, text: str) -> None:
        """Process the list of members that a replica has sent."""
        if self._learning is not None:
            self._learning.heard(url, text)

    async def exchange(
        self, url: str, method: str, path: str, body: object, *, within_s: float
    ) -> ReplicaResponse:
        """See Transport."""
        data = None if body is None else msgspec.json.encode(body)
        headers = {} if data is None else {"Content-Type": "application/json"}
        try:
            async with self._session(_purpose(method, path)).request(
                method,
                url + path,
                data=data,
                headers=self._headers_to(url) | headers,
                allow_redirects=False,
                ssl=self._tls_sessions.context_for(url),
                timeout=aiohttp.ClientTimeout(
                    total=within_s, sock_connect=self._connect_s.get(url, CONNECT_S)
                ),
            ) as response:
                content = await read_body(response)
        except FAILURES as error:
            self._on_failure(url, error)
            raise
        self._connect_s.pop(url, None)
        self._warnings.note(method, path, response.headers, content)
        self.heard_members(url, response.headers.get(MEMBERS_HEADER, ""))
        return ReplicaResponse(
            url,
            response.status,
            content,
            index=_number(response, "X-Registry-Index"),
            age_ms=_number(response, "X-Registry-Age-Ms"),
            date=response.headers.get("Date", ""),
            has_routing="X-Registry-Policy" in response.headers
            or "X-Registry-Hidden" in response.headers,
            defaults=response.headers.get("X-Registry-Defaults", ""),
            is_last=response.headers.get("Connection") == "close",
            is_busy=BUSY_HEADER in response.headers,
        )

    @asynccontextmanager
    async def stream(
        self, url: str, path: str, headers: Mapping[str, str], *, silence_s: float
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Open an event stream, which fails after ``silence_s`` without data."""
        response = None
        try:
            async with self._session("streams").get(
                url + path,
                headers={
                    **self._headers_to(url, is_stream=True),
                    "Accept": "text/event-stream",
                    **headers,
                },
                allow_redirects=False,
                ssl=self._tls_sessions.context_for(url),
                timeout=aiohttp.ClientTimeout(
                    total=None,
                    sock_connect=self._connect_s.get(url, CONNECT_S),
                    sock_read=silence_s,
                ),
            ) as response:
                self._connect_s.pop(url, None)
                self._warnings.note("GET", path, response.headers)
                self._streams[response] = url
                # The client may have stopped using this replica while the stream was
                # being opened. If so, close the stream now.
                self._end_streams()
                yield response
        except aiohttp.ClientError as error:
            self._on_failure(url, error)
            raise
        finally:
            if response is not None:
                self._streams.pop(response, None)

    async def close(self) -> None:
        """See Transport."""
        self._is_closed = True
        for background in (self._homing, self._learning):
            if background is not None:
                await background.close()
        while self._sessions:
            _, session = self._sessions.popitem()
            connector = cast(Connector, session.connector)
            await session.close()
            if self._loop is asyncio.get_running_loop():
                await connector.abort_rest()

    def _headers_to(self, url: str, *, is_stream: bool = False) -> dict[str, str]:
        token = self._authorization.header(url) if self._authorization else {}
        name, members = self._caller.header() if self._caller else {}, {}
        if (learning := self._learning) is not None:
            members = learning.header(url, is_stream=is_stream)
            if learning.is_on and not (self._verifies or learning.is_given(url)):
                # This is a learned address whose host name TLS does not verify, so do
                # not send it a token. A client with a token does not normally use such
                # addresses. But the program may have got its token only after it had
                # created this client.
                token = {}
        return {**token, **name, **members, **policies_header(), **self._headers}

    async def _test(self, url: str) -> tuple[int, str]:
        """Probe ``/ready``; return the status (0 on failure) and the members header."""
        is_given = self._learning is not None and self._learning.is_given(url)
        try:
            async with self._session("streams").get(
                url + _READY,
                headers=(self._headers if is_given else {}) | {MEMBERS_HEADER: "0"},
                allow_redirects=False,
                ssl=self._tls_sessions.context_for(url),
                timeout=aiohttp.ClientTimeout(total=CONNECT_S),
            ) as response:
                await read_body(response)
        except (*FAILURES, ClientClosed):
            return 0, ""
        return response.status, response.headers.get(MEMBERS_HEADER, "")

    async def _is_fit(self, replicas: Replicas, url: str) -> bool:
        """Probe whether a replica is fast, up to date, not busy, and has a leader."""
        try:
            ready = await self.exchange(url, "GET", _READY, None, within_s=CONNECT_S)
        except (*FAILURES, ClientClosed):
            return False
        if ready.is_busy:
            replicas.avoid(url, asyncio.get_running_loop().time())
        has_trouble = ready.age_ms or ready.is_busy or _OVERLOAD in ready.body
        return ready.status == 200 and not has_trouble

    def _on_failure(self, url: str, error: Exception) -> None:
        if isinstance(error, aiohttp.ConnectionTimeoutError):
            missed_s = self._connect_s.get(url, CONNECT_S)
            self._connect_s.put(url, min(MAX_CONNECT_S, 2 * missed_s))
        self._tls_sessions.failed(url, error)
        if self._learning is not None:
            self._learning.lost(url)

    def _end_streams(self) -> None:
        """Close the event streams from replicas that the client has stopped using."""
        for response, url in list(self._streams.items()):
            if self._learning is not None and not self._learning.is_in_use(url):
                response.close()

    def _session(self, purpose: str) -> aiohttp.ClientSession:
        """Return the aiohttp session for one purpose. Raises ClientClosed."""
        if self._is_closed:
            raise ClientClosed("this client is closed")
        running = asyncio.get_running_loop()
        if self._loop is None:
            self._loop = running
        if self._loop is not running:
            raise ClientClosed(
                "this client belongs to another event loop: create one client per loop"
            )
        session = self._sessions.get(purpose)
        if session is None:
            is_stream = purpose == "streams"
            self._sessions[purpose] = session = aiohttp.ClientSession(
                connector=Connector(
                    limit=_MAX_CONNECTIONS_FOR[purpose],
                    limit_per_host=_MAX_CONNECTIONS_TO_ONE_FOR.get(
                        purpose, _ANY_NUMBER
                    ),
                    keepalive_timeout=IDLE_S,
                    dead_after_s=STREAM_DEAD_S if is_stream else POOLED_DEAD_S,
                    ttl_dns_cache=_DNS_S,
                    ssl=self._tls,
                ),
                cookie_jar=aiohttp.DummyCookieJar(),
            )
        return session


def is_dropped(error: BaseException) -> bool:
    """True if the replica accepted a connection, but reset it in the handshake."""
    return isinstance(getattr(error, "os_error", None), ConnectionResetError)


def _purpose(method: str, path: str) -> str:
    if path.startswith("/locks/"):
        return _PURPOSES_OF_LOCKS.get(method, "holders")
    return "reads" if method == "GET" else "writes"


async def read_body(response: aiohttp.ClientResponse) -> bytes:
    """Read a response body. Raises ClientPayloadError above MAX_ANSWER_BYTES."""
    body = await read_bounded(response.content.iter_any(), MAX_ANSWER_BYTES)
    if body is None:
        raise aiohttp.ClientPayloadError(
            f"the answer is larger than {MAX_ANSWER_BYTES} bytes"
        )
    return body


def _number(response: aiohttp.ClientResponse, header: str) -> int:
    """Return a numeric header's value, or 0 if it is missing or not a number."""
    text = response.headers.get(header, "")
    return int(text) if text.isascii() and text.isdigit() and len(text) < 20 else 0


class _Warned(msgspec.Struct):
    warnings: list[str]


class WarningLog:
    """Logs the registry's warnings about a client's requests, such as unknown fields.

    A response has its warnings at the end of its JSON object, or in a header.
    """

    def __init__(self) -> None:
        self._logged = BoundedMap[str, None](MAX_REMEMBERED)

    def note(
        self, method: str, path: str, headers: Mapping[str, str], body: bytes = b""
    ) -> None:
        """Log a response's warnings, unless they have been logged before."""
        texts = [headers[_WARNING_HEADER]] if _WARNING_HEADER in headers else []
        if body.endswith(b"]}"):
            texts += _at_the_end(body)
        for text in texts:
            if text in self._logged:
                continue
            self._logged.put(text, None)
            # Log only the first segment of the path. The rest may be an id, which does
            # not help in the log.
            place = "/".join(path.partition("?")[0].split("/")[:2])
            _log.warning("The registry warns about %s %s: %s", method, place, text)


def _at_the_end(body: bytes) -> list[str]:
    at = body.rfind(_WARNINGS_FIELD, max(0, len(body) - _MAX_WARNINGS_BYTES))
    if at < 0:
        return []
    try:
        return decode(b"{" + body[at:], _Warned).warnings
    except UNREADABLE:
        # The "warnings" field that we found is inside a nested object. It is not a
        # top-level field of the response, so it holds no warnings for us.
        return []
