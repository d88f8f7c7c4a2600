"""Follows a request to an instance through an aiohttp session, and keeps its cookies.

The instances of a service share their cookies. But aiohttp keeps cookies by host, and
keeps none for IP addresses. So this module stores the cookies in the session's own jar,
under a made-up host name that stands for the service.
"""

import re
import time
from contextvars import ContextVar
from http import HTTPStatus
from types import SimpleNamespace

import aiohttp
from yarl import URL

from registry.client.calling.calls import Call
from registry.client.calling.progress import HeadersTimer


class Hop:
    """The state of one try: a request to one instance, and any redirects of it."""

    def __init__(
        self,
        call: Call,
        jar: aiohttp.abc.AbstractCookieJar,
        service: str,
        url: URL,
        header: str,
    ) -> None:
        """``header`` is the Cookie header that the caller has set, if any."""
        self.call, self.url = call, url
        self.timer: HeadersTimer | None = None
        self.is_redirected = False
        # True while the request waits for a free connection of the session.
        self.is_queued = False
        self._jar = jar
        self._header = header
        # Make up the host name under which the jar stores this service's cookies.
        # Service names are case-sensitive but host names are not, so escape capitals
        # and special characters.
        label = re.sub("[^a-z0-9.-]", lambda sign: f"_{ord(sign[0]):x}_", service)
        self._host = f"{label}.registry.invalid"

    def stop_timer(self) -> None:
        """Cancel the timer for the policy's timeout."""
        if self.timer is not None:
            self.timer.cancel()

    def cookies_for(self, url: URL) -> str:
        """Return the Cookie header for a path of the instance."""
        cookies = self._jar.filter_cookies(self._of_service(url))
        # Send each cookie value exactly as it was received. The jar adds or removes
        # quotes, and a gateway then no longer recognizes its session cookie.
        received = {
            (one.key, one.value): one.coded_value
            for one in (self._jar if cookies else ())
            if one["domain"] == self._host
        }
        kept = [
            f"{one.key}={received.get((one.key, one.value), one.coded_value)}"
            for one in cookies.values()
        ]
        return "; ".join([*kept, self._header] if self._header else kept)

    def keep_cookies(self, response: aiohttp.ClientResponse) -> None:
        """Store a response's cookies under the service's name, not the host's."""
        if not response.cookies or not self.is_here(response.url):
            return
        cookies = {name: one.copy() for name, one in response.cookies.items()}
        for cookie in cookies.values():
            cookie["domain"] = ""
        host = response.url.raw_host
        self._jar.clear(lambda one: one["domain"] == host and one.key in cookies)
        self._jar.update_cookies(cookies, self._of_service(response.url))

    def status_of(self, end: aiohttp.ClientResponse | Exception) -> int:
        """Return the status that the instance itself sent, even after a redirect.

        ``end`` is the request's final response or exception.
        """
        if isinstance(end, aiohttp.ClientResponse):
            url, status = end.url, end.status
        elif isinstance(end, aiohttp.ClientResponseError):
            url, status = end.request_info.real_url, end.status
        else:
            url, status = URL(), 0
        if status and self.is_here(url):
            return status
        # The instance sent a redirect, and the request then failed or ended at another
        # host. Record the redirect status as the instance's response.
        return HTTPStatus.FOUND

    def is_here(self, url: URL) -> bool:
        """True if a URL has the instance's scheme, host and port."""
        return url.is_absolute() and url.origin() == self.url.origin()

    def _of_service(self, url: URL) -> URL:
        return url.with_user(None).with_host(self._host).with_port(None)


HOP: ContextVar[Hop | None] = ContextVar("registry_hop", default=None)


async def _on_redirect(
    _session: aiohttp.ClientSession,
    _context: SimpleNamespace,
    redirect: aiohttp.TraceRequestRedirectParams,
) -> None:
    """Save a redirect response's cookies, and set those of the next request.

    The next request gets the service's cookies only if it goes to the same instance.
    """
    hop, response = HOP.get(), redirect.response
    if hop is None:
        return
    hop.is_redirected = True
    hop.stop_timer()
    hop.keep_cookies(response)
    # The redirect may lead to another host, which must not get the service's cookies.
    redirect.headers.popall("Cookie", None)
    try:
        to = response.url.join(URL(response.headers.get("Location", "")))
    except ValueError:
        return  # aiohttp reports the invalid location itself.
    if hop.is_here(to) and (cookies := hop.cookies_for(to)):
        redirect.headers["Cookie"] = cookies


async def _on_queued(*_: object) -> None:
    if hop := HOP.get():
        hop.is_queued = hop.call.waits_for_caller = True


async def _on_queue_end(*_: object) -> None:
    if hop := HOP.get():
        hop.is_queued = hop.call.waits_for_caller = False
        hop.call.sent_s = time.monotonic()


TRACE = aiohttp.TraceConfig()
TRACE.on_request_redirect.append(_on_redirect)
TRACE.on_connection_queued_start.append(_on_queued)
TRACE.on_connection_queued_end.append(_on_queue_end)
TRACE.freeze()
