"""`registry run` names its program, and tells the registry how it has ended."""

import signal
import subprocess
import sys
from contextlib import closing

import pytest

from bench.launchers.ports import ReservedPorts
from tests.support.fakes.scripted_registry import scripted_registry
from tests.support.processes.signals import heard
from tests.support.programs import line, program
from tests.support.until import until

pytestmark = pytest.mark.slow

SERVICE = """
import os, signal, socket, time
signal.signal({number}, lambda *_: {end})
server = socket.create_server(("127.0.0.1", {port}))
print(os.environ["SERVICE_REGISTRY_CALLER"], flush=True)
time.sleep(60)
"""


@pytest.mark.parametrize(
    ("number", "end", "query"),
    [
        (signal.SIGUSR1, "os._exit(3)", "crashed=exit+code+3"),
        (signal.SIGUSR1, "os.kill(os.getpid(), 9)", "crashed=signal+SIGKILL"),
        (signal.SIGUSR1, "os._exit(0)", ""),
        (
            signal.SIGHUP,
            "(signal.signal(1, signal.SIG_DFL), signal.raise_signal(1))",
            "",
        ),
        (signal.SIGHUP, "os._exit(129)", ""),
        (signal.SIGQUIT, "os._exit(3)", ""),
        (signal.SIGINT, "os._exit(3)", ""),
        (signal.SIGTERM, "os._exit(3)", ""),
    ],
)
async def test_only_a_crash_has_a_cause(number: int, end: str, query: str) -> None:
    with heard(), closing(ReservedPorts()) as ports:
        port = ports.take()
        service = SERVICE.format(number=number, end=end, port=port)
        run = f"-m registry run --name web --port {port} --drain 0 --url".split()
        async with (
            scripted_registry() as replica,
            program(
                sys.executable, *run, replica.url, "--", sys.executable, "-c", service
            ) as process,
        ):
            assert await line(process) == "web"
            await until(lambda: "POST /register" in replica.asked)
            process.send_signal(number)
            await process.wait()

    [left] = [asked for asked in replica.asked if asked.startswith("DELETE")]
    assert left.partition("?")[2] == query


async def test_the_program_may_have_an_empty_argument() -> None:
    with closing(ReservedPorts()) as ports:
        run = f"-m registry run --name web --port {ports.take()} --url".split()
        async with (
            scripted_registry() as replica,
            program(sys.executable, *run, replica.url, "--", "true", "") as process,
        ):
            assert await process.wait() == 0


def test_a_crash_before_the_port_opens_is_explained() -> None:
    with closing(ReservedPorts()) as ports:
        run = f"-m registry run --name web --port {ports.take()}"
        run += f" --url http://127.0.0.1:{ports.take()} -- false"
        done = subprocess.run(
            [sys.executable, *run.split()], capture_output=True, timeout=60, check=False
        )

    assert b"web was never registered: it exited (exit code 1)" in done.stderr
    assert done.returncode == 1
