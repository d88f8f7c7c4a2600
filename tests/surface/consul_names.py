"""Consul's paths. They are not in the OpenAPI document, as Consul defines them."""

import asyncio

from tests.support.api.consul import consul_of
from tests.support.api.use_cases import UseCases
from tests.surface.names import Names


async def _never_held(_request: object, _waiting: asyncio.Future[None]) -> None:
    raise AssertionError("no request is sent")


def consul_names() -> Names:
    """Return the routes under /v1/, with the right that each needs."""
    return {
        route.operation: f"route; needs {route.rule.right or 'no token'}"
        for route in consul_of(UseCases()).mount(_never_held).routes
    }
