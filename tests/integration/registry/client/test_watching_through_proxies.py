"""Views stay right behind proxies that delay, cut or change answers."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import pytest

from registry.client import AsyncRegistry, View
from registry.client.watching import feed
from tests.support.api.harness import Harness, running
from tests.support.fakes.http_proxy import HttpProxy, http_proxy
from tests.support.until import until

pytestmark = pytest.mark.slow

SOON_S = 0.2


@asynccontextmanager
async def watching(proxy: HttpProxy) -> AsyncIterator[tuple[Harness, View]]:
    """Give a registry, and a view of a client that reaches it through the proxy."""
    async with running() as registry:
        proxy.target = registry.url
        async with http_proxy(proxy), AsyncRegistry(proxy.url, caller="shop") as client:
            yield registry, await client.watch("web")


def ports(view: View) -> list[int]:
    """Return the instances of a view."""
    return [one.port for one in view.instances]


def is_last(view: View, port: int) -> bool:
    """Tell if a view shows this instance, as the last one."""
    return ports(view)[-1:] == [port]


@pytest.mark.parametrize("is_compressing", [False, True], ids=["plain", "gzip"])
async def test_view_changes_behind_a_proxy_that_forwards_whole_answers(
    is_compressing: bool,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(feed, "FIRST_S", SOON_S)
    monkeypatch.setattr(feed, "POLLED_S", SOON_S)
    proxy = HttpProxy("", is_buffering=True, is_compressing=is_compressing)
    async with watching(proxy) as (registry, view):
        for port in (1, 2, 3):
            await registry.add("web", port, port=port)
            await until(partial(is_last, view, port))
        await until(lambda: view.age_s == 0.0)
        await until(lambda: sum("/events" in asked for asked in proxy.asked) >= 3)

    assert sum("No events arrive" in message for message in caplog.messages) == 1


async def test_view_changes_behind_a_proxy_that_cuts_idle_streams() -> None:
    proxy = HttpProxy("", patience_s=SOON_S)
    async with watching(proxy) as (registry, view):
        for port in (1, 2, 3):
            await registry.add("web", port, port=port)
            await until(partial(is_last, view, port))
        await until(lambda: len(proxy.asked) > 4)
        assert ports(view) == [1, 2, 3]
        # After a broken stream, the client tests whether its only address still works.
        assert all("/events" in one or "/ready" in one for one in proxy.asked[1:])
