"""The sink that writes by OData V4: to CAP, XSA or a gateway in front of SAP HANA.

    GET  <root>/$metadata   once per connection: columns, primary key, CSRF token
    POST <root>/ingest      if the service has this action: all entries in one statement
    POST <root>/$batch      otherwise: one PUT per entry, all or none

PUT replaces an existing entry, so sending an entry again is harmless. Creating entries
by POST would make a repeat look like an error. If any response within a batch has a
status of 300 or more, nothing was stored, whatever the other responses say. Services
differ in the batch format and the HTTP method that they accept, so a refused batch is
tried again with the other format and method.

A server in front of the service may require a token against forged requests (CSRF).
That token comes with a session cookie. If the server refuses the token, a new one is
fetched.

The login is a password (Basic), or an OAuth token. If the service refuses a token, the
request is sent once more with a new one, which may also have new scopes.

aiohttp runs on an event loop in the thread of the sink. aiohttp has what this client
needs: one deadline for a whole request, cookies, proxies, compression.
"""

import asyncio
from base64 import b64encode
from collections.abc import Callable, Coroutine, Sequence
from typing import NamedTuple

import aiohttp
import orjson

from registry.support.outbound import client_tls
from registry.support.outbound.bounded_body import read_bounded
from registry.support.outbound.resolver import SystemResolver
from registry.telemetry.sinks import odata_batch
from registry.telemetry.sinks.cap import WRITER_SCOPE
from registry.telemetry.sinks.entry import LogEntry
from registry.telemetry.sinks.oauth import AccessTokens
from registry.telemetry.sinks.odata_batch import JSON
from registry.telemetry.sinks.odata_model import ACTION, Model, parse
from registry.telemetry.sinks.sink import (
    Destination,
    LoginRefused,
    Rejected,
    TooLarge,
    Unavailable,
)

DEADLINE_S = 10.0
MAX_ANSWER_BYTES = 8 * 1024 * 1024
# How much of an error's body is read for the message. It is enough for a whole access
# token, as a truncated token could not be redacted.
_READ_ERROR_BYTES = 64 * 1024
_CSRF = "x-csrf-token"
# OData prefers PATCH, and makes PUT optional. But PUT comes first here, because CAP
# creates an entry only by PUT, unless its setting patch_as_upsert is on.
METHODS = ("PUT", "PATCH")

FIRST_REFUSED = 300
# The server is down or overloaded.
_TEMPORARY = frozenset((408, 429, 502, 503, 504))
# CAP responds with this code, and status 429, if a batch has too many requests.
_TOO_MANY = b"BATCH_TOO_MANY_REQ"
# Errors that an operator must solve.
_FOR_OPERATOR = {
    403: "this user may not write to the service",
    404: "there is no such service: the application must run, and the URL must end in"
    " the entity set, such as /LogEvents",
}
# The messages for the case that the OData service refuses even a new access token. The
# key is the HTTP status of the refusal.
_TOKEN_REFUSED = {
    401: "the token server accepts the service key, but the service does not trust its"
    " token: use a key of the XSUAA instance that the service is bound to",
    403: "the token server accepts the service key, but its token lacks a scope: add"
    f' "{WRITER_SCOPE}" to "authorities" in xs-security.json, and deploy again',
}

Shown = Callable[[str], str]


class _Response(NamedTuple):
    """An HTTP response with its whole body."""

    status: int
    csrf_token: str
    content_type: str
    body: bytes

    @property
    def needs_csrf_token(self) -> bool:
        return self.status == 403 and self.csrf_token.lower() == "required"

    @property
    def refuses_login(self) -> bool:
        return self.status in _TOKEN_REFUSED and not self.needs_csrf_token


class _FormatRefused(Rejected):
    """The service refused the batch as a whole, without running its requests."""


class ODataSink:
    """Writes entries through an OData service; see ``Sink``."""

    def __init__(self, target: Destination) -> None:
        self._target = target
        self._root, _, self._entity_set = target.url.rpartition("/")
        credentials = f"{target.username}:{target.password}".encode()
        # What the header Authorization carries: the password, or the last token.
        self._credentials = b64encode(credentials).decode()
        self._tokens = AccessTokens(target) if target.token_url else None
        self._runner = asyncio.Runner()
        self._session: aiohttp.ClientSession | None = None
        self._model: Model | None = None
        self._csrf_token = ""
        # The batch formats and the HTTP methods to try. Each tuple begins with the one
        # that the service accepted most recently.
        self._formats: tuple[str, ...] = odata_batch.FORMATS
        self._methods: tuple[str, ...] = METHODS

    def send(self, entries: Sequence[LogEntry]) -> None:
        """Write the entries; see ``Sink``."""
        known = self._model
        try:
            self._run(self._send(entries))
        except Rejected:
            # The service may have been deployed again, with other columns. If so, try
            # once more.
            if known in (None, self._run(self._known_model())):
                raise
            self._run(self._send(entries))

    def check(self) -> str:
        """Read the service's metadata; see ``Sink``."""
        model = self._run(self._known_model())
        way = f"action {ACTION}" if model.parameter else "$batch"
        missing = f"; without columns for {', '.join(model.missing)}"
        return (
            f"{self._entity_set} takes log entries by {way}"
            f"{missing if model.missing else ''}"
        )

    def close(self) -> None:
        """Close the connection; see ``Sink``."""
        if self._session is not None:
            self._runner.run(self._session.close())
        self._runner.close()

    def _run[Result](self, work: Coroutine[object, object, Result]) -> Result:
        try:
            return self._runner.run(asyncio.wait_for(work, DEADLINE_S))
        except Unavailable, Rejected:
            # Drop the cached metadata, because the OData service may have other
            # columns once it works again.
            self._model = None
            raise
        # "from None", because the cause may contain the request with our credentials.
        except TimeoutError:
            raise Unavailable(f"no answer within {DEADLINE_S:g} s") from None
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise Unavailable(self._shown(str(error) or type(error).__name__)) from None

    async def _send(self, entries: Sequence[LogEntry]) -> None:
        model = await self._known_model()
        if not model.parameter:
            await self._send_batch(model, entries)
            return
        content = {model.parameter: [model.row(entry) for entry in entries]}
        answer = await self._post(ACTION, orjson.dumps(content), JSON)
        judge(answer.status, answer.body, self._shown)
        judge_action(answer.body)

    async def _send_batch(self, model: Model, entries: Sequence[LogEntry]) -> None:
        refusals = []
        for kind in self._formats:
            try:
                await self._send_in(kind, model, entries)
            except _FormatRefused as error:
                if error.may_be_the_sink:
                    raise
                refusals.append(error)
            else:
                self._formats = _first(kind, self._formats)
                return
        raise refusals[0]

    async def _send_in(
        self, kind: str, model: Model, entries: Sequence[LogEntry]
    ) -> None:
        refusals = []
        for method in self._methods:
            content_type, body = odata_batch.encode(
                writes(model, entries, method), kind
            )
            answer = await self._post("$batch", body, content_type)
            try:
                judge(answer.status, answer.body, self._shown)
            except Rejected as error:
                raise _FormatRefused(
                    str(error), may_be_the_sink=error.may_be_the_sink
                ) from None
            try:
                judge_batch(answer.content_type, answer.body, len(entries), self._shown)
            except Rejected as error:
                if error.may_be_the_sink:
                    raise
                refusals.append(error)
            else:
                self._methods = _first(method, self._methods)
                return
        raise refusals[0]

    async def _post(self, path: str, body: bytes, content_type: str) -> _Response:
        answer = await self._ask("POST", path, body, content_type)
        if answer.needs_csrf_token:
            self._csrf_token = (await self._ask("GET", "$metadata")).csrf_token
            answer = await self._ask("POST", path, body, content_type)
        return answer

    async def _known_model(self) -> Model:
        if self._model is None:
            answer = await self._ask("GET", "$metadata")
            judge(answer.status, answer.body, self._shown)
            try:
                self._model = parse(answer.body, self._entity_set)
            except ValueError as error:
                reason = self._shown(str(error))
                raise Unavailable(reason, needs_operator=True) from error
            self._csrf_token = answer.csrf_token
        return self._model

    async def _ask(
        self, method: str, path: str, body: bytes | None = None, content_type: str = ""
    ) -> _Response:
        answer = await self._request(method, path, body, content_type)
        if self._tokens is not None and answer.refuses_login:
            self._tokens.renew_next()
            answer = await self._request(method, path, body, content_type)
            if answer.refuses_login:
                said = self._shown(_reason(answer.status, answer.body))
                text = f"{_TOKEN_REFUSED[answer.status]} ({said})"
                raise Unavailable(text, needs_operator=True)
        return answer

    async def _request(
        self, method: str, path: str, body: bytes | None, content_type: str
    ) -> _Response:
        if self._session is None:
            self._session = self._open()
        # A request without a body reads the service's metadata. Ask for it as XML,
        # which is what we parse. The JSON form of the metadata has a different
        # structure.
        headers = {"accept": "application/xml", _CSRF: "Fetch"}
        if body is not None:
            accepted = content_type.partition(";")[0]
            headers = {"accept": accepted, "content-type": content_type}
            if self._csrf_token:
                headers[_CSRF] = self._csrf_token
        headers["authorization"] = await self._authorization()
        url = f"{self._root}/{path}"
        # Without redirects: another server must not get our credentials.
        async with self._session.request(
            method, url, data=body, headers=headers, allow_redirects=False
        ) as response:
            content = await read_bounded(response.content.iter_any(), MAX_ANSWER_BYTES)
            if content is None:
                raise Unavailable(f"the answer exceeds {MAX_ANSWER_BYTES} bytes")
            token = response.headers.get(_CSRF, "")
            kind = response.headers.get("content-type", "")
            return _Response(response.status, token, kind, content)

    async def _authorization(self) -> str:
        if self._tokens is None:
            return f"Basic {self._credentials}"
        self._credentials = await self._tokens.current()
        return f"Bearer {self._credentials}"

    def _open(self) -> aiohttp.ClientSession:
        has_tls = self._root.startswith("https:")
        trusted = client_tls.verifying(self._target.tls_ca_file)
        resolver = SystemResolver()
        return aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=1, ssl=trusted, resolver=resolver),
            headers={"odata-version": "4.0", "odata-maxversion": "4.0"},
            # Also accept cookies from an IP address.
            cookie_jar=aiohttp.CookieJar(unsafe=True),
            # Use no proxy for plain HTTP, because the proxy could read everything.
            trust_env=has_tls,
        )

    def _shown(self, text: str) -> str:
        return self._target.without_secrets(text, self._credentials)


def writes(
    model: Model, entries: Sequence[LogEntry], method: str
) -> list[odata_batch.Write]:
    """Return the requests that write these entries."""
    return [
        odata_batch.Write(method, model.address(entry), model.row(entry))
        for entry in entries
    ]


def _first(item: str, items: tuple[str, ...]) -> tuple[str, ...]:
    return (item, *(other for other in items if other != item))


def judge(status: int, body: bytes, shown: Shown) -> None:
    """Raise the SinkError for a response, unless it is a success.

    ``shown`` removes secrets from the server's text.
    """
    if status < FIRST_REFUSED:
        return
    reason = shown(_reason(status, body))
    if status == 413 or _TOO_MANY in body:
        raise TooLarge(reason)
    if status < 400:
        text = f"HTTP {status}: the service redirects, perhaps to a login page"
        raise Unavailable(text, needs_operator=True)
    if status == 401:
        raise LoginRefused(
            "the service refuses the login. CAP in production takes only OAuth, which"
            " needs HANA_SERVICE_KEY_FILE with a key of XSUAA. Otherwise: wrong user or"
            f" password, or the account is locked ({reason})"
        )
    if status in _FOR_OPERATOR:
        text = f"{_FOR_OPERATOR[status]} ({reason})"
        raise Unavailable(text, needs_operator=True)
    if status in _TEMPORARY:
        raise Unavailable(reason)
    raise Rejected(reason, may_be_the_sink=_is_failure(status))


def judge_action(body: bytes) -> None:
    """Raise Unavailable if the response is not JSON: it may be a login page."""
    try:
        orjson.loads(body or b"null")
    except ValueError:
        raise Unavailable("the service's answer to the action is not JSON") from None


def judge_batch(content_type: str, body: bytes, count: int, shown: Shown) -> None:
    """Raise Rejected if any of a batch's ``count`` requests was refused.

    In that case, none of the batch's entries was stored.
    """
    try:
        replies = odata_batch.decode(content_type, body)
    except ValueError:
        raise Unavailable("the service's answer to $batch is not valid") from None
    refused = [reply for reply in replies if reply.status >= FIRST_REFUSED]
    if not refused:
        if len(replies) < count:
            raise Unavailable(f"only {len(replies)} of {count} requests were answered")
        return
    raise Rejected(
        shown(_reason(refused[0].status, refused[0].body)),
        may_be_the_sink=any(_is_failure(reply.status) for reply in refused),
    )


def _is_failure(status: int) -> bool:
    """True if the service failed. 501 only says that it lacks the feature."""
    return status >= 500 and status != 501


def _reason(status: int, body: bytes) -> str:
    """Return the status with the OData error's message, or the start of the body."""
    try:
        said = str(orjson.loads(body)["error"]["message"])
    except ValueError, KeyError, TypeError:
        said = body[:_READ_ERROR_BYTES].decode("utf-8", "replace")
    return f"HTTP {status}: {said}" if said else f"HTTP {status}"
