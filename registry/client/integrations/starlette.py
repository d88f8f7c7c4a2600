"""Registers a Starlette or FastAPI application while it runs.

    app = FastAPI(lifespan=registered("billing", port=8080, health_endpoint="/health"))

    @app.get("/total")
    async def total(request: Request) -> float:
        async with request.state.registry.call("prices") as instance:
            ...

This module imports neither framework, as a lifespan is just a function that takes the
application.
"""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from typing import Any, Unpack

from registry.client.aio import AsyncRegistry
from registry.client.presence.claim import Details
from registry.client.presence.registrations import DRAIN_S

Lifespan = Callable[[Any], AbstractAsyncContextManager[Mapping[str, Any]]]
OwnLifespan = Callable[[Any], AbstractAsyncContextManager[Mapping[str, Any] | None]]


def registered(
    name: str,
    *,
    port: int,
    host: str = "",
    urls: str | Sequence[str] = (),
    drain_s: float = DRAIN_S,
    lifespan: OwnLifespan | None = None,
    **details: Unpack[Details],
) -> Lifespan:
    """Return a lifespan that keeps the application registered while it runs.

    The arguments are those of ``AsyncRegistry.registered``. Handlers find the client in
    ``request.state.registry``. ``lifespan`` is your application's own lifespan, if it
    has one. Your lifespan starts before the application registers, and ends after it
    deregisters. The state that it yields is kept.
    """

    @asynccontextmanager
    async def living(app: Any) -> AsyncIterator[Mapping[str, Any]]:
        registry = AsyncRegistry(urls)
        # The client normally learns its caller name (the name under which it calls
        # other services) when it registers. Set that name now, because the
        # application's own lifespan may call services before the registration.
        registry.registrations.caller.registered(name, is_kept=True)
        async with (
            registry,
            lifespan(app) if lifespan else nullcontext() as state,
            registry.registered(name, port=port, host=host, drain_s=drain_s, **details),
        ):
            yield {**(state or {}), "registry": registry}

    return living
