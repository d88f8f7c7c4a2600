"""The HTTP client for the other datacenter's replicas, with its own token and CA.

It shares nothing with the client for our own registry, and reads none of that client's
settings.
"""

import ssl
from collections.abc import Sequence
from contextlib import suppress
from http import HTTPStatus

import aiohttp
import msgspec

from registry.client.asking.addresses import path_of
from registry.client.asking.caller import CALLER_HEADER, NO_CALLER
from registry.client.asking.connector import Connector
from registry.client.asking.reasons import NOT_A_REGISTRY, UNKNOWN_AUTHORITY, reason
from registry.client.asking.tls_sessions import TlsSessions
from registry.client.asking.transport import FAILURES, IDLE_S, read_body
from registry.client.authorities import trusting
from registry.client.credentials import file_name, header_from, shown_name
from registry.client.errors import problem_of
from registry.errors import NotFound, TokenRequired, UnknownToken
from registry.support.names.prefix_patterns import matches
from registry.support.outbound import client_tls
from registry.support.wording.visible import visible
from registry.sync.errors import UnusableSetting
from registry.wire.cluster import Access
from registry.wire.reading import decode
from registry.wire.syncs import Export

TOKEN_OPTION, CA_OPTION = "--from-token-file", "--from-ca-file"
# The connect timeout. With TLS, connecting takes three round trips, and the other
# datacenter may be far away.
CONNECT_S = 2.0
# The read timeout. If nothing changes, a replica responds after 5 s.
SILENCE_S = 7.0
PAGE_S = 30.0
_HEADERS = {"User-Agent": "registry-link", CALLER_HEADER: NO_CALLER}
_HINTS = {
    TokenRequired.code: f"give its token with {TOKEN_OPTION}",
    UnknownToken.code: f"{TOKEN_OPTION} must name a token of the other datacenter",
}
_REFUSALS = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)
_MAX_REASON_CHARS = 300


class Unreadable(Exception):
    """`GET /export` failed at every replica.

    ``is_final`` means that all of them refused the request.
    """

    def __init__(self, why: str, *, is_final: bool = False) -> None:
        super().__init__(why)
        self.is_final = is_final


class Replicas:
    """Fetches `GET /export` from one replica, and tries the next after a failure."""

    def __init__(
        self,
        urls: Sequence[str],
        services: Sequence[str] = (),
        token_file: str = "",
        ca_file: str = "",
    ) -> None:
        """Read the token and CA files now, to fail early. Raises UnusableSetting."""
        schemes = {url.partition(":")[0].lower() for url in urls}
        if "http" in schemes and (ca_file or (token_file and "https" in schemes)):
            raise UnusableSetting(
                "--from has an address without https, which would be neither verified"
                " nor encrypted: write https:// in front of each"
            )
        self._urls = list(urls)
        self._services = tuple(services)
        self._token_file = token_file
        self._tls = _tls(ca_file) if "https" in schemes else True
        self._tls_sessions = TlsSessions(self._tls)
        try:
            self._token = header_from(token_file, TOKEN_OPTION) if token_file else {}
        except ValueError as error:
            raise UnusableSetting(str(error)) from None
        self._session: aiohttp.ClientSession | None = None
        # Maps each replica's URL to the reason why it failed. Only failures since the
        # last successful `GET /export` are kept.
        self._reasons: dict[str, str] = {}
        # The services that the token could discover when the source last began to send
        # its full list. Empty if unknown.
        self._permitted: Sequence[str] = ()

    def denies(self, name: str) -> bool:
        """True if the link asks for this service, and its token may not discover it."""
        is_wanted = matches(self._services or ("*",), name)
        return is_wanted and not matches(self._permitted or ("*",), name)

    def why_unreadable(self) -> str:
        """Say why no replica has answered `GET /export` lately."""
        by_reason: dict[str, list[str]] = {}
        for url, why in sorted(self._reasons.items()):
            by_reason.setdefault(why, []).append(url)
        said = (f"{', '.join(urls)}: {why}" for why, urls in by_reason.items())
        return "; ".join(said) or f"{self._urls[0]}: no complete list in time"

    async def page(self, cursor: str | None, *, waits: bool) -> Export:
        """Fetch one response of `GET /export`, trying each replica at most once.

        Raises Unreadable.
        """
        is_final = True
        for _ in range(len(self._urls)):
            url, wait = self._urls[0], "true" if waits and not self._reasons else None
            path = path_of("export", service=self._services, cursor=cursor, wait=wait)
            try:
                page = await self._ask(url, path, Export)
                # A change of the token's permissions restarts the full list. So fetch
                # the permissions again with the first response of each full list.
                if page.first and self._token_file:
                    self._permitted = await self._ask_permitted(url)
            except Unreadable as error:
                self._reasons[url] = visible(str(error))[:_MAX_REASON_CHARS]
                is_final &= error.is_final
                self._urls.append(self._urls.pop(0))
            else:
                self._reasons.clear()
                return page
        raise Unreadable(self.why_unreadable(), is_final=is_final)

    async def close(self) -> None:
        """Close all connections."""
        if self._session is not None:
            session, self._session = self._session, None
            await session.close()

    async def _ask_permitted(self, url: str) -> Sequence[str]:
        try:
            return (await self._ask(url, path_of("access"), Access)).discover
        except Unreadable:  # A gateway may let only /export through.
            return ()

    async def _ask[T](self, url: str, path: str, kind: type[T]) -> T:
        if self._token_file:
            # Keep the old token while the file is being replaced.
            with suppress(ValueError):
                self._token = header_from(self._token_file, TOKEN_OPTION)
        self._session = self._session or aiohttp.ClientSession(
            connector=Connector(ssl=self._tls, keepalive_timeout=IDLE_S),
            cookie_jar=aiohttp.DummyCookieJar(),
            timeout=aiohttp.ClientTimeout(
                total=PAGE_S, sock_connect=CONNECT_S, sock_read=SILENCE_S
            ),
        )
        try:
            async with self._session.get(
                url + path,
                headers=_HEADERS | self._token,
                allow_redirects=False,
                ssl=self._tls_sessions.context_for(url),
            ) as response:
                status, body = response.status, await read_body(response)
        except FAILURES as error:
            self._tls_sessions.failed(url, error)
            raise Unreadable(_reason(error, url)) from None
        if status != HTTPStatus.OK:
            raise _refusal(status, body)
        try:
            return decode(body, kind)
        except msgspec.DecodeError, UnicodeError, RecursionError:
            raise Unreadable(NOT_A_REGISTRY, is_final=True) from None


def _tls(ca_file: str) -> ssl.SSLContext:
    try:
        return trusting(file_name(ca_file)) if ca_file else client_tls.system_https()
    except ValueError as error:
        raise UnusableSetting(f"{CA_OPTION}: {shown_name(ca_file)}: {error}") from None


def _reason(error: BaseException, url: str) -> str:
    why = reason(error, url, reads_ca_setting=False)
    cause = getattr(error, "certificate_error", error)
    if getattr(cause, "verify_code", 0) in UNKNOWN_AUTHORITY:
        return f"{why}; {CA_OPTION} must name the file of its certificate authority"
    return why


def _refusal(status: int, body: bytes) -> Unreadable:
    problem = problem_of(body)
    why = problem.detail or problem.title or f"it answers {status}"
    if problem.code == NotFound.code:
        why = "a link needs replicas of version 0.4.0 or newer at its source"
    elif hint := _HINTS.get(problem.code) if problem.code else NOT_A_REGISTRY:
        why = f"{why}; {hint}"
    return Unreadable(why, is_final=status in _REFUSALS)
