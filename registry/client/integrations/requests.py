"""Calls services by name, with the library ``requests``.

    with Registry() as registry, ServiceSession(registry) as services:
        response = services.get("registry://billing/invoices", timeout=10)

For a session of your own: ``session.mount("registry://", RegistryAdapter(registry))``.

``requests`` prepares only http URLs. For other schemes it drops ``params`` before an
adapter can see them. So importing this module extends ``PreparedRequest.prepare_url``
to ``registry://`` URLs. All other URLs are treated as before.
"""

import os
import sys
import threading
import time
import weakref
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from functools import lru_cache
from http.cookiejar import DefaultCookiePolicy
from traceback import walk_tb
from typing import Any, Unpack
from urllib.parse import urljoin, urlsplit

import requests
import urllib3
from requests import PreparedRequest, Response
from requests.adapters import BaseAdapter, HTTPAdapter
from requests.utils import requote_uri
from urllib3 import Timeout
from urllib3.exceptions import ProtocolError, ReadTimeoutError, SSLError

from registry.client.aio import AsyncRegistry
from registry.client.blocking import Registry
from registry.client.calling.attempts import (
    TIMEOUT,
    Attempts,
    Options,
    checked,
    lookup_limit_s,
)
from registry.client.calling.calls import Call
from registry.client.calling.names import url_name
from registry.client.calling.progress import uploaded
from registry.client.integrations.cookies import ServiceCookies
from registry.client.integrations.target import SCHEME, SERVICE_URL, host_header, refuse
from registry.client.picking.outcomes import (
    CANCELLED,
    NOT_CONNECTED,
    RESET,
    ends_a_wait,
    outcome_of,
)

# A body of up to this size fits into a socket's buffer, so sending it does not block.
SMALL_BODY_BYTES = 16_384

_PORTS = {"http": 80, "https": 443}
_TEXT_ENCODING = "latin-1" if vars(urllib3)["__version__"] < "2" else "utf-8"


class ServiceSession(requests.Session):
    """A session that also accepts ``registry://`` URLs. It survives a fork."""

    def __init__(
        self,
        registry: Registry,
        adapter: BaseAdapter | None = None,
        *,
        keep_cookies: bool = True,
        **options: Unpack[Options],
    ) -> None:
        """Create a session that calls services through ``registry``.

        Set ``keep_cookies`` to False if the session makes calls on behalf of several
        users; it then stores no cookies. The other arguments are those of
        RegistryAdapter.
        """
        super().__init__()
        if not keep_cookies:
            self.cookies.set_policy(DefaultCookiePolicy(allowed_domains=[]))
        self._pid = os.getpid()
        self.mount(f"{SCHEME}://", RegistryAdapter(registry, adapter, **options))

    def get_adapter(self, url: str) -> BaseAdapter:
        """Return the adapter for a URL. After a fork, first close old connections."""
        if self._pid != os.getpid():
            self.close()
            self._pid = os.getpid()
        return super().get_adapter(url)


class RegistryAdapter(BaseAdapter):
    """Sends each request to an instance of the service, and reports the outcome."""

    def __init__(
        self,
        registry: Registry,
        adapter: BaseAdapter | None = None,
        **options: Unpack[Options],
    ) -> None:
        """``adapter`` sends the requests; the default is an ``HTTPAdapter``."""
        refuse(registry, AsyncRegistry, "use a Registry")
        super().__init__()
        self._registry = registry
        self._options = checked(options)
        # By default, the requests library keeps connections to only 10 hosts. With
        # round robin over 11 instances, no connection would be reused.
        self._adapter = adapter or HTTPAdapter(pool_connections=100)
        self._cookies = ServiceCookies()
        self._pid = os.getpid()

    def send(
        self,
        request: PreparedRequest,
        stream: bool = False,
        timeout: Any = None,
        verify: bool | str = True,
        cert: Any = None,
        proxies: Mapping[str, str] | None = None,
    ) -> Response:
        """Send the request to an instance of the service. Raises NoInstance.

        Instances must be called directly, so ``proxies`` is ignored. That argument may
        name proxies even if the caller gave none, because the session adds those from
        the environment.
        """
        if self._pid != os.getpid():
            self.close()  # This closes only the child process's copies of the sockets.
            self._pid = os.getpid()
        url = SERVICE_URL.fullmatch(request.url or "")
        if url is None:
            raise requests.exceptions.InvalidSchema(
                f'mount a RegistryAdapter only at "{SCHEME}://"'
            )
        name = url_name(url[2], keeps_case=True, login=url[1] or "")
        connect_s, read_s, total_s = _seconds(timeout)
        began_s = time.monotonic()
        calls, view = self._registry.found(name, lookup_limit_s(connect_s, read_s))
        body = b"" if request.body is None else request.body
        has_stream = not isinstance(body, str | bytes)
        # A streamed or large body can take a while to send, and urllib3 applies the
        # connect timeout to that sending, too. So such an upload gets all the remaining
        # connect time, and not just one try's share of it.
        is_upload = has_stream or len(body) > SMALL_BODY_BYTES
        with Attempts(
            calls,
            view,
            self._options,
            request.method or "",
            request.headers,
            connect_s=connect_s,
            answer_s=read_s,
            path=url[3],
            has_stream=has_stream,
            tags=name.tags,
            hint=name.hint,
            began_s=began_s,
        ) as attempts:
            while True:
                call = attempts.call
                there = self._addressed(request, view.name, call)
                if is_upload and isinstance(self._adapter, HTTPAdapter):
                    _watch_upload(there, call)
                left_s = attempts.connect_left_s if is_upload else attempts.connect_s
                limits: Any = Timeout(
                    connect=attempts.limited_s(left_s),
                    read=attempts.limited_s(attempts.answer_s(read_s)),
                    total=attempts.total_s(total_s),
                )
                try:
                    response = self._adapter.send(
                        there,
                        stream=stream,
                        timeout=limits,
                        verify=verify,
                        cert=cert,
                        proxies={},
                    )
                except OSError as error:
                    if attempts.failed(_outcome_of(error)):
                        continue
                    is_late = call.timeout_s and call.outcome == TIMEOUT
                    # The requests library does not raise Timeout if the timeout occurs
                    # while it is sending. If the policy sets a timeout, convert the
                    # error to ReadTimeout.
                    if is_late and not isinstance(error, requests.Timeout):
                        raise requests.ReadTimeout(error, request=request) from error
                    raise
                if attempts.answered(response.status_code):
                    response.close()
                    continue
                self._keep_cookies(response, view.name)
                _redirect(response, there.url or "", url[2])
                response.url, response.request = url[0], request
                # Make this adapter the response's ``connection``. Digest authentication
                # uses that attribute to send the request a second time.
                vars(response).update(connection=self, instance=call.instance)
                if getattr(response.raw, "connection", None) is not None:
                    if call.timeout_s:
                        _limit_reads(response.raw, attempts.answer_s(read_s))
                    attempts.expect_body(response.headers)
                    _end_with_body(response.raw, call, attempts.detach())
                return response

    def close(self) -> None:
        """Close the connections."""
        self._adapter.close()

    def _addressed(
        self, request: PreparedRequest, service: str, call: Call
    ) -> PreparedRequest:
        """Return a copy of the request, addressed to the picked instance."""
        there, instance = request.copy(), call.instance
        there.url = f"{instance.scheme}://{instance.netloc}{request.path_url}"
        there.headers.setdefault("Host", host_header(instance.netloc))
        # After a redirect, the requests library adds the proxy password from the
        # environment variable ALL_PROXY. The instance must not get that password.
        there.headers.pop("Proxy-Authorization", None)
        given: Any = there.headers.pop("Cookie", "")
        if given:
            text = given if isinstance(given, str) else given.decode("latin-1")
            is_https = instance.scheme == "https"
            if chosen := self._cookies.sent(service, text, is_https=is_https):
                there.headers["Cookie"] = chosen
        return there

    def _keep_cookies(self, response: Response, service: str) -> None:
        # The session reads cookies from http.client's original response, so change the
        # cookies in that response.
        original = getattr(response.raw, "_original_response", None)
        if original is not None and (cookies := original.msg.get_all("Set-Cookie")):
            del original.msg["Set-Cookie"]
            for cookie in cookies:
                original.msg["Set-Cookie"] = self._cookies.received(service, cookie)


def _watch_upload(there: Any, call: Call) -> None:
    body = _encoded(there.body)
    if call.timeout_s or not isinstance(body, bytes):
        there.body = (_File if hasattr(body, "read") else _Upload)(body, call)


class _Upload:
    """Wraps the body of a request, and records the progress of the upload."""

    def __init__(self, body: Any, call: Call) -> None:
        self._body, self._call = body, call

    def __iter__(self) -> Iterator[bytes]:
        parts = self._body
        with suppress(TypeError):
            parts = [memoryview(parts).cast("B")]
        return uploaded(parts, self._call)


class _File(_Upload):
    """An upload that acts as a file, so that urllib3 can rewind it for a retry."""

    def __getattr__(self, name: str) -> Any:
        return getattr(self._body, name)

    def read(self, size: int = -1) -> Any:
        self._call.pause()
        part = self._body.read(size)
        self._call.resume()
        return _encoded(part)


def _encoded(body: Any) -> Any:
    return body.encode(_TEXT_ENCODING) if isinstance(body, str) else body


def _limit_reads(raw: Any, read_s: float | None) -> None:
    """Set the caller's read timeout for the body, in place of the policy's timeout."""
    # If the response says `Connection: close`, the connection object no longer has the
    # socket. In that case, get the socket from the response's file object.
    with suppress(AttributeError, OSError):
        (raw.connection.sock or raw._fp.fp.raw._sock).settimeout(read_s)


def _seconds(timeout: Any) -> list[float | None]:
    """Return the timeouts for the connection, for each read, and in total."""
    if not isinstance(timeout, Timeout):
        connect, read = timeout if isinstance(timeout, tuple) else (timeout, timeout)
        timeout = Timeout(connect=connect, read=read)
    timeout = timeout.clone()
    timeout.start_connect()
    limits = timeout.connect_timeout, timeout.read_timeout, timeout.total
    return [one if isinstance(one, int | float) else None for one in limits]


def _outcome_of(error: OSError) -> str:
    """Return the outcome of a try that got no response.

    The requests library raises the same errors whether it fails in the TLS handshake or
    after sending the request. Only the traceback tells whether the instance may have
    handled the request.
    """
    if not isinstance(error, requests.RequestException):
        # The error is the caller's own, such as a missing file in ``verify``.
        return CANCELLED
    causes = list(_causes(error))
    if any(
        frame.f_code.co_name in ("connect", "_new_conn")
        and frame.f_globals.get("__name__") == "urllib3.connection"
        for cause in causes
        for frame, _ in walk_tb(cause.__traceback__)
    ):
        return NOT_CONNECTED
    if any(isinstance(cause, TimeoutError) for cause in causes):
        return TIMEOUT
    is_tls = isinstance(error, requests.exceptions.SSLError)
    return RESET if is_tls else outcome_of(error)


def _causes(error: object, depth: int = 5) -> Iterator[BaseException]:
    """Yield an error and the errors that it wraps.

    ``__context__`` is skipped, because it may belong to another call.
    """
    if depth and isinstance(error, BaseException):
        yield error
        for inner in (error.__cause__, *error.args):
            yield from _causes(inner, depth - 1)


def _redirect(response: Response, there: str, service: str) -> None:
    """Make a redirect's ``Location`` an absolute URL.

    If it points to the same instance, rewrite it to the service's ``registry://`` URL.
    """
    if not response.is_redirect:
        return
    try:
        to = urljoin(there, response.headers["Location"])
        if _origin(to) == _origin(there):
            to = urlsplit(to)._replace(scheme=SCHEME, netloc=service).geturl()
    except ValueError:
        return  # requests reports the invalid location itself.
    response.headers["Location"] = to


def _origin(url: str) -> tuple[object, ...]:
    parts = urlsplit(url)
    return parts.scheme, parts.hostname, parts.port or _PORTS.get(parts.scheme)


def _end_with_body(raw: Any, call: Call, end: ExitStack) -> None:
    """End the call when the body has been read, has failed, or is closed.

    In each case urllib3 calls ``release_conn``, so we wrap this method. If reading the
    body fails, urllib3 calls the method while the error is being raised.
    """
    # Keep only a weak reference to the original method, so that our wrapper does not
    # keep the response alive. If the caller drops the response, Python then frees it at
    # once, and that ends the call.
    release = weakref.WeakMethod(raw.release_conn)
    reader = 0

    def watched(parts: Iterator[bytes]) -> Iterator[bytes]:
        nonlocal reader
        reader = threading.get_ident()
        call.read_began()
        for part in parts:
            call.read_ended()
            yield part
            call.read_began()

    def release_conn() -> None:
        error = sys.exception()
        if isinstance(error, ReadTimeoutError):
            call.outcome = TIMEOUT
        elif isinstance(error, ProtocolError | SSLError):
            call.outcome = RESET
        elif error is None and call.reading_s and reader == threading.get_ident():
            call.body_ended()
        call.read_ended(is_given_up=error is not None and ends_a_wait(error))
        with end:
            if method := release():
                method()

    raw.release_conn, raw._registry_watched = release_conn, watched
    raw.__class__ = _with_watched_stream(raw.__class__)


@lru_cache
def _with_watched_stream(base: Any) -> Any:
    """Return a subclass of urllib3's response class that times reads of the body.

    Its ``stream`` method passes the chunks through the function ``watched`` from
    ``_end_with_body``.

    We need a subclass because ``stream`` must keep the response alive: in
    ``get(url).raw.stream()``, the program itself keeps no reference to the response. A
    method keeps the response alive through ``self``. A function stored on the response
    object could do so only with a reference cycle.
    """

    class HTTPResponse(base):  # type: ignore[misc]
        def stream(self, *args: Any, **options: Any) -> Any:
            return self._registry_watched(super().stream(*args, **options))

    return HTTPResponse


def _prepare_url(self: PreparedRequest, url: Any, params: Any) -> None:
    text = url.decode() if isinstance(url, bytes) else str(url)
    found = SERVICE_URL.fullmatch(text.lstrip())
    if found is None:
        _prepare_http_url(self, url, params)
        return
    _prepare_http_url(self, f"http://service{found[3]}", params)
    rest = (self.url or "").removeprefix("http://service")
    # Quote the service name in the way that the requests library quotes it in a
    # redirect. Otherwise that library would mistake a redirect within the service for a
    # redirect to another host.
    self.url = f"{SCHEME}://{found[1] or ''}{requote_uri(found[2])}{rest}"


_prepare_http_url = PreparedRequest.prepare_url
PreparedRequest.prepare_url = _prepare_url  # type: ignore[method-assign]
