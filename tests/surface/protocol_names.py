"""The paths of other protocols, which are not in the OpenAPI document."""

import asyncio

from registry.protocols import PROTOCOLS
from tests.support.api.protocols import uses_of
from tests.support.api.use_cases import UseCases
from tests.surface.names import Names


async def _never_held(_request: object, _waiting: asyncio.Future[None]) -> None:
    raise AssertionError("no request is sent")


def protocol_names() -> dict[str, Names]:
    """Return the routes with the right that each needs, by the protocol's folder."""
    mounts = {
        make.__module__.split(".")[-2]: make(uses_of(UseCases())).mount(_never_held)
        for make in PROTOCOLS
    }
    return {
        protocol: {
            route.operation: f"route; needs {route.rule.right or 'no token'}"
            for route in mount.routes
        }
        for protocol, mount in mounts.items()
        if mount is not None
    }
