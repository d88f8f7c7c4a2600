"""Which requests wait, and for how long, when a replica is overloaded."""

from unittest.mock import AsyncMock, Mock

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from registry.http.connections.request_queue import SHARES, Priority
from tests.support.api.surface import Api, context_of
from tests.support.api.use_cases import UseCases


def test_listings_are_refused_before_registrations_and_discovery_never() -> None:
    max_wait_s = {priority: share.max_wait_s for priority, share in SHARES.items()}

    assert max_wait_s[Priority.COSTLY] < max_wait_s[Priority.REGISTRATION]
    assert max_wait_s[Priority.REGISTRATION] < max_wait_s[Priority.FIRST]
    assert max_wait_s[Priority.FIRST] == float("inf")


@pytest.mark.parametrize(
    ("method", "path", "priority"),
    [
        ("GET", "/services/shop", Priority.FIRST),
        ("POST", "/heartbeat/shop-1", Priority.FIRST),
        ("GET", "/health", Priority.FIRST),
        ("POST", "/register", Priority.REGISTRATION),
        ("POST", "/report", Priority.BATCH),
        ("GET", "/events", Priority.WATCH),
        ("GET", "/services", Priority.COSTLY),
        ("HEAD", "/services", Priority.COSTLY),
        ("GET", "/nowhere", Priority.COSTLY),
    ],
)
async def test_the_priority_of_a_path(
    method: str, path: str, priority: Priority
) -> None:
    context = context_of(UseCases())
    context.queues.enter = Mock(return_value=None)
    app = Api(context).app
    request = make_mocked_request(method, path, app=app)
    request._match_info = await app.router.resolve(request)

    await app.middlewares[0](request, AsyncMock(return_value=web.Response()))

    context.queues.enter.assert_called_once_with(request, priority)
