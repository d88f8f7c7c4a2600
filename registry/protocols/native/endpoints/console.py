"""Serves the console's files. They contain no catalog data, so they need no token."""

from aiohttp import web

from registry.console.files import Console
from registry.errors import NotFound
from registry.http.access.rules import OPEN
from registry.protocols.frontend import Context
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import options


class ConsoleApi(Endpoints):
    """The handler of the console's files."""

    subject = "Running"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._console = Console(context.config.consul.datacenter)

    @Endpoint(
        "GET /",
        "The console: a page that shows the cluster live, and changes it",
        rule=OPEN,
        takes=(options.WATCHED,),
        answer="text/html",
    )
    @Endpoint("GET /page.css", "Styles of the pages", rule=OPEN, answer="text/css")
    @Endpoint("GET /page.js", "Script of the page", rule=OPEN, answer="text/javascript")
    @Endpoint(
        "GET /stream.js", "Script of the page", rule=OPEN, answer="text/javascript"
    )
    @Endpoint(
        "GET /page/{file}",
        "Scripts and styles of the page",
        rule=OPEN,
        answer="text/javascript",
        refused=(NotFound,),
    )
    async def file(self, request: web.Request) -> web.Response:
        issuers = self._context.gate.login_issuers
        origins = [origin for issuer in issuers for origin in issuer.origins]
        return self._console.file(request, origins)
