"""Cookies of services in the jar of httpx or requests.

These libraries keep cookies by the host in the URL, which here is the name of the
service. Three of their rules for hosts are wrong for services:

- Cookies of ``shop`` would also go to the service ``eu.shop``.
- A cookie for a domain would be refused, as the service's name is not in that domain.
- A ``Secure`` cookie would never be sent, as the URL does not begin with ``https``.
"""

import threading

from registry.support.bounded_map import BoundedMap

# How many of the most recent cookies are remembered, for all services together.
MAX_COOKIES = 1_000


class ServiceCookies:
    """Knows which service has set a cookie. Any thread may use it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        # Maps each cookie (``name=value``) to a dict with the services that have set
        # this cookie. A service's value is True if it marked the cookie as Secure.
        self._owners = BoundedMap[str, dict[str, bool]](MAX_COOKIES)

    def sent(self, service: str, header: str, *, is_https: bool) -> str:
        """Return the Cookie header with only the cookies that the service may get."""
        with self._lock:
            cookies = header.split("; ")
            return "; ".join([c for c in cookies if self._is_for(service, c, is_https)])

    def _is_for(self, service: str, cookie: str, is_https: bool) -> bool:
        owners = self._owners.get(cookie)
        if owners is None:  # No service has set this cookie, so it is the caller's own.
            return True
        return service in owners and (is_https or not owners[service])

    def received(self, service: str, set_cookie: str) -> str:
        """Remember a Set-Cookie header; return it in a form that the jar accepts."""
        cookie, *attributes = set_cookie.split(";")
        names = [one.partition("=")[0].strip().lower() for one in attributes]
        with self._lock:
            owners = self._owners.pop(cookie.strip(), {})
            owners[service] = "secure" in names
            self._owners.put(cookie.strip(), owners)
        kept = [
            one
            for one, name in zip(attributes, names, strict=True)
            if name not in ("domain", "secure")
        ]
        return ";".join([cookie, *kept])
