"""Consul's own server on loopback, alone, in development mode."""

from contextlib import ExitStack
from pathlib import Path

import orjson

from bench.launchers.http import try_ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.programs import Program
from bench.launchers.waiting import wait_until


def start_consul(
    program: Path, folder: Path, ports: ReservedPorts, dns_port: int, stack: ExitStack
) -> str:
    """Return its URL. It runs until ``stack`` is closed."""
    own = {name: ports.take_with_udp() for name in ("http", "server", "serf_lan")}
    config = {
        "node_name": "here",
        "bind_addr": LOOPBACK,
        "client_addr": LOOPBACK,
        "disable_update_check": True,
        "connect": {"enabled": False},
        "ports": {**own, "dns": dns_port, "grpc": -1, "serf_wan": -1},
    }
    file = folder / "consul.json"
    file.write_bytes(orjson.dumps(config))
    command = (program, "agent", "-dev", f"-config-file={file}")
    consul = Program(command, {}, folder / "consul.log")
    stack.callback(consul.kill)
    url = f"http://{LOOPBACK}:{own['http']}"

    def is_ready() -> bool:
        consul.assert_running()
        reply = try_ask(url, "/v1/health/service/consul?passing")
        return reply is not None and b"serfHealth" in reply.body

    wait_until(is_ready, "Consul's start")
    return url
