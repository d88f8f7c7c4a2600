"""Envoy and the gRPC programs, configured as the released envoy.md and grpc.md say.

Envoy calls the HTTP service `web`, and the programs call the gRPC service `shop`.
"""

import os
import select
import subprocess
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson
import yaml

from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.programs import END_S
from registry.commands.connect.envoy.bootstrap import RUNTIME_LAYERS
from registry.protocols.xds.log_config import access_log, router_logs
from tests.clients.running import installed
from tests.support.pages import TOP, block_with, replaced

ENVOY_PAGE, GRPC_PAGE = "docs/guides/envoy.md", "docs/guides/grpc.md"
RELEASED_BLOCKS = (TOP / "tests/formats/envoy_0_4.yaml").read_text().split("---\n")[1:]
TRANSPORTS = ("rest", "ads", "delta")
LANGUAGES = ("python", "go")
# The zone of all callers, as on the pages.
OWN_ZONE = "eu-1"
# Stands for the instance of a call that has failed.
FAILED = "failed"
# In the calls of a gRPC program: its name.
CALLER_HEADER = "x-caller"

Document = dict[str, Any]


@dataclass(frozen=True)
class Registry:
    """What a caller is told of the replicas."""

    http_ports: Sequence[int]
    xds_hosts: Sequence[str]
    xds_port: int
    # It has the addresses ``xds_hosts``, and the certificates have it.
    name: str
    name_server: str
    token: str = ""
    ca_file: Path | None = None


class Caller:
    """A running client of xDS, with its log in a file."""

    def __init__(
        self,
        name: str,
        folder: Path,
        command: Sequence[str | Path],
        settings: Mapping[str, str],
    ) -> None:
        self.name = name
        self.log = folder / f"{name}.log"
        with self.log.open("wb") as log:
            self._process = subprocess.Popen(
                command,
                # No proxy that the developer has set may reach it.
                env={"PATH": os.environ["PATH"], **settings},
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        self.last_failure = ""

    def call(self, headers: Mapping[str, str]) -> str:
        """Make one call; return the name of the instance that has answered it."""
        raise NotImplementedError

    def calls(self, count: int, headers: Mapping[str, str] = {}) -> Counter[str]:
        return Counter(self.call(headers) for _ in range(count))

    def kill(self) -> None:
        self._process.kill()
        self._process.communicate(timeout=END_S)


class Envoy(Caller):
    def __init__(
        self,
        name: str,
        folder: Path,
        ports: ReservedPorts,
        config: Document,
        options: Sequence[str] = (),
    ) -> None:
        self.url = _listen(config["static_resources"]["listeners"][0], ports.take())
        self._admin_url = _listen(config["admin"], ports.take())
        config["node"]["id"] = name
        file = folder / f"{name}.json"
        file.write_bytes(orjson.dumps(config))
        program = installed("envoy") / "envoy" / "_bin" / "envoy"
        # Each worker would balance and count by itself.
        alone = ("--concurrency", "1", "--disable-hot-restart", "--log-level", "warn")
        super().__init__(name, folder, (program, "-c", file, *alone, *options), {})

    def call(self, headers: Mapping[str, str]) -> str:
        assert self._process.poll() is None, self.log.read_text()
        try:
            reply = ask(self.url, "/", headers={"Host": "web", **headers})
        except ConnectionError as error:
            self.last_failure = str(error)
            return FAILED
        if reply.status != 200:
            self.last_failure = f"{reply.status} {reply.body!r}"
            return FAILED
        return reply.body.decode()

    def admin(self, path: str) -> str:
        """Return a page of its admin port; empty while that is not open yet."""
        try:
            return ask(self._admin_url, path).body.decode()
        except ConnectionRefusedError:
            return ""

    def count(self, name: str) -> int:
        """Return the sum of the statistics whose names match."""
        lines = self.admin(f"/stats?filter={name}").splitlines()
        return sum(int(line.rpartition(" ")[2]) for line in lines)


class GrpcProgram(Caller):
    """gRPC does not tell a caller who has answered, so the instances note it."""

    def __init__(
        self,
        name: str,
        folder: Path,
        language: str,
        registry: Registry,
        answered: Mapping[str, str],
    ) -> None:
        self._answered = answered
        config = _bootstrap(registry)
        config["node"]["id"] = name
        file = folder / f"{name}.json"
        file.write_bytes(orjson.dumps(config))
        command: Sequence[str | Path]
        if language == "go":
            command = (installed("grpc-go") / "shop",)
        else:
            command = (sys.executable, "-c", block_with("python", "xds:", GRPC_PAGE))
        super().__init__(name, folder, command, {"GRPC_XDS_BOOTSTRAP": str(file)})

    def call(self, headers: Mapping[str, str]) -> str:
        lines, answers = self._process.stdin, self._process.stdout
        assert lines is not None
        assert answers is not None
        pairs = {CALLER_HEADER: self.name, **headers}.items()
        lines.write(" ".join(map("=".join, pairs)).encode() + b"\n")
        answer = b""
        while not answer.endswith(b"\n"):
            assert select.select([answers], [], [], END_S)[0], f"{self.name} hangs"
            part = answers.read(4096)
            assert part, self.log.read_text()
            answer += part
        if answer != b"SERVING\n":
            self.last_failure = answer.decode()
            return FAILED
        return self._answered[self.name]


def envoy_config(
    transport: str, registry: Registry, *, own_routes: bool = False
) -> Document:
    """Put the blocks of the released page together."""
    is_rest = transport == "rest"
    config = _shown("api_type: REST" if is_rest else "ads_config:")
    (cluster,) = config["static_resources"]["clusters"]
    addresses = [(host, registry.xds_port) for host in registry.xds_hosts]
    if is_rest:
        addresses = [(LOOPBACK, port) for port in registry.http_ports]
    replicas = cluster["load_assignment"]["endpoints"][0]["lb_endpoints"]
    for replica, (host, port) in zip(replicas, addresses, strict=True):
        _listen(replica["endpoint"], port, host)
    ads = config["dynamic_resources"].get("ads_config")
    if transport == "delta":
        ads |= _shown("DELTA_GRPC")
    if own_routes:
        (listener,) = config["static_resources"]["listeners"]
        manager = listener["filter_chains"][0]["filters"][0]["typed_config"]
        del manager["rds"]
        manager |= _shown("validate_clusters")
    if registry.token and is_rest:
        cluster |= _shown("HeaderMutation", {"TOKEN": registry.token})
    elif registry.token:
        ads["grpc_services"][0] |= _shown("initial_metadata", {"TOKEN": registry.token})
    if registry.ca_file:
        ours = {"registry.example.com": registry.name, "ca.pem": str(registry.ca_file)}
        cluster |= _shown("transport_socket", ours)
    return config


def _shown(words: str, ours: Mapping[str, str] = {}) -> Document:
    """Return the released block that has these words."""
    (block,) = [each for each in RELEASED_BLOCKS if words in each]
    return yaml.safe_load(replaced(block, ours))


def _listen(part: Document, port: int, host: str = LOOPBACK) -> str:
    part["address"]["socket_address"] = {"address": host, "port_value": port}
    return f"http://{host}:{port}"


def _bootstrap(registry: Registry) -> Document:
    def block(words: str, ours: Mapping[str, str]) -> Document:
        return orjson.loads(replaced(block_with("json", words, GRPC_PAGE), ours))

    target = f"//{registry.name_server}/{registry.name}:{registry.xds_port}"
    config = block("xds_servers", {"///registry.example.com:18000": target})
    if registry.token:
        config["node"] |= block("TOKEN", {"TOKEN": registry.token})
    if registry.ca_file:
        config["xds_servers"][0] |= block("ca.pem", {"ca.pem": str(registry.ca_file)})
    return config


def reporting_config(registry: Registry) -> Document:
    """Return the configuration of an Envoy that reports its calls."""
    config = envoy_config("delta", registry)
    config["layered_runtime"] = {"layers": RUNTIME_LAYERS}
    config["node"]["metadata"] = {"registry_envoy_config": True}
    (service,) = config["dynamic_resources"]["ads_config"]["grpc_services"]
    (listener,) = config["static_resources"]["listeners"]
    manager = listener["filter_chains"][0]["filters"][0]["typed_config"]
    manager["access_log"] = access_log(service)
    manager["upgrade_configs"] = [{"upgrade_type": "websocket"}]
    manager["http_filters"][-1]["typed_config"] |= router_logs(service)
    return config
