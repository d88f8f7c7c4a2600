"""One variable keeps every way of registering from sending anything."""

import asyncio
import sys
from collections.abc import Awaitable, Callable
from unittest.mock import Mock

import pytest

from registry.client import AsyncRegistry, Registry, ServiceRegistryClient
from registry.client.integrations import gunicorn, starlette
from registry.client.presence.switch import REGISTER_SETTING, off_notice, warn_of_off
from registry.config.names import unknown_names
from tests.support.fakes.scripted_registry import scripted_registry
from tests.support.programs import program


@pytest.fixture(autouse=True)
def _off(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(REGISTER_SETTING, "false")
    monkeypatch.setenv("SERVICE_REGISTRY_CALLER", "")  # gunicorn's hook sets it.
    warn_of_off.cache_clear()


async def with_asyncio(url: str) -> None:
    async with AsyncRegistry(url) as registry:
        async with registry.registered("shop", port=80, drain_s=600) as me:
            me.report("unhealthy")
            me.report_check("queue", "healthy")
            assert (me.status, me.host, me.port) == ("off", "127.0.0.1", 80)
        assert str(me.status) == "left"
        await (await registry.keep_registered("shop", port=80)).close()


async def blocking(url: str) -> None:
    def run() -> None:
        with Registry(url) as registry:
            me = registry.keep_registered("shop", host="web", port=80, drain_s=600)
            assert (me.status, me.host) == ("off", "web")

    await asyncio.to_thread(run)


async def in_single_steps(url: str) -> None:
    def run() -> None:
        client = ServiceRegistryClient(url)
        assert client.register("shop", "web", 80)
        client.heartbeat()
        client.deregister()
        client._registry.close()

    await asyncio.to_thread(run)


async def as_lifespan(url: str) -> None:
    async with starlette.registered("shop", port=80, urls=url)(None) as state:
        assert isinstance(state["registry"], AsyncRegistry)


WAYS = [with_asyncio, blocking, in_single_steps, as_lifespan]


@pytest.mark.parametrize("way", WAYS)
async def test_nothing_is_sent_and_one_line_says_why(
    way: Callable[[str], Awaitable[None]], caplog: pytest.LogCaptureFixture
) -> None:
    async with scripted_registry() as replica:
        await way(replica.url)

    assert replica.asked == []
    assert caplog.messages == [off_notice("shop")]


def test_gunicorn_starts_no_helper() -> None:
    server = Mock(spec=["log"])
    gunicorn.registered("shop")(server)

    server.log.warning.assert_called_once_with("%s", off_notice("shop"))


async def test_services_can_still_be_found() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        await registry.discover("shop")

    assert replica.asked == ["GET /services/shop"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("value", "code", "said"),
    [("0", 7, off_notice("web")), ("nope", 2, "must be true or false, not 'nope'")],
    ids=["off", "unreadable"],
)
async def test_registry_run_only_runs_its_program(
    value: str, code: int, said: str
) -> None:
    async with scripted_registry() as replica:
        port = replica.url.rpartition(":")[2]  # It takes connections.
        run = f"-m registry run --name web --port {port} --url {replica.url} --".split()
        command = (sys.executable, *run, "sh", "-c", "sleep 0.2; exit 7")
        async with program(*command, **{REGISTER_SETTING: value}) as process:
            [line] = (await process.communicate())[0].decode().splitlines()

    assert (process.returncode, replica.asked) == (code, [])
    assert said in line


def test_unreadable_value_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(REGISTER_SETTING, "nope")
    for make in (Registry, AsyncRegistry, lambda: gunicorn.registered("shop")):
        with pytest.raises(ValueError, match=f"{REGISTER_SETTING} must be true or"):
            make()


def test_replica_knows_the_variable() -> None:
    assert list(unknown_names({REGISTER_SETTING: "false"})) == []
