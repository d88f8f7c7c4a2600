"""Two datacenters in network namespaces, each with three replicas, tokens and TLS.

    east 10.77.0.1  <-- 100 ms there and back -->  west 10.77.0.2

Each has an authority and tokens of its own, and a link that copies the other one.
"""

import shutil
import subprocess
import sys
import threading
from contextlib import ExitStack, chdir, contextmanager

from click.testing import CliRunner

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.programs import Program
from bench.launchers.waiting import LOOK_EVERY_S
from registry.commands.root import root
from tests.clients import xds_callers
from tests.clients.site import Shop
from tests.support.machine.lan import lan
from tests.support.pages import TOP

ADDRESSES = {"east": "10.77.0.1", "west": "10.77.0.2"}
ONE_WAY_MS = 50
DNS_PORT, XDS_PORT = 8600, 18000
# The address of each replica's DNS and xDS ports.
OWN_HOSTS = {"a": "127.0.0.2", "b": "127.0.0.3", "c": "127.0.0.4"}
REGISTRY = (sys.executable, "-m", "registry")
_DELAY = TOP / "tests" / "programs" / "chaos" / "tools" / "delay.py"


class Datacenter:
    """Its methods run in its namespace, from whichever one they are called."""

    def __init__(self, name, host, folder, stack):
        self.name, self.host, self.stack = name, host, stack
        self.address = ADDRESSES[name]
        (self.other,) = ADDRESSES.keys() - {name}
        self.folder = folder / name
        self.folder.mkdir()
        self.ca_file = self.folder / "ca.pem"
        self.programs = []
        names = (f"all={self.address}", "--name=localhost", f"--name={LOOPBACK}")
        self._registry("certificate", "create", *names)
        self.add_token("ops", "--admin")
        self.add_token("caller", "--discover", "*", "--register", "front")
        self.add_token("for-other", "--discover", "shop*")
        self.add_token("link", "--link", self.other)

    def _registry(self, *words):
        with chdir(self.folder):
            done = CliRunner().invoke(root, words)
        assert done.exit_code == 0, done.output
        return done.stdout_bytes

    def add_token(self, name, *rights):
        made = self._registry("token", "create", "tokens.toml", "--name", name, *rights)
        self.token_file(name).write_bytes(made)
        self.token_file(name).chmod(0o600)

    def token_file(self, name):
        return self.folder / f"{name}.token"

    def token(self, name):
        return self.token_file(name).read_text().strip()

    def start(self):
        def settings(node_id):
            return {
                "SERVICE_REGISTRY_CONSUL_DATACENTER": self.name,
                "SERVICE_REGISTRY_TOKENS_FILE": str(self.folder / "tokens.toml"),
                "SERVICE_REGISTRY_TLS_CERT_FILE": str(self.folder / "all.pem"),
                "SERVICE_REGISTRY_TLS_KEY_FILE": str(self.folder / "all.key"),
                "SERVICE_REGISTRY_DNS_BIND": f"{OWN_HOSTS[node_id]}:{DNS_PORT}",
                "SERVICE_REGISTRY_XDS_BIND": f"{OWN_HOSTS[node_id]}:{XDS_PORT}",
            }

        with self.host.entered():
            self.cluster = self.stack.enter_context(
                process_cluster(
                    self.folder, with_key=True, settings=settings, start=False
                )
            )
            for replica in self.cluster:
                port = replica.url.rpartition(":")[2]
                replica.is_forked = False  # A fork would be in its parent's namespace.
                replica.settings["SERVICE_REGISTRY_BIND"] = f"0.0.0.0:{port}"
                replica.url = f"https://localhost:{port}"
                replica.headers = {"Authorization": f"Bearer {self.token('ops')}"}
            self.cluster.start()

    @property
    def ports(self):
        return [int(replica.url.rpartition(":")[2]) for replica in self.cluster]

    def urls(self, host="localhost"):
        return ",".join(f"https://{host}:{port}" for port in self.ports)

    def run(self, *command, **settings):
        log = self.folder / f"program-{len(self.programs)}.log"
        with self.host.entered():
            self.programs.append(Program(command, settings, log))
        self.stack.callback(self.programs[-1].kill)
        return self.programs[-1]

    def settings_of(self, token):
        """Return the environment of a client with this token."""
        return {
            "PYTHONPATH": str(TOP),
            "SERVICE_REGISTRY_URL": self.urls(),
            "SERVICE_REGISTRY_CA_FILE": str(self.ca_file),
            "SERVICE_REGISTRY_TOKEN_FILE": str(self.token_file(token)),
        }

    def link_to(self, source, *options):
        return self.run(
            *(*REGISTRY, "sync", "datacenter", source.name, *options),
            *("--from", source.urls(source.address), "--from-ca-file", source.ca_file),
            *("--from-token-file", source.token_file("for-other")),
            **self.settings_of("link"),
        )

    def envoy(self, zone=xds_callers.OWN_ZONE, **metadata):
        """Start an Envoy that can call all services. The caller must kill it."""
        known = (self.ports, list(OWN_HOSTS.values()), XDS_PORT, "localhost", "")
        registry = xds_callers.Registry(*known, self.token("caller"), self.ca_file)
        config, ports = xds_callers.envoy_config("ads", registry), ReservedPorts()
        config["node"]["locality"]["zone"] = zone
        config["node"]["metadata"] |= metadata
        name = "-".join(("envoy", zone, *metadata))
        self.stack.callback(ports.close)
        with self.host.entered():
            envoy = xds_callers.Envoy(name, self.folder, ports, config)
        return envoy

    def ask(self, method, path, body=None, replica=None):
        replica = replica or next(one for one in self.cluster if one.is_running)
        with self.host.entered():
            reply = ask(
                replica.url, path, method=method, body=body, headers=replica.headers
            )
        assert reply.status in (200, 202), reply.body
        return reply

    def instances(self, name):
        """Return the address and status of all instances of a service."""
        found = self.ask("GET", f"/services/{name}?status=all")["instances"]
        return {(one["host"], one["port"], one["status"]) for one in found}

    def kill_leader(self):
        with self.host.entered():
            self.cluster.leader().kill()

    def shop(self, tags):
        """Start an instance that answers with its port, and register it."""
        with self.host.entered():
            shop = self.stack.enter_context(Shop(self.address))
        threading.Thread(target=shop.serve_forever, args=(LOOK_EVERY_S,)).start()
        self.stack.callback(shop.shutdown)
        check = {"path": "/health", "interval_seconds": 1, "failures": 1}
        address = {"host": self.address, "port": shop.port}
        body = {"name": "shop", "tags": tags, "check": check, "ttl_seconds": 3600}
        self.ask("POST", "/register", body | address)
        return shop

    def iptables(self, *rule):
        subprocess.run(self.host.command("iptables", *rule), check=True, timeout=60.0)


@contextmanager
def cut_between(*sides):
    """Lose all packets between the datacenters, without an error for the sender."""
    rule = ("INPUT", "-i", "lan", "-j", "DROP")
    for side in sides:
        side.iptables("-A", *rule)
    yield
    for side in sides:
        side.iptables("-D", *rule)


@contextmanager
def datacenters(folder, monkeypatch):
    """Yield the east and the west, not started. The calling thread is in the east."""
    with ExitStack() as stack:
        network = {name: (address,) for name, address in ADDRESSES.items()}
        hosts = stack.enter_context(lan(folder, network, names=f"{LOOPBACK} localhost"))
        sides = [Datacenter(name, hosts[name], folder, stack) for name in ADDRESSES]
        both = folder / "authorities.pem"
        both.write_text("".join(side.ca_file.read_text() for side in sides))
        monkeypatch.setenv("SSL_CERT_FILE", str(both))  # The test asks both sides.
        for side in sides:
            stack.callback(side.host.kill_all)
        east, west = sides
        try:
            with east.host.entered():
                yield east, west
        finally:
            for program in (*east.programs, *west.programs):
                print(f"-- {program.log}\n{program.output}")  # noqa: T201


@contextmanager
def linked_datacenters(folder, monkeypatch):
    """Yield the two, far apart and running. Each fails over to the other."""
    assert shutil.which("iptables"), "iptables is not installed"
    with datacenters(folder, monkeypatch) as sides:
        for side in sides:
            delay = (_DELAY, "--queue", "7", "--delay-ms", str(ONE_WAY_MS))
            assert side.host.run(sys.executable, *map(str, delay))
            side.iptables(
                *["-A", "OUTPUT", "-o", "lan", "-j", "NFQUEUE", "--queue-num", "7"]
            )
            side.start()
        east, west = sides
        east.link_to(west, "--failover")
        west.link_to(east, "--failover")
        yield sides
