"""Resumes TLS sessions, which spares a replica the signature of a full handshake.

Neither asyncio nor aiohttp takes a session. But both event loops make each connection
with the context's ``wrap_bio``, which does.
"""

import ssl
import time
from functools import cache
from typing import Any

import aiohttp

from registry.client.asking.addresses import MAX_REPLICAS
from registry.support.bounded_map import BoundedMap

# A resumed session does not verify the certificate again, and yields a new session. So
# without this limit, a certificate that has expired would be accepted forever.
VERIFY_EVERY_S = 3_600.0


class _Resuming:
    """Makes the connections to one address with ``context``, whose settings apply."""

    context: ssl.SSLContext
    _last: ssl.SSLObject | None = None
    _session: ssl.SSLSession | None = None
    _verify_at_s = 0.0

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        # The ticket of TLS 1.3 arrives after the handshake, so it is read only now.
        if self._last is not None and self._last.version():
            self._session = self._last.session
        if time.time() >= self._verify_at_s:
            self._session, self._verify_at_s = None, time.time() + VERIFY_EVERY_S
        if _is_plain(self.context):
            options["session"] = self._session
        self._last = self.context.wrap_bio(*arguments, **options)
        return self._last


def _is_plain(context: ssl.SSLContext) -> bool:
    """False for a subclass or a changed instance, such as truststore's.

    These may verify in a way that needs a full handshake.
    """
    is_changed = not {"wrap_bio", "sslobject_class"}.isdisjoint(vars(context))
    return type(context).__module__ in ("ssl", "gevent.ssl") and not is_changed


class TlsSessions:
    """The last session with each replica."""

    def __init__(self, context: ssl.SSLContext | bool) -> None:
        self._context = context
        self._by_url = BoundedMap[str, ssl.SSLContext](2 * MAX_REPLICAS)

    def context_for(self, url: str) -> ssl.SSLContext | bool:
        """Return the argument ``ssl`` for aiohttp's request to this replica."""
        if isinstance(self._context, bool):
            return self._context
        # gevent may replace the class at any time, and aiohttp verifies no certificate
        # if it gets an instance of the former class.
        if not isinstance(self._by_url.get(url), ssl.SSLContext):
            resuming = _resuming(ssl.SSLContext)(ssl.PROTOCOL_TLS_CLIENT)
            resuming.context = self._context
            self._by_url.put(url, resuming)
        return self._by_url[url]

    def failed(self, url: str, error: Exception) -> None:
        """Drop the session after a failed handshake, which it may have caused."""
        if isinstance(error, aiohttp.ClientSSLError):
            self._by_url.pop(url, None)


@cache
def _resuming(base: type) -> Any:
    return type("ResumingContext", (_Resuming, base), {})
