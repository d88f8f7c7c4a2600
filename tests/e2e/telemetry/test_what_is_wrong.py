"""The commands say what is wrong, with real replicas, instances and callers.

Users call through the proxy, and services call each other through the library.
"""

import asyncio
import os
import sys
import time
from collections import defaultdict
from contextlib import AsyncExitStack, ExitStack, suppress
from functools import partial
from itertools import count

import aiohttp
import pytest
from aiohttp import web

from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, reserved_port
from bench.launchers.programs import Program
from bench.launchers.replica import environment
from bench.launchers.waiting import wait_until
from registry.client import AsyncRegistry
from registry.client.integrations.aiohttp import ServiceSession
from tests.support.processes.background import Background
from tests.support.processes.releasing import secured_cluster, serve
from tests.support.processes.terminal import in_terminal

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

CALLS = {"web": "shop", "shop": "stock", "cart": "prices", "mail": "prices"}
LEAVES = ("stock", "prices", "orders")


class Site(Background):
    """Once it breaks, stock is slow, orders fails, and a bad version is released.

    That version joins cart's old one, and replaces mail's.
    """

    def __init__(self, urls, proxy):
        super().__init__("site")
        self._urls, self._proxy = urls, proxy
        self.is_broken = False
        self._numbers = defaultdict(count)

    def run(self):
        asyncio.run(self._run())

    async def _run(self):
        async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
            old_mail = await stack.enter_async_context(AsyncExitStack())
            for name in (*CALLS, *LEAVES) * 2:
                await self._start(old_mail if name == "mail" else stack, name, "v1")
            users = await stack.enter_async_context(aiohttp.ClientSession())
            for name in ("web", "web", "cart", "mail", "prices", "orders"):
                tasks.create_task(self._call(users, name))
            while not (self.is_broken or self.is_over):
                await asyncio.sleep(0.1)
            for name in ("cart", "mail") * 2:
                await self._start(stack, name, "v2")
            await old_mail.aclose()

    async def _start(self, stack, name, version):
        enter = stack.enter_async_context
        registry = await enter(AsyncRegistry(self._urls, token="apps", caller=name))
        session = await enter(ServiceSession(registry))
        port = await serve(stack, partial(self._handle, name, version, session))
        service_id = await registry.register(name, LOOPBACK, port, version=version)
        stack.push_async_callback(registry.deregister, service_id)

    async def _handle(self, name, version, session, request):
        if name in CALLS:
            path = (
                "bad" if version == "v2" and next(self._numbers[name]) % 3 == 0 else ""
            )
            async with session.get(f"registry://{CALLS[name]}/{path}") as response:
                return web.Response(status=response.status)
        await asyncio.sleep(1.8 if name == "stock" and self.is_broken else 0.015)
        fails = request.path == "/bad" or (name == "orders" and self.is_broken)
        return web.Response(status=500 if fails else 200)

    async def _call(self, users, name):
        while not self.is_over:
            with suppress(aiohttp.ClientError):
                async with users.get(f"http://{self._proxy}/{name}/"):
                    pass
            await asyncio.sleep(0.1)


def test_a_slow_chain_a_dead_database_and_a_bad_version(tmp_path, monkeypatch):
    with ExitStack() as stack:
        cluster = stack.enter_context(secured_cluster(tmp_path, monkeypatch, ()))
        settings = {
            "SERVICE_REGISTRY_URL": ",".join(cluster.urls),
            "SERVICE_REGISTRY_CA_FILE": os.environ["SSL_CERT_FILE"],
            "SERVICE_REGISTRY_TOKEN": "ops",
        }
        registry, address = (
            [sys.executable, "-m", "registry"],
            f"{LOOPBACK}:{reserved_port()}",
        )
        command = [*registry, "proxy", "--listen", address, "--caller", "users"]
        as_app = environment(settings | {"SERVICE_REGISTRY_TOKEN": "apps"})
        stack.callback(Program(command, as_app, tmp_path / "proxy.log").kill)
        site = stack.enter_context(Site(cluster.urls, address))
        get = partial(ask, cluster.urls[0], headers=cluster.leader().headers)

        def state(name):
            return get(f"/services/{name}/state").json

        def said(*words):
            with in_terminal([*registry, *words], environ=environment(settings)) as one:
                sys.stderr.write(shown := one.read_until())
                assert one.wait() == 0
            return " ".join(shown.split())

        normal = time.monotonic() + 60
        wait_until(lambda: time.monotonic() > normal, "normal calls", deadline_s=90)
        assert "calls/s, 0% errors, p95" in said("why", "web")
        site.is_broken = True

        def version(name):
            return state(name).get("likely_cause", {}).get("version")

        for name in ("cart", "mail"):
            wait_until(partial(version, name), f"the version of {name}", deadline_s=120)
            why = said("why", name)
            assert f"version v2 of {name} sends failing requests to prices" in why
            assert "prices works for other callers" in why
        assert "(most often: status 500)" in said("why", "orders")

        wait_until(
            lambda: get("/states").json["slow_count"] == 3, "slow", deadline_s=180
        )
        assert "web is probably slow because stock is slow" in said("why", "web")
        assert "3 services are slow" in said("doctor")
        assert "slow: p95" in said("services")
        assert state("web")["health"] == "healthy"
