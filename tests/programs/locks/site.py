"""Three replicas with tokens and TLS, and five workers. Every link can be cut."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.ports import ReservedPorts
from bench.launchers.replica import END_S, TOP, environment
from registry.http.access import token_file
from registry.http.access.grants import Permission
from registry.support.certificates import authority
from tests.programs.chaos.beds.relay import Relays
from tests.programs.locks import worker as program
from tests.programs.locks.resource import Resource, serving

NODE_IDS = "abc"


class Worker:
    def __init__(self, arguments: Sequence[str], settings: dict[str, str], log: Path):
        self.log = log
        self._command = [sys.executable, "-m", program.__name__, *arguments]
        self._settings = settings
        self.start()

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self._command,
                cwd=TOP,
                env=environment(self._settings),
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def send(self, number: signal.Signals) -> None:
        """It reaches `registry lock` but not its command, which has its own group."""
        os.killpg(self.process.pid, number)

    def kill(self) -> None:
        if self.process.poll() is None:
            with suppress(ProcessLookupError):
                self.send(signal.SIGKILL)
        self.process.communicate(timeout=END_S)


@dataclass(frozen=True)
class Site:
    cluster: ProcessCluster
    workers: dict[str, Worker]
    resource: Resource
    # Between the replicas, and between workers and replicas.
    raft_links: Relays
    client_links: Relays


@contextmanager
def running(folder: Path, kinds: Sequence[str], seed: int) -> Iterator[Site]:
    """Start one worker of each of these kinds. Their logs are in ``folder``."""
    names = {f"{kind}-{number}": kind for number, kind in enumerate(kinds, start=1)}
    tokens = _write_tokens(folder / "tokens.toml")
    tls = authority.issue(authority.new_authority("test"), "replica", ["localhost"])
    for file, content in tls.items():
        (folder / file).write_bytes(content)
    ca_file = str(folder / authority.AUTHORITY)
    security = {
        "SERVICE_REGISTRY_TOKENS_FILE": str(folder / "tokens.toml"),
        "SERVICE_REGISTRY_TLS_CERT_FILE": str(folder / authority.CERTIFICATE),
        "SERVICE_REGISTRY_TLS_KEY_FILE": str(folder / authority.KEY),
    }
    with ExitStack() as stack:
        enter = stack.enter_context
        enter(pytest.MonkeyPatch.context()).setenv("SSL_CERT_FILE", ca_file)
        ports = ReservedPorts()
        stack.callback(ports.close)
        nowhere = ports.take()
        raft_links = enter(Relays({node_id: ports.take() for node_id in NODE_IDS}))
        cluster = enter(
            process_cluster(
                folder,
                with_key=True,
                settings=lambda one: security | raft_links.settings(one, nowhere),
                start=False,
            )
        )
        api = {one.node_id: int(one.url.rpartition(":")[2]) for one in cluster}
        for replica in cluster:
            replica.headers = {"Authorization": f"Bearer {tokens['test']}"}
            replica.url = f"https://localhost:{api[replica.node_id]}"
        cluster.start()
        client_links = enter(Relays(api | dict.fromkeys(names, nowhere)))
        resource = enter(serving(seed))
        workers = {}
        for name, kind in names.items():
            urls = [f"https://localhost:{client_links.port(name, one)}" for one in api]
            settings = {
                "SERVICE_REGISTRY_URL": ",".join(urls),
                "SERVICE_REGISTRY_TOKEN": tokens.get(kind, tokens["lock"]),
                "SERVICE_REGISTRY_CA_FILE": ca_file,
                # The relays are its whole network: it must not find a way around them.
                "SERVICE_REGISTRY_LEARN_REPLICAS": "false",
            }
            arguments = (kind, name, str(resource.server_address[1]), str(ports.take()))
            workers[name] = Worker(arguments, settings, folder / f"{name}.log")
            stack.callback(workers[name].kill)
        yield Site(cluster, workers, resource, raft_links, client_links)


def _write_tokens(file: Path) -> dict[str, str]:
    """A worker's token has one right, for one name."""
    entries = {
        "lock": token_file.entry(
            "lock", {Permission.LOCK: [program.LOCK]}, admin=False
        ),
        "leading": token_file.entry(
            "leading", {Permission.REGISTER: [program.SERVICE]}, admin=False
        ),
        "test": token_file.entry("test", {}, admin=True),
    }
    minted = {name: token_file.mint() for name in entries}
    file.write_text("".join(entries[name] % minted[name][1] for name in entries))
    return {name: token for name, (token, _) in minted.items()}
