"""The routes that a server has."""

from registry.protocols.native.frontend import create_api
from tests.support.api.surface import dependencies
from tests.support.api.use_cases import UseCases
from tests.support.fakes.clock import LoopClock


async def paths() -> list[tuple[str, str]]:
    """Return every method and path, as a template, that the application has."""
    app = create_api(dependencies(UseCases(clock=LoopClock()))).app
    found = set()
    for route in app.router.routes():
        assert route.resource is not None
        method = "GET" if route.method == "HEAD" else route.method
        found.add((method, route.resource.canonical))
    return sorted(found)
