"""`registry run --proxy` as a process."""

import asyncio
import json
import os
import re
import signal
import sys
from contextlib import asynccontextmanager, closing
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from bench.launchers.ports import LOOPBACK, ReservedPorts
from tests.support.command_line import unused_url
from tests.support.fakes.scripted_registry import scripted_registry
from tests.support.processes.signals import heard
from tests.support.programs import line, program
from tests.support.services.calling import publish, reported, service

pytestmark = pytest.mark.slow
long = pytest.mark.before_release

# It makes a last call at SIGINT.
CHECKOUT = """
import os, signal, urllib.request
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
url = os.environ["SERVICE_REGISTRY_PROXY"]
os.write(1, f"> {url}\\n".encode())
signal.sigwait([signal.SIGINT])
urllib.request.urlopen(url + "/shop/last")
"""
WITH_PIPED_TOKEN = ("bash", "-c", 'exec "$@" < <(echo piped)', "bash")


@asynccontextmanager
async def checkout(*options, **settings):
    """Yield `run`, its registry, and the instance of `shop` in its zone."""
    with heard(), closing(ReservedPorts()) as ports:
        async with scripted_registry() as registry, service() as far, service() as near:
            publish(registry, "shop", far, near)
            # The program's calls must not go to a company's proxy.
            company = f"http://{LOOPBACK}:{ports.take()}"
            settings |= {"http_proxy": company, "no_proxy": "", "NO_PROXY": ""}
            async with program(
                *WITH_PIPED_TOKEN, sys.executable, "-m", "registry", "run", "--proxy",
                "--url", registry.url, "--token-file", "/dev/stdin", "--zone", "2",
                "--name", "checkout", "--host", LOOPBACK, "--port", str(ports.take()),
                *options, "--", sys.executable, "-c", CHECKOUT, **settings,
            ) as process:  # fmt: skip
                yield process, registry, near


async def said(process, beginning="> "):
    before = []
    while not (text := await line(process)).startswith(beginning):
        assert text, before
        before.append(text)
    return text.removeprefix(beginning)


def shown(pid, name):
    return Path(f"/proc/{pid}/{name}").read_text()


def proxy_of(process):
    pids = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
    return next(
        int(pid)
        for pid in pids
        if "\0registry\0" in Path(f"/proc/{pid}/cmdline").read_text()
    )


async def test_access_log_can_go_to_the_output_of_run():
    settings = {"SERVICE_REGISTRY_PROXY_ACCESS_LOG": "-"}
    async with checkout(SERVICE_REGISTRY_REGISTER="false", **settings) as (run, *_):
        await said(run)
        os.killpg(run.pid, signal.SIGINT)
        output, _ = await run.communicate()

    (call,) = [json.loads(one) for one in output.splitlines() if b'"tries"' in one]
    assert (call["caller"], call["path"], call["status"]) == ("checkout", "/last", 200)


@pytest.mark.parametrize(("switch", "path"), [("", "/shop/app"), ("true", "/app")])
async def test_variable_leaves_cookies_alone(switch, path):
    settings = {"SERVICE_REGISTRY_PROXY_NO_COOKIE_REWRITE": switch}
    async with checkout(SERVICE_REGISTRY_REGISTER="false", **settings) as started:
        run, _, near = started
        near.answer = lambda _: web.Response(headers={"Set-Cookie": "a=1; Path=/app"})
        async with aiohttp.request("GET", f"{await said(run)}/shop/") as answer:
            assert answer.headers.getall("Set-Cookie") == [f"a=1; Path={path}"]
        os.killpg(run.pid, signal.SIGINT)
        await run.communicate()


@pytest.mark.parametrize(
    ("name", "value", "warning"),
    [
        ("OTEL_PROPAGATORS", "tracecontext,baggage,b3", "names b3"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc", "Tracing is off"),
    ],
)
async def test_tracing_does_not_keep_the_program_from_starting(name, value, warning):
    settings = {"SERVICE_REGISTRY_PROXY_TRACE": "true", name: value}
    settings["OTEL_EXPORTER_OTLP_ENDPOINT"] = unused_url()
    async with checkout(SERVICE_REGISTRY_REGISTER="false", **settings) as started:
        run, _, near = started
        lines = []
        while not any(one.startswith("> ") for one in lines):
            lines.append(await line(run))
            assert lines[-1], lines
        os.killpg(run.pid, signal.SIGINT)
        output, _ = await run.communicate()

    assert (run.returncode, near.lines) == (0, ["GET /last"])
    assert warning in "".join(lines) + output.decode()


async def test_proxy_is_started_again_and_ends_after_the_program():
    async with checkout(SERVICE_REGISTRY_REGISTER="false") as (process, registry, near):
        url = await said(process)
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+", url)

        # It is a fork, which shares most of its memory with `run`.
        assert shown(proxy_of(process), "cmdline") == shown(process.pid, "cmdline")
        os.kill(proxy_of(process), signal.SIGKILL)
        await said(process, "registry: the proxy has ended")
        async with aiohttp.request("GET", f"{url}/shop/") as answer:
            assert answer.status == 200

        assert shown(proxy_of(process), "comm") == "registry-proxy\n"
        os.kill(proxy_of(process), signal.SIGTERM)  # As systemd does.
        os.killpg(process.pid, signal.SIGINT)  # As a terminal does.
        output, _ = await process.communicate()

        assert process.returncode == 0, output
        assert b"the proxy has ended" not in output
        assert len(near.seen) == 2
        assert sum(reported(registry, near).values()) == 2
        assert "checkout" in registry.callers


@long
async def test_proxy_does_not_outlive_a_killed_run():
    async with checkout("--elect") as (process, _, _):
        port = int((await said(process)).rpartition(":")[2])
        process.kill()
        await process.communicate()  # The proxy holds this pipe, too.
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection(LOOPBACK, port)


@long
@pytest.mark.parametrize("wrong", ["5432", "x=db", "0=d/b", "0=db;leader", "0="])
async def test_wrong_setting_of_the_proxy_keeps_the_program_from_starting(wrong):
    async with checkout(SERVICE_REGISTRY_PROXY_TCP=wrong) as (process, _, _):
        output, _ = await process.communicate()
        assert process.returncode == 1
        assert b"Error: --tcp" in output
        assert b"the program was not started" in output


async def test_proxy_works_although_stdin_is_closed():
    with heard(), closing(ReservedPorts()) as ports:
        async with scripted_registry() as registry, service() as shop:
            publish(registry, "shop", shop)
            async with program(
                "bash", "-c", 'exec "$@" <&-', "bash", sys.executable, "-m", "registry",
                "run", "--proxy", "--url", registry.url, "--name", "checkout", "--port",
                str(ports.take()), "--", sys.executable, "-c", CHECKOUT,
                SERVICE_REGISTRY_REGISTER="false",
            ) as process:  # fmt: skip
                url, limit = await said(process), aiohttp.ClientTimeout(20)
                async with aiohttp.request("GET", f"{url}/shop/", timeout=limit) as got:
                    assert got.status == 200
