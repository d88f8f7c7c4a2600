"""Replicas with tokens and TLS, and Envoys configured by `registry envoy-config`."""

import json
import shlex
import ssl
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack, chdir, closing
from pathlib import Path

import aiohttp
import httpx
from click.testing import CliRunner, Result

from bench.launchers.cluster import process_cluster
from bench.launchers.http import TIMEOUT_S
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.waiting import wait_until
from registry.commands.connect.envoy.command import envoy_config
from registry.commands.operate.certificate import certificate
from registry.http.access import token_file
from registry.http.access.grants import Permission
from tests.clients.xds_callers import Document, Envoy

ECHO = Path(__file__).parent / "programs" / "xds" / "echo.py"
HOST = "shop.example.com"
NAMED = ["shop", "admin", "late", "rpc", "split", "mortal", "secure", "beta"]
HTTPS = {"scheme": "https"}
ROUTES = (
    f"{HOST}/api=shop",
    f"{HOST}/api/admin=admin/",
    f"{HOST}/late=late",
    f"{HOST}/beta=beta",
    f"{HOST}/split=split",
    f"{HOST}/mortal=mortal",
    f"{HOST}/secure=secure",
    "/grpc.health.v1.Health=rpc",
)


class Site:
    """Three replicas, two instances and a gateway."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self.stack = folder, stack
        self.ports = stack.enter_context(closing(ReservedPorts()))
        self.certify("create", f"replica={LOOPBACK}", f"edge={LOOPBACK}")
        self.tls = ssl.create_default_context(cafile=folder / "ca.pem")
        self.http = stack.enter_context(
            httpx.Client(verify=self.tls, timeout=TIMEOUT_S, trust_env=False)
        )
        self._start_replicas()
        self.one, self.two = self.echo("one")[0], self.echo("two")[0]
        self.add("shop", self.one)
        self.add("admin", self.two)
        self.add("hidden", self.two)
        routes = " ".join(f"--route {route}" for route in ROUTES)
        tls = "--certificate edge.pem edge.key --sds-file sds.json"
        self.gateway = self.envoy(
            "gateway",
            f"{routes} {tls} --instance-ca-file ca.pem --remove-header X-Staff",
        )
        self.url = self.gateway.url.replace("http:", "https:")
        self.reach("/api", "one")

    def _start_replicas(self) -> None:
        with (self.folder / "tokens.toml").open("w") as entries:
            for name, services in (("admin", []), ("all", ["*"]), ("named", NAMED)):
                token, digest = token_file.mint()
                (self.folder / name).write_text(token)
                rights = {Permission.DISCOVER: services, Permission.REPORT: services}
                entry = token_file.entry(
                    name, rights if services else {}, admin=not services
                )
                entries.write(entry % digest)
        self.xds_ports = {node_id: self.ports.take() for node_id in "abc"}

        def settings(node_id: str) -> dict[str, str]:
            return {
                "SERVICE_REGISTRY_XDS_BIND": f"{LOOPBACK}:{self.xds_ports[node_id]}",
                "SERVICE_REGISTRY_TOKENS_FILE": f"{self.folder}/tokens.toml",
                "SERVICE_REGISTRY_TLS_CERT_FILE": f"{self.folder}/replica.pem",
                "SERVICE_REGISTRY_TLS_KEY_FILE": f"{self.folder}/replica.key",
                "SERVICE_REGISTRY_TLS_CLIENT_CA_FILE": f"{self.folder}/ca.pem",
            }

        self.cluster = self.stack.enter_context(
            process_cluster(self.folder, settings=settings, start=False)
        )
        self.urls = [each.url.replace("http:", "https:") for each in self.cluster]
        for replica in self.cluster:
            replica.start()
        for url in self.urls:
            self.wait_for(f"{url}/ready?leader=1")

    def wait_for(self, url: str) -> None:
        def answers() -> bool:
            try:
                return self.http.get(url).is_success
            except httpx.TransportError:
                return False

        wait_until(answers, url)

    def certify(self, *words: str) -> None:
        with chdir(self.folder):
            assert CliRunner().invoke(certificate, words).exit_code == 0

    def ask(self, method: str, path: str, body: object = None) -> Document:
        token = {"Authorization": f"Bearer {(self.folder / 'admin').read_text()}"}
        reply = self.http.request(method, self.urls[0] + path, json=body, headers=token)
        assert reply.is_success, reply.text
        return reply.json()

    def echo(
        self, name: str, *, is_https: bool = False
    ) -> tuple[int, subprocess.Popen[bytes]]:
        port = self.ports.take()
        with (self.folder / f"{name}.out").open("w") as out:
            command = [sys.executable, str(ECHO), name, str(port)]
            if is_https:
                command += [f"{self.folder}/edge.pem", f"{self.folder}/edge.key"]
            process = self.stack.enter_context(subprocess.Popen(command, stdout=out))
        self.stack.callback(process.kill)
        self.wait_for(f"{'https' if is_https else 'http'}://{LOOPBACK}:{port}")
        return port, process

    def add(self, name: str, port: int, **fields: object) -> None:
        where = {"name": name, "host": LOOPBACK, "port": port, "ttl_seconds": 0}
        self.ask("POST", "/register", where | fields)

    def command(self, options: str, token: str = "named") -> Result:
        line = (
            f"--url {self.urls[0]} --ca-file ca.pem --token-file {token} {options}"
            " --client-certificate edge.pem edge.key"
        )
        with chdir(self.folder):
            return CliRunner().invoke(envoy_config, shlex.split(line))

    def envoy(
        self, name: str, options: str, token: str = "named", own: Sequence[str] = ()
    ) -> Envoy:
        """``options`` are those of envoy-config, and ``own`` are Envoy's."""
        result = self.command(f"{options} --admin-port 1", token)
        assert result.exit_code == 0, result.output
        envoy = Envoy(name, self.folder, self.ports, json.loads(result.stdout), own)
        self.stack.callback(envoy.kill)
        wait_until(lambda: envoy.admin("/ready"), "Envoy's start")
        return envoy

    def get(self, path: str, headers: Document = {}) -> httpx.Response:  # noqa: B006
        """Send the path as it is."""
        raw = {"target": path.encode()}
        return self.http.get(self.url, headers={"Host": HOST} | headers, extensions=raw)

    def reach(self, path: str, *names: str) -> None:
        def reached() -> set[str]:
            replies = [self.get(path) for _ in range(12)]
            return {r.json()["name"] if r.is_success else r.text for r in replies}

        wait_until(lambda: "LIVE" in self.gateway.admin("/ready"), "a ready gateway")
        wait_until(lambda: reached() == set(names), f"calls to {names}")

    def session(self) -> aiohttp.ClientSession:
        connector = aiohttp.TCPConnector(ssl=self.tls)
        return aiohttp.ClientSession(
            self.url, connector=connector, headers={"Host": HOST}
        )
