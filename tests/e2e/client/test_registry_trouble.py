"""`registry proxy` with real replicas that freeze, stop, and refuse its token."""

import asyncio
import os
import signal
import sys
import time
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from bench.launchers.deadlines import expect_within
from bench.launchers.ports import LOOPBACK, reserved_port
from bench.launchers.replica import environment
from tests.support.command_line import run
from tests.support.processes.releasing import secured_cluster
from tests.support.services.calling import service
from tests.support.until import until

pytestmark = [pytest.mark.e2e, pytest.mark.realtime]


@asynccontextmanager
async def proxy(settings):
    """Give the process, and a function that returns the status of a GET."""
    port = reserved_port()
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "registry", "proxy", "--service=shop"),
        f"--listen={port}",
        env=environment(settings),
        stderr=asyncio.subprocess.PIPE,
    )

    async def get(path="/shop/"):
        async with session.get(path) as response:
            return response.status

    try:
        async with aiohttp.ClientSession(f"http://{LOOPBACK}:{port}") as session:
            await process.stderr.readuntil(b"Proxy is listening")
            yield process, get
    finally:
        process.kill()
        await process.communicate()


async def test_proxy_outlasts_frozen_replicas_and_a_revoked_token(
    tmp_path, monkeypatch
):
    def registry(*words):
        done = run(",".join(cluster.urls), *words)
        assert done.exit_code == 0, done.output
        return done.stdout

    def new_token(name):
        made = registry("token", "create", f"--name={name}", "--discover=shop")
        token.write_text(made)

    def saved():
        return list(Path(os.environ["XDG_CACHE_HOME"]).rglob("*.list"))

    monkeypatch.setenv("SERVICE_REGISTRY_TOKEN", "ops")
    token = tmp_path / "token"
    async with AsyncExitStack() as stack:
        cluster = stack.enter_context(
            secured_cluster(tmp_path, monkeypatch, (), {"backups": "backup = true"})
        )
        shop = await stack.enter_async_context(service())
        registry("register", "shop", LOOPBACK, str(shop.port), "--ttl=0")
        new_token("first")
        settings = {
            "SERVICE_REGISTRY_URL": ",".join(cluster.urls),
            "SERVICE_REGISTRY_TOKEN_FILE": str(token),
        }
        async with proxy(settings) as (process, get):
            assert await get() == 200
            await until(saved)
            registry("token", "remove", "--name=first")
            await process.stderr.readuntil(b"accepts the token")
            assert (await get(), await get("/-/ready"), saved()) == (200, 200, [])
            new_token("second")
            await until(saved)

        for number in (signal.SIGSTOP, signal.SIGKILL):
            for replica in cluster:
                replica.send(number)
            async with proxy(settings) as (process, get):
                began_s = time.monotonic()
                assert await get() == 200
                took_s = time.monotonic() - began_s
                await process.stderr.readuntil(b"Proxy is ready")
                assert await get("/-/ready") == 200
            expect_within(2.0, took_s, "the first call")
