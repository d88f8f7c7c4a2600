"""A site for programs that hold locks: tokens, TLS, and links that a test can cut."""

import re
import signal
import subprocess
from collections.abc import Callable

import orjson
import pytest

from bench.launchers.certificates import Authority
from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import ask, try_ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import END_S
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from registry.http.access import token_file
from tests.clients.running import on_path
from tests.clients.site import Site
from tests.programs.chaos.beds.relay import Relays
from tests.support.pages import replaced, steps

PAGE = "docs/guides/keys-programs.md"
SHOWN_CA_FILE = "/etc/ssl/registry-ca.pem"
# The time within which the page's balancer stops using a lost replica.
BALANCER_S = 10.0


class LockSite(Site):
    # Has the rights that the page names for the program.
    token: str
    # Has only ``read_keys``, for all keys of Patroni's section.
    reading_token: str
    _relays: Relays

    def start_for(self, title: str) -> None:
        """Start the replicas for the program with this section of the page."""
        settings, admin_token = self._security(*steps(title, PAGE, "toml"))
        listening = {node_id: self.ports.take() for node_id in "abc"}
        nowhere = self.ports.take()
        relays = self._relays = self._stack.enter_context(Relays(listening))

        def settings_of(node_id: str) -> dict[str, str]:
            own = {
                "SERVICE_REGISTRY_DNS_BIND": f"{LOOPBACK}:{self.ports.take_with_udp()}",
                "SERVICE_REGISTRY_CONNECTION_DRAIN": "5.5",  # The default.
            }
            return settings | relays.settings(node_id, nowhere) | own

        self.cluster = self._stack.enter_context(
            process_cluster(
                self.folder, with_key=True, settings=settings_of, start=False
            )
        )
        for replica in self.cluster:
            replica.headers = {"Authorization": f"Bearer {admin_token}"}
            replica.url = f"https://localhost:{replica.url.rpartition(':')[2]}"
        self.cluster.start()
        self.replica = self.cluster.others(self.cluster.leader())[0]

    def _security(self, rights: str) -> tuple[dict[str, str], str]:
        """Return the settings for tokens and TLS, and the test's own token."""
        self.token, digest = token_file.mint()
        self.reading_token, reading_digest = token_file.mint()
        admin_token, admin_digest = token_file.mint()
        file = self.folder / "tokens.toml"
        file.write_text(
            token_file.entry("program", {}, admin=False) % digest
            + rights
            + token_file.entry("reader", {}, admin=False) % reading_digest
            + 'read_keys = ["service/db/*"]\n'
            + token_file.entry("test", {}, admin=True, backup=True) % admin_digest
        )
        tls = Authority(self.folder).issue("replica", dns=("localhost",))
        self.ca_file = str(tls.ca_file)
        patch = self._stack.enter_context(pytest.MonkeyPatch.context())
        patch.setenv("SSL_CERT_FILE", self.ca_file)
        return {
            "SERVICE_REGISTRY_TOKENS_FILE": str(file),
            "SERVICE_REGISTRY_TLS_CERT_FILE": str(tls.cert_file),
            "SERVICE_REGISTRY_TLS_KEY_FILE": str(tls.key_file),
        }, admin_token

    def snippet(self, title: str, language: str, url: str) -> str:
        """Return the settings of a program on the page, for a replica or a balancer."""
        (shown,) = steps(title, PAGE, language)
        ours = {"https://registry:8100": url, SHOWN_CA_FILE: self.ca_file}
        return re.sub(r"\bTOKEN\b", self.token, replaced(shown, ours))

    def balancer(self) -> str:
        """Start the page's HAProxy, and return its URL."""
        port = self.ports.take()
        ours = {":8500": f":{port}", SHOWN_CA_FILE: self.ca_file}
        for number, replica in enumerate(self.cluster, start=1):
            ours[f"10.0.0.{number}:8100"] = replica.settings["SERVICE_REGISTRY_BIND"]
        (shown,) = steps("One address for all replicas", PAGE, "haproxy")
        file = self.folder / "haproxy.cfg"
        file.write_text(replaced(shown, ours))
        self.run(on_path("haproxy"), "-db", "-f", file)
        url = f"http://{LOOPBACK}:{port}"
        wait_until(lambda: try_ask(url, "/ready") is not None, "HAProxy's start")
        return url

    def at_end(self, end: Callable[[], None]) -> None:
        self._stack.callback(end)

    # -- faults

    @property
    def other_replica(self) -> ReplicaProcess:
        """One that is neither ``replica`` nor the leader."""
        leader = self.cluster.leader()
        return next(r for r in self.cluster.others(self.replica) if r is not leader)

    def cut_off(self, replica: ReplicaProcess) -> None:
        """Cut a replica off from the others. Its clients still reach it."""
        others = self.cluster.others(replica)
        for other in others:
            self._relays.cut(replica.node_id, other.node_id)
            self._relays.cut(other.node_id, replica.node_id)
        self.replica = ProcessCluster({r.node_id: r for r in others}).leader()

    def heal(self) -> None:
        """Make all links whole, and start the replicas that are down."""
        self._relays.heal()
        self.cluster.start()

    def restart_all(self) -> None:
        """Restart one replica after the other, as an operator does."""
        for replica in self.cluster:
            replica.send(signal.SIGTERM)
            assert replica.wait() == 0
            self.cluster.start()

    def lose_each_replica(self, wait: Callable[[], None]) -> None:
        """Kill, freeze and cut off each replica in turn, each time during ``wait``."""
        for replica in self.cluster:
            replica.kill()
            wait()
            self.heal()
            replica.send(signal.SIGSTOP)
            wait()
            replica.send(signal.SIGCONT)
            self.heal()
            self.cut_off(replica)
            wait()
            self.heal()

    # -- what the registry shows

    def holder(self, key: str) -> str | None:
        """Return the session that holds a key."""
        reply = ask(self.replica.url, f"/v1/kv/{key}", headers=self.replica.headers)
        assert reply.status in (200, 404), reply.body
        return orjson.loads(reply.body)[0].get("Session") if reply.body else None

    def expect_listed(self, service: str, tag: str, *ports: int) -> None:
        """Wait until Consul's API and DNS list exactly these ports under a tag."""
        dns_port = self.replica.settings["SERVICE_REGISTRY_DNS_BIND"].partition(":")[2]
        dig = (on_path("dig"), "-r", f"@{LOOPBACK}", "-p", dns_port, "+short")

        def by_http() -> set[int]:
            reply = self.ask("GET", f"/v1/health/service/{service}?passing&tag={tag}")
            return {entry["Service"]["Port"] for entry in orjson.loads(reply.body)}

        def by_dns() -> set[int]:
            command = (*dig, f"{tag}.{service}.service.consul", "SRV")
            records = subprocess.check_output(command, text=True, timeout=END_S)
            return {int(record.split()[2]) for record in records.splitlines()}

        wait_until(lambda: by_http() == set(ports), f"the list of {tag}")
        wait_until(lambda: by_dns() == set(ports), f"the records of {tag}")
