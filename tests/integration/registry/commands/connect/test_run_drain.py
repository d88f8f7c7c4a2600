"""How long `registry run` holds SIGTERM back for the program's callers."""

import socket
import sys
import time
from contextlib import ExitStack, closing

import pytest

from bench.launchers.deadlines import expect_within
from bench.launchers.ports import LOOPBACK, ReservedPorts
from registry.client.presence.listeners import is_idle
from tests.support.fakes.scripted_registry import scripted_registry
from tests.support.processes.signals import heard
from tests.support.programs import line, program
from tests.support.until import until

pytestmark = pytest.mark.slow

SERVICE = """
import signal, socket, sys
signal.signal(signal.SIGTERM, lambda *_: sys.exit("told to end"))
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while True:
    with server.accept()[0] as caller:
        caller.recv(1)
"""
rare = pytest.mark.before_release


@pytest.mark.realtime
@pytest.mark.parametrize(
    ("options", "has_caller", "drain_s"),
    [
        pytest.param("", True, 4.0, id="with a caller"),
        pytest.param("", False, 1.0, id="idle"),
        pytest.param("--drain 1", True, 1.0, id="not longer than given", marks=rare),
        pytest.param("--drain 2", False, 2.0, id="not shorter than given", marks=rare),
        pytest.param("--elect", True, 1.0, id="in an election", marks=rare),
    ],
)
async def test_program_gets_sigterm_after_the_drain(options, has_caller, drain_s):
    with heard(), closing(ReservedPorts()) as ports, socket.socket() as caller:
        port = ports.take()
        async with scripted_registry() as replica:
            run = f"-m registry run --name web --port {port} --url {replica.url}"
            words = f"{run} --ttl 3 {options} --".split()
            service = sys.executable, "-c", SERVICE, str(port)
            async with program(sys.executable, *words, *service) as process:
                await until(lambda: any("/heartbeat" in one for one in replica.asked))
                if has_caller:
                    caller.connect((LOOPBACK, port))
                began_s = time.monotonic()
                process.terminate()
                while (said := await line(process)) != "told to end":
                    assert said, "the program got no SIGTERM"
                took_s = time.monotonic() - began_s

    assert took_s >= drain_s
    expect_within(drain_s + 2.5, took_s, "the drain")


@pytest.mark.parametrize(
    "host", [LOOPBACK, pytest.param("::1", marks=pytest.mark.ipv6)]
)
async def test_port_is_idle_only_while_it_listens_without_connections(host):
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with closing(ReservedPorts()) as ports, ExitStack() as stack:
        address = host, (port := ports.take())
        assert not is_idle(port)  # The program may be in another container.
        server = stack.enter_context(socket.create_server(address, family=family))
        assert is_idle(port)
        with socket.create_connection(address) as caller, server.accept()[0] as served:
            assert not is_idle(port)
            caller.shutdown(socket.SHUT_WR)  # It still waits for its response.
            assert served.recv(1) == b""
            assert not is_idle(port)
        await until(lambda: is_idle(port))
