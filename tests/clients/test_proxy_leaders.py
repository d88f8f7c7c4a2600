"""Elections beside the proxy, with three replicas, tokens and TLS."""

import os
import signal
import subprocess
import sys
import time

import pytest

from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import END_S, Program
from bench.launchers.replica import TOP
from bench.launchers.waiting import wait_for, wait_until
from registry.http.access.grants import Permission
from tests.clients.patroni_server import NOT_AS_ROOT
from tests.clients.running import installed
from tests.clients.site import Site

pytestmark = pytest.mark.clients

TTL_S = 5
# Keeps 200 calls in flight until SIGTERM, and prints a line for every thousand.
FLOOD = """
import asyncio, itertools, os, sys
total = itertools.count(1)
async def answer(reader, writer):
    while await reader.read(4096):
        writer.write(b"HTTP/1.1 204 No Content\\r\\n\\r\\n")
async def call(host, port):
    reader, writer = await asyncio.open_connection(host, port)
    while True:
        writer.write(b"GET /shop/ HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n")
        if b" 204 " in await reader.read(4096) and next(total) % 1000 == 0:
            print("a thousand calls", flush=True)
async def main():
    await asyncio.start_server(answer, "127.0.0.1", sys.argv[1], backlog=1000)
    address = os.environ["SERVICE_REGISTRY_PROXY"].removeprefix("http://").split(":")
    await asyncio.gather(*(call(*address) for _ in range(200)))
asyncio.run(main())
"""


@pytest.fixture(autouse=True)
def _replicas(site: Site) -> None:
    token = site.start(
        Permission.REGISTER, Permission.DISCOVER, Permission.REPORT, with_tls=True
    )
    (site.folder / "token").write_text(token)


def registry(site: Site, command: str, *arguments: str) -> Program:
    login = ("--url", site.urls, "--token-file", "token", "--ca-file", site.ca_file)
    line = (sys.executable, "-m", "registry", command, *login, *arguments)
    return site.run(*line, PYTHONPATH=str(TOP))


def candidate(site: Site, port: int, *arguments: str) -> Program:
    address = ("--name=shop", f"--host={LOOPBACK}", f"--port={port}")
    terms = ("--elect", f"--elect-ttl={TTL_S}", f"--ttl={TTL_S}")
    return registry(site, "run", *address, *terms, *arguments)


def test_psql_follows_the_leader(site: Site) -> None:
    programs, own_port = installed("postgresql") / "bin", site.ports.take()
    user = NOT_AS_ROOT if os.geteuid() == 0 else ()
    address = f"postgresql://postgres@{LOOPBACK}:{own_port}/postgres"
    psql = (programs / "psql", address, "-XAtc", "show port")
    servers = {}
    for port in (site.ports.take() for _ in range(3)):
        data = f"-D{site.folder / str(port)}"
        site.run(*user, programs / "initdb", data, "-NUpostgres").assert_succeeds()
        server = (str(programs / "postgres"), data, f"-h{LOOPBACK}", f"-p{port}")
        servers[port] = candidate(site, port, "--", *user, *server, "-k", "")
    proxy = registry(site, "proxy", "--tcp", f"{own_port}=shop;tag=leader")
    wait_until(lambda: site.listed() == set(servers), "three servers")
    wait_until(lambda: "listening" in proxy.output, "the proxy")
    assert "http://" not in proxy.output

    def session() -> tuple[Program, int]:
        [leader] = wait_for(lambda: site.listed("?tag=leader") or None, "a leader")
        program = site.run(*psql, "-c", "select pg_sleep(600)")
        assert wait_for(lambda: program.output or None, "psql") == f"{leader}\n"
        return program, leader

    # After both signals, PostgreSQL itself would let the session go on.
    for number in (signal.SIGTERM, signal.SIGSTOP):
        program, leader = session()
        began_s = time.monotonic()
        servers[leader].process.send_signal(number)
        assert program.process.wait(END_S) == 2
        site.tell(f"closed {time.monotonic() - began_s:.2f} s after {number.name}")
        assert "closed the connection" in program.output
        wait_until(
            lambda old=leader: old not in site.listed("?tag=leader"), "the change"
        )
    assert "has lost the tag leader" in proxy.output

    program, leader = session()
    for replica in site.cluster:
        replica.kill()
    wait_until(lambda: "No replica pushes" in proxy.output, "the outage")
    assert int(subprocess.check_output(psql, env={}, timeout=END_S)) == leader
    program.assert_running()

    for run in servers.values():  # A killed PostgreSQL leaves its shared memory behind.
        run.process.send_signal(signal.SIGCONT)
        run.process.send_signal(signal.SIGINT)
        run.process.wait(END_S)


def test_saturated_proxy_costs_no_lease_and_no_lead(site: Site) -> None:
    port = site.ports.take()
    run = candidate(site, port, "--proxy", "--", sys.executable, "-c", FLOOD, str(port))
    wait_until(lambda: "a thousand calls" in run.output, "the flood")
    wait_until(lambda: bool(site.listed("?tag=leader")), "the lead")
    fence = site.ask("GET", "/locks/leader:shop")["fence"]

    site.expect_no_change(lambda: site.listed("?tag=leader"), {port}, 4 * TTL_S)

    assert site.ask("GET", "/locks/leader:shop")["fence"] == fence
    site.tell(f"{run.log.read_text().count('a thousand calls')},000 calls")
    run.process.terminate()
    assert run.process.wait(END_S) == 128 + signal.SIGTERM
