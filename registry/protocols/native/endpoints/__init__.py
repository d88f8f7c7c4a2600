"""One file for each group of routes."""

from aiohttp import web

from registry.protocols.frontend import Context


class Endpoints:
    """A group of handlers. A handler parses, calls a use case, and renders."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def routes(self) -> list[web.RouteDef]:
        """Return the paths of these handlers."""
        raise NotImplementedError
