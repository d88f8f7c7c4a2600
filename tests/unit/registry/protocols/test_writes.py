"""What the writers of all protocols inherit."""

from unittest.mock import AsyncMock

import pytest
from aiohttp.test_utils import make_mocked_request

from registry.http.warnings import ignore
from registry.model import (
    FROM_ELSEWHERE,
    NamedCheck,
    RegistrationRequest,
    ServiceName,
)
from registry.protocols.writes import BaseWriter, Permissions
from tests.support.api.surface import context_of
from tests.support.api.use_cases import UseCases


class RemoteClient(Permissions):
    """A client on another machine, with the right for shop or for all services."""

    def __init__(self, *, covers_all: bool) -> None:
        super().__init__(make_mocked_request("PUT", "/"))
        self.covers = lambda name: covers_all or name == "shop"


async def call_of_registrar(
    *checks: NamedCheck, covers_all: bool, port: int = 80, may_replace: bool = True
) -> AsyncMock:
    """Return the registrar's method, after a writer has called it."""
    registrar = AsyncMock()
    registrar.register.return_value = ("shop-1", 1)
    context = context_of(UseCases(), registrar=registrar)
    writer = BaseWriter(context, RemoteClient(covers_all=covers_all), ignore)
    request = RegistrationRequest(
        name=ServiceName("shop"), host="127.0.0.1", port=port, checks=checks
    )
    await writer.store(request, may_replace=may_replace)
    return registrar.register


@pytest.mark.parametrize(
    ("covers_all", "port", "is_asked", "may_replace"),
    [
        (True, 80, True, True),
        (False, 80, True, False),
        (True, 0, True, False),
        (True, 80, False, False),
    ],
)
async def test_replacing_other_services_needs_a_port_and_the_right_for_all(
    covers_all: bool, port: int, is_asked: bool, may_replace: bool
) -> None:
    called = await call_of_registrar(
        covers_all=covers_all, port=port, may_replace=is_asked
    )

    assert called.await_args.kwargs["may_replace"] is may_replace


async def test_only_probes_that_write_are_marked_as_from_a_remote_client() -> None:
    reads, writes = NamedCheck(id="reads"), NamedCheck(id="writes", method="POST")

    called = await call_of_registrar(reads, writes, covers_all=True)

    (request,) = called.await_args.args
    assert [check.headers for check in request.checks] == [(), (FROM_ELSEWHERE,)]
