"""`registry watch` and `registry run` as processes: their work is signals and pipes."""

import json
import signal
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from bench.launchers.ports import ReservedPorts
from tests.support.fakes.scripted_registry import (
    gone,
    instance,
    reset,
    scripted_registry,
)
from tests.support.fakes.web_server import web_server
from tests.support.processes.signals import heard
from tests.support.programs import line, program
from tests.support.until import until

pytestmark = pytest.mark.slow

REGISTRY = (sys.executable, "-m", "registry")
SERVICE = """
import signal, socket, sys, time
def end(*_):
    print("told to end", flush=True)
    sys.exit(7)
signal.signal(signal.SIGTERM, end)
signal.signal(signal.SIGUSR1, lambda *_: print("told more", flush=True))
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
print("serving", flush=True)
while True:
    time.sleep(60)
"""


@pytest.fixture(autouse=True)
def _handlers() -> Iterator[None]:
    """What is started begins with signals that end it."""
    with heard():
        yield


@pytest.fixture
def port() -> Iterator[str]:
    with closing(ReservedPorts()) as ports:
        yield str(ports.take())


async def test_watch_writes_a_line_for_each_change() -> None:
    async with scripted_registry() as replica:
        command = (*REGISTRY, "watch", "web", "--output", "json", "--url", replica.url)
        async with program(*command) as process:
            assert json.loads(await line(process))["instances"] == []
            stream = await replica.stream()
            await stream.send(reset(), instance("web", 1), at=8)
            [one] = json.loads(await line(process))["instances"]
            assert one["port"] == 1
            process.send_signal(signal.SIGINT)
            assert await process.wait() == 0


async def test_watch_of_another_program_ends() -> None:
    with web_server(lambda *_: (200, "<h1>Log in</h1>")) as url:
        async with program(*REGISTRY, "watch", "web", "--url", url) as process:
            assert "does not answer like a service registry" in await line(process)
            assert await process.wait() == 3


async def test_watch_runs_a_command_with_the_list(tmp_path: Path) -> None:
    heard = tmp_path / "heard"
    async with scripted_registry() as replica:
        command = (*REGISTRY, "watch", "web", "--url", replica.url)
        async with program(*command, "--exec", f"cat >> {heard}; false") as process:
            stream = await replica.stream()
            assert await line(process) == "registry: the command exited with 1"
            await stream.send(reset(), instance("web", 1), at=8)
            await line(process)
            await stream.send(gone("web", 1), at=9)
            await line(process)

    lists = [json.loads(text)["instances"] for text in heard.read_text().splitlines()]
    assert [len(instances) for instances in lists] == [0, 1, 0]


@pytest.mark.parametrize("answer_s", [0.0, 60.0], ids=["answered", "not answered yet"])
async def test_run_registers_what_serves_and_passes_signals_and_exit_code(
    port: str, answer_s: float
) -> None:
    async with scripted_registry() as replica:
        replica.delays["POST /register"] = answer_s
        command = (*REGISTRY, "run", "--url", replica.url, "--name", "web", "--port")
        service = (sys.executable, "-c", SERVICE, port)
        async with program(*command, port, "--drain", "0", "--", *service) as process:
            assert await line(process) == "serving"
            await until(lambda: "POST /register" in replica.asked)
            process.send_signal(signal.SIGUSR1)
            assert await line(process) == "told more"
            process.terminate()
            assert await line(process) == "told to end"
            assert replica.asked[-1].startswith("DELETE /deregister/")
            assert await process.wait() == 7


@pytest.mark.parametrize("host", ["shop.invalid", "0.0.0.0"], ids=["public", "any"])
async def test_run_registers_what_has_another_address_outside(
    host: str, port: str
) -> None:
    async with scripted_registry() as replica:
        command = (*REGISTRY, "run", "--url", replica.url, "--name", "web", "--port")
        service = (sys.executable, "-c", SERVICE, port)
        async with program(*command, port, "--host", host, "--", *service):
            await until(lambda: "POST /register" in replica.asked)
        registered = replica.bodies[replica.asked.index("POST /register")]

    assert isinstance(registered, dict)
    assert registered["host"] == {"0.0.0.0": "127.0.0.1"}.get(host, host)


async def test_run_sends_its_lease_and_check(port: str) -> None:
    options = ("--ttl", "1m", "--check", "tcp", "--interval", "2s")
    async with scripted_registry() as replica:
        command = (*REGISTRY, "run", "--url", replica.url, "--name", "web", "--port")
        service = (sys.executable, "-c", SERVICE, port)
        async with program(*command, port, *options, "--", *service):
            await until(lambda: "POST /register" in replica.asked)
        registered = replica.bodies[replica.asked.index("POST /register")]

    assert isinstance(registered, dict)
    assert registered["ttl_seconds"] == 60
    assert registered["check"] == {"kind": "tcp", "interval_seconds": 2}


async def test_run_ends_with_a_program_that_cannot_be_started() -> None:
    async with scripted_registry() as replica:
        command = (*REGISTRY, "run", "--url", replica.url, "--name", "web", "--port")
        async with program(*command, "80", "--", "no-such-program") as process:
            assert await line(process) == "registry: no-such-program: not found"
            assert await process.wait() == 127
        assert replica.asked == []


async def test_run_says_so_of_a_file_that_is_no_program(tmp_path: Path) -> None:
    script = tmp_path / "serve"
    script.write_text("echo serving\n")
    script.chmod(0o755)
    async with scripted_registry() as replica:
        command = (*REGISTRY, "run", "--url", replica.url, "--name", "web", "--port")
        async with program(*command, "80", "--", str(script)) as process:
            told = f"registry: {script}: cannot be run: Exec format error"
            assert await line(process) == told
            assert await process.wait() == 126
