"""Resumes TLS sessions, so that a replica need not sign a full handshake.

Neither asyncio nor aiohttp has a parameter for a TLS session. But asyncio and uvloop
both create each connection with the context's ``wrap_bio``, which has that parameter.
"""

import ssl
import time
from functools import cache
from typing import Any

import aiohttp

from registry.client.asking.addresses import MAX_REPLICAS
from registry.support.bounded_map import BoundedMap

# How often a full TLS handshake is forced. Resuming a TLS session does not verify the
# certificate again, and yields a new session that can also be resumed. So without this
# limit, an expired certificate would be accepted forever.
VERIFY_EVERY_S = 3_600.0


class _Resuming:
    """Resumes TLS sessions with one address, using the settings of ``context``."""

    context: ssl.SSLContext
    _last: ssl.SSLObject | None = None
    _session: ssl.SSLSession | None = None
    _verify_at_s = 0.0

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        # Read the previous connection's TLS session only now. It was not available when
        # that connection was made, because TLS 1.3 sends the session ticket only after
        # the handshake.
        if self._last is not None and self._last.version():
            self._session = self._last.session
        if time.time() >= self._verify_at_s:
            self._session, self._verify_at_s = None, time.time() + VERIFY_EVERY_S
        if _is_plain(self.context):
            options["session"] = self._session
        self._last = self.context.wrap_bio(*arguments, **options)
        return self._last


def _is_plain(context: ssl.SSLContext) -> bool:
    """True if ``context`` is a standard SSLContext, whose sessions we may resume.

    A subclassed or patched context, such as that of the package truststore, may verify
    certificates in a way that needs a full handshake.
    """
    is_changed = not {"wrap_bio", "sslobject_class"}.isdisjoint(vars(context))
    return type(context).__module__ in ("ssl", "gevent.ssl") and not is_changed


class TlsSessions:
    """Keeps the last TLS session with each replica, so that it can be resumed."""

    def __init__(self, context: ssl.SSLContext | bool) -> None:
        self._context = context
        self._by_url = BoundedMap[str, ssl.SSLContext](2 * MAX_REPLICAS)

    def context_for(self, url: str) -> ssl.SSLContext | bool:
        """Return the argument ``ssl`` for aiohttp's request to this replica."""
        if isinstance(self._context, bool):
            return self._context
        # gevent may replace the class ``ssl.SSLContext`` at any time. If aiohttp then
        # gets a context of the old class, it skips certificate verification. So if the
        # cached context is of the old class, create a new one.
        if not isinstance(self._by_url.get(url), ssl.SSLContext):
            resuming = _resuming(ssl.SSLContext)(ssl.PROTOCOL_TLS_CLIENT)
            resuming.context = self._context
            self._by_url.put(url, resuming)
        return self._by_url[url]

    def failed(self, url: str, error: Exception) -> None:
        """Drop the TLS session after a failed handshake: it may be the cause."""
        if isinstance(error, aiohttp.ClientSSLError):
            self._by_url.pop(url, None)


@cache
def _resuming(base: type) -> Any:
    return type("ResumingContext", (_Resuming, base), {})
