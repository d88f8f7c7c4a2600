"""Requests of `registry import` in Eureka's or Consul's API, to one of its two sides.

Each side has its own connections, credentials and authorities, and no redirect is
followed. So no secret reaches the other side.
"""

import asyncio
import ssl
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeVar

import aiohttp
import msgspec
from yarl import URL

from registry.client import Refused, Unavailable
from registry.client.asking.asker import STALE_MS, TRY_ANOTHER, now_s
from registry.client.asking.reasons import reason
from registry.client.asking.transport import FAILURES, IDLE_S, MAX_ANSWER_BYTES
from registry.commands.importing.earlier import CONCURRENT_REQUESTS
from registry.commands.importing.moving import AGENT
from registry.texts.visible import visible

CONNECT_S = 3.0
ANSWER_S = 10.0
# Between two rounds over the addresses of a side.
PAUSE_S = 0.5
MAX_SHOWN_CHARS = 300
OK = range(200, 300)
# Consul answers 500 both when it refuses a write and when it has no leader.
_SERVER_ERROR = 500
_CANNOT_WRITE = (b"leader", b"Consul servers", b"connection")

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Reply:
    """One answer, read whole."""

    address: str
    # Without the query.
    url: str
    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def is_json(self) -> bool:
        """False for the errors of our `/v1/` and `/eureka/`, and of most proxies."""
        return self.headers.get("Content-Type", "").startswith("application/json")

    @property
    def is_leaderless(self) -> bool:
        """True if the server says that its answer may be old."""
        age = self.headers.get("X-Registry-Age-Ms", "")
        is_old = age.isdecimal() and float(age) >= STALE_MS
        return is_old or self.headers.get("X-Consul-KnownLeader") == "false"

    def decoded(self, shape: type[T], api: str) -> T:
        """Return the body. Raises Refused if it has another shape."""
        try:
            return msgspec.json.decode(self.body, type=shape, strict=False)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Refused(
                f"{self.url} does not answer as {api} does: {error}"
            ) from None


class Side:
    """The source, or the replicas of this registry."""

    def __init__(
        self,
        urls: Sequence[str],
        credentials: Callable[[str], Mapping[str, str]] = lambda _: {},
        *,
        tls: ssl.SSLContext | None = None,
        retries_s: float = 0.0,
        secrets: Sequence[str] = (),
        is_ours: bool = False,
    ) -> None:
        """``credentials`` gives the headers for an address. ``secrets`` stay hidden.

        A request that no address can answer is repeated for ``retries_s``.
        """
        self._urls = list(urls)
        self._credentials = credentials
        self._retries_s = retries_s
        self._secrets = secrets
        self._is_ours = is_ours
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(
                limit=2 * CONCURRENT_REQUESTS, keepalive_timeout=IDLE_S, ssl=tls or True
            ),
            cookie_jar=aiohttp.DummyCookieJar(),
            headers={"Accept": "application/json", **AGENT},
        )

    async def aclose(self) -> None:
        """Close all connections."""
        await self._session.close()

    async def ask(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        headers: Mapping[str, str] | None = None,
        also: Container[int] = (),
        within_s: float = ANSWER_S,
    ) -> Reply:
        """Return an answer with a status of success, or one of ``also``.

        Raises Refused or Unavailable. The request may be sent several times.
        """
        deadline_s = now_s() + self._retries_s
        reasons: dict[str, str] = {}
        while True:
            for url in list(self._urls):
                try:
                    reply = await self._send(url, method, path, body, headers, within_s)
                except FAILURES as error:
                    why = reason(error, url, reads_ca_setting=self._is_ours)
                    reasons[url] = self._shown(why)
                    continue
                is_busy = _is_busy(method, reply)
                if reply.status in also and (reply.is_json or not is_busy):
                    return self._from(url, reply)
                if reply.status in OK:
                    return self._from(url, reply)
                if not is_busy:
                    detail = f"{reply.url} {self._problem(reply)}"
                    raise Refused(detail, status=reply.status)
                reasons[url] = self._problem(reply)
            if now_s() + PAUSE_S >= deadline_s:
                raise Unavailable("; ".join(map(": ".join, reasons.items())))
            await asyncio.sleep(PAUSE_S)

    async def listing(self, path: str, *, within_s: float = ANSWER_S) -> Reply:
        """GET a list. Raises Unavailable, too, if it may be old."""
        for _ in range(len(self._urls)):
            reply = await self.ask("GET", path, within_s=within_s)
            if not reply.is_leaderless:
                return reply
            self._urls.sort(key=reply.address.__eq__)
        raise Unavailable(f"{reply.address}: it has no leader")

    def _from(self, url: str, reply: Reply) -> Reply:
        """Stay with an address that answers: only there our own writes are certain."""
        self._urls.sort(key=url.__ne__)
        return reply

    async def _send(
        self,
        url: str,
        method: str,
        path: str,
        body: object,
        headers: Mapping[str, str] | None,
        within_s: float,
    ) -> Reply:
        sent = {**self._credentials(url), **(headers or {})}
        if body is not None:
            sent["Content-Type"] = "application/json"
        async with self._session.request(
            method,
            # An id such as ".." must stay as it is.
            URL(str(URL(url)).rstrip("/") + path, encoded=True),
            data=None if body is None else msgspec.json.encode(body),
            headers=sent,
            allow_redirects=False,
            timeout=aiohttp.ClientTimeout(total=within_s, sock_connect=CONNECT_S),
        ) as response:
            content = bytearray()
            async for part in response.content.iter_any():
                content += part
                if len(content) > MAX_ANSWER_BYTES:
                    raise aiohttp.ClientPayloadError(
                        f"the answer is larger than {MAX_ANSWER_BYTES} bytes"
                    )
            where = url + path.partition("?")[0]
            return Reply(url, where, response.status, response.headers, bytes(content))

    def _problem(self, reply: Reply) -> str:
        text = reply.body.decode(errors="replace").strip()
        is_page = text.startswith("<")
        said = "" if is_page or not text else f": {self._shown(text)}"
        return f"answered {reply.status}{said}"

    def _shown(self, text: str) -> str:
        """Return a server's words for a message; they may repeat what it was sent."""
        for secret in filter(None, self._secrets):
            text = text.replace(secret, "***")
        return visible(" ".join(text[:MAX_SHOWN_CHARS].split()))


def _is_busy(method: str, reply: Reply) -> bool:
    """True if an error concerns the server, and not the request."""
    if reply.status != _SERVER_ERROR:
        return reply.status in TRY_ANOTHER
    return method == "GET" or any(word in reply.body for word in _CANNOT_WRITE)
