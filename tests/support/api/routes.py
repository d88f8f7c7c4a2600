"""The routes that a server has."""

from bench.fakes.clock import LoopClock
from tests.support.api.surface import Api, context_of
from tests.support.api.use_cases import UseCases


async def paths() -> list[tuple[str, str]]:
    """Return every method and path, as a template, that the application has."""
    app = Api(context_of(UseCases(clock=LoopClock()))).app
    found = set()
    for route in app.router.routes():
        assert route.resource is not None
        method = "GET" if route.method == "HEAD" else route.method
        found.add((method, route.resource.canonical))
    return sorted(found)
