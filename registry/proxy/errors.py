"""The proxy's own errors. A header tells them apart from a service's responses."""

from http import HTTPStatus

from aiohttp import web

from registry.client.errors import Refused
from registry.errors import RegistryError, TokenRequired
from registry.http.problems import problem_response
from registry.support.wording.visible import visible

ERROR_HEADER = "X-Registry-Proxy-Error"
STATUSES = {
    "bad_request": 400,
    "invalid_name": 400,
    "not_offered": 403,
    "not_permitted": 403,
    "sent_by_page": 403,
    "not_found": 404,
    "method_not_allowed": 405,
    "body_timeout": 408,
    "head_too_large": 431,
    "internal_error": 500,
    "connect_error": 502,
    "reset": 502,
    "tag_lost": 502,
    "no_instance": 503,
    "registry_unavailable": 503,
    "too_many_connections": 503,
    "timeout": 504,
}
_MAX_DETAIL_CHARS = 1_000


class ProxyError(Exception):
    """An error that the proxy itself returns. ``code`` is in ``STATUSES``."""

    def __init__(self, code: str, detail: str) -> None:
        self.code, self.detail = code, visible(detail[:_MAX_DETAIL_CHARS])
        super().__init__(self.detail)

    def response(self) -> web.Response:
        """Return this error as an HTTP response with a problem details document."""
        error = RegistryError(self.detail)
        error.code, error.status = self.code, STATUSES[self.code]
        error.title = HTTPStatus(error.status).phrase
        error.retry_safe = error.status == 503 or self.code == "connect_error"
        return problem_response(error, {ERROR_HEADER: self.code})


class StaleConnection(ProxyError):
    """The proxy has reused a connection that its instance was about to close."""

    def __init__(self) -> None:
        detail = "it closed a kept connection; let it send `Connection: close`"
        super().__init__("reset", detail)


class TokenRefused(ProxyError):
    """The registry's 401, reworded to say that the proxy's own token is the problem."""

    def __init__(self, refusal: Refused) -> None:
        cause = "it has none" if refusal.code == TokenRequired.code else refusal.detail
        detail = f"the proxy needs a valid token in its --token-file: {cause}"
        super().__init__("not_permitted", detail)
