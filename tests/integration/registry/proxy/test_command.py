"""`registry proxy` as a process, and its options."""

import asyncio
import json
import socket
import subprocess
import sys
import time

import aiohttp
import pytest

from bench.launchers.deadlines import expect_within
from bench.launchers.ports import LOOPBACK
from tests.integration.registry.proxy.bed import (
    END_OF_HEAD,
    OK,
    contexts,
    raw_instance,
    says,
)
from tests.support.command_line import run, unused_url
from tests.support.fakes.scripted_registry import scripted_registry
from tests.support.programs import line, program
from tests.support.services.calling import lists, publish, reported

pytestmark = pytest.mark.slow


def test_wrong_options_are_named():
    with socket.create_server((LOOPBACK, 0)) as taken:
        port = str(taken.getsockname()[1])
        for options, code, words in [
            ((), 1, "already in use"),
            (("--listen", f":{port}"), 2, "--service"),
            (("--listen", "localhost"), 2, "HOST:PORT"),
            (("--service", "*"), 2, "--service"),
            (("--service", ""), 2, "--service"),
            (("--http", "9000"), 2, "--http"),
            (("--instance-ca-file", "missing.pem"), 2, "missing.pem"),
            (("--access-log", "/"), 2, "--access-log /: Is a directory"),
        ]:
            result = run(unused_url(), "proxy", "--listen", port, *options)
            assert (result.exit_code, words in result.output) == (code, True), options


def test_proxy_spends_no_memory_on_rich():
    command = [sys.executable, "-X", "importtime", "-m", "registry", "proxy"]
    options = ["--url", unused_url(), "--listen", "wrong"]
    ended = subprocess.run([*command, *options], capture_output=True, check=False)

    assert b"structlog.dev" in ended.stderr
    assert b"pygments" not in ended.stderr


async def test_proxy_trusts_the_systems_authorities(tmp_path):
    own, _ = contexts(tmp_path)
    async with raw_instance(says(OK), own) as shop, scripted_registry() as registry:
        listed = shop.listed(host="localhost", metadata={"scheme": "https"})
        lists(registry, {"shop": [listed]})
        async with program(
            sys.executable, "-m", "registry", "proxy", "--url", registry.url,
            "--listen", "0", SSL_CERT_FILE=str(tmp_path / "ca.pem"),
        ) as process:  # fmt: skip
            url = json.loads(await line(process))["url"]
            async with aiohttp.request("GET", f"{url}/shop/") as answer:
                assert await answer.read() == b"ok"


@pytest.mark.realtime
async def test_frozen_registry_fails_a_first_call_soon_and_term_ends_no_call():
    async def talk(reader, writer):
        await reader.readuntil(END_OF_HEAD)
        process.terminate()
        await process.stderr.readuntil(b"Proxy is stopping")
        writer.write(OK)

    async with raw_instance(talk) as shop, scripted_registry() as registry:
        publish(registry, "shop", shop)
        registry.delays["GET /services/new"] = 2.8
        options = ("--url", registry.url, "--listen", "0", "--caller", "checkout")
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "registry",
            "proxy",
            *options,
            stderr=asyncio.subprocess.PIPE,
        )
        try:
            url = json.loads(await process.stderr.readline())["url"]
            async with aiohttp.ClientSession(url) as session:
                began_s = time.monotonic()
                async with session.get("/new/") as answer:
                    assert (await answer.json())["code"] == "registry_unavailable"
                took_s = time.monotonic() - began_s
                async with session.get("/shop/") as answer:
                    assert await answer.read() == b"ok"
            assert await process.wait() == 0
        finally:
            if process.returncode is None:
                process.kill()
            await process.communicate()

    assert reported(registry, shop) == {"ok": 1}
    assert "checkout" in registry.callers
    expect_within(3.0, took_s, "the refusal")
