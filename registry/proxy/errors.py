"""The proxy's own errors. A header tells them from the answers of services."""

from http import HTTPStatus

from aiohttp import web

from registry.errors import RegistryError
from registry.http.problems import problem_response
from registry.wording.visible import visible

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


class ProxyError(RegistryError):
    """A call that the proxy answers itself. ``code`` is one of ``STATUSES``."""

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(visible(detail[:_MAX_DETAIL_CHARS]))
        self.code, self.status = code, STATUSES[code]
        self.title = HTTPStatus(self.status).phrase
        self.retry_safe = self.status == 503 or code == "connect_error"

    def response(self) -> web.Response:
        """Return the problem document."""
        return problem_response(self, {ERROR_HEADER: self.code})
