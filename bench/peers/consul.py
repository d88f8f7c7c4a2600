"""Consul: three servers that are started here, or running ones (`--consul URL,URL`).

Reads are those that any server answers by itself (``stale``) and that leave out what
is not healthy (``passing``), as ours do. A registration goes to the catalog: what goes
to an agent arrives there later.
"""

import os
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

import orjson

from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import INSTALLED
from bench.launchers.waiting import wait_until
from bench.load.answers import body_of
from bench.load.sockets import ask, try_ask
from bench.load.stream import request
from bench.peers.clients import ConsulClient
from bench.peers.peer import BODY, SECURED, TEAM, NotHere, Peer, Server, Setting
from bench.peers.processes import (
    READY_S,
    certificate,
    ports,
    process,
    program,
    wait_answers,
)
from bench.peers.url import split

NAME = "consul"
# Where `make install-clients` puts it.
PROGRAM = str(INSTALLED / "conda" / "bin" / NAME)
SERVERS = 3
# For the agents to write their services into the catalog.
LOADED_S = 300.0
# The rights of our own secured cluster's token; `leader` needs the last line.
RULES = f"""
service_prefix "{TEAM}" {{ policy = "write" }}
key_prefix "{TEAM}" {{ policy = "write" }}
node_prefix "node-{TEAM}" {{ policy = "write" }}
session_prefix "" {{ policy = "write" }}
node_prefix "" {{ policy = "read" }}
agent_prefix "" {{ policy = "read" }}
"""


class ConsulWords:
    """Its HTTP API."""

    def register(self, service: str, host: str) -> bytes | None:
        """Put a node's service into the catalog."""
        known = {
            "ID": f"{service}-{host}",
            "Service": service,
            "Address": host,
            "Port": BODY["port"],
            "Meta": BODY["metadata"],
        }
        body = {"Node": f"bench-{service}", "Address": "127.0.0.1", "Service": known}
        return request("PUT", "/v1/catalog/register", orjson.dumps(body))

    def read(self, service: str) -> bytes:
        """Return the healthy ones, as the server that was asked knows them."""
        return request("GET", f"/v1/health/service/{service}?passing&stale")

    def consistent_read(self, service: str) -> bytes | None:
        """The same after the leader has asked the others."""
        return request("GET", f"/v1/health/service/{service}?passing&consistent")

    def heartbeat(self, registered: bytes) -> bytes | None:
        """Nothing: a check that stays as it was is no write of its."""
        return None


@contextmanager
def consul(setting: Setting) -> Iterator[Peer]:
    """Measure the running servers, or start the program, that the user has named."""
    if NAME not in setting.named:
        raise NotHere(f"{NAME}: no --consul URL was given")
    if ":" not in setting.named[NAME]:
        with cluster(setting) as started:
            yield started
        return
    urls = split(NAME, setting.named[NAME])
    for url in urls:
        if not try_ask(url, request("GET", "/v1/status/leader")):
            raise NotHere(f"{NAME}: no Consul answers at {url}")
    yield Peer(NAME, tuple(Server(url) for url in urls), ConsulWords())


@contextmanager
def cluster(setting: Setting, *, is_secured: bool = False) -> Iterator[Peer]:
    """Run three durable servers; secured ones have ACLs, and TLS for their clients."""
    binary = program(setting, NAME, on_path=PROGRAM)
    name, scheme = (NAME + SECURED, "https") if is_secured else (NAME, "http")
    folder = setting.own_folder(f"{NAME}-{scheme}")
    master = str(uuid4()) if is_secured else ""
    security = _security(folder, master) if is_secured else {}
    with ExitStack() as stack:
        api, rpc, gossip = (stack.enter_context(ports(SERVERS)) for _ in range(3))
        servers = []
        for n in range(SERVERS):
            own = folder / f"n{n}"
            own.mkdir()
            listening = {scheme: api[n], "server": rpc[n], "serf_lan": gossip[n]}
            file = own / "consul.json"
            file.write_bytes(orjson.dumps(_config(own, listening, gossip) | security))
            command = [binary, "agent", f"-config-file={file}"]
            pid = stack.enter_context(process(name, command, own, setting.cores))
            url = wait_answers(name, pid, api[n], "/v1/status/leader", own, scheme)
            servers.append(Server(url, (pid,)))
        admin = ConsulClient(master)
        wait_until(
            lambda: all(_is_ready(one.url, admin) for one in servers),
            "Consul's servers",
            deadline_s=READY_S,
        )
        token = _team_token([one.url for one in servers], admin) if is_secured else ""
        yield Peer(name, tuple(servers), ConsulWords(), token=token)


def load_services(
    setting: Setting,
    peer: Peer,
    services: Sequence[object],
    tell: Callable[[str], None],
) -> None:
    """Spread services over an open ``cluster``, and wait until its catalog has them.

    They go into the agents' files, as registering thousands by the API takes minutes.
    """
    for n, pid in enumerate(peer.pids):
        file = setting.folder / f"{NAME}-http" / f"n{n}" / "consul.json"
        own = {"services": services[n::SERVERS]}
        file.write_bytes(orjson.dumps(orjson.loads(file.read_bytes()) | own))
        os.kill(pid, signal.SIGHUP)

    def has_all() -> bool:
        time.sleep(3.0)  # The list is expensive.
        checks = _json(peer.urls[0], request("GET", "/v1/health/state/passing?stale"))
        count = sum(bool(check["ServiceID"]) for check in checks)
        tell(f"{NAME} lists {count:,} passing checks")
        return count == len(services)

    wait_until(has_all, "Consul's services", deadline_s=LOADED_S)


def leader(peer: Peer) -> str:
    """Return the URL of the server that leads now."""
    asking = ConsulClient(peer.token).request("GET", "/v1/agent/self")
    stats = {url: _json(url, asking)["Stats"]["consul"] for url in peer.urls}
    return next(url for url in peer.urls if stats[url]["leader"] == "true")


def _config(
    folder: Path, listening: dict[str, int], gossip: list[int]
) -> dict[str, object]:
    return {
        "server": True,
        "bootstrap_expect": SERVERS,
        "node_name": folder.name,
        "data_dir": str(folder / "data"),
        "bind_addr": LOOPBACK,
        "client_addr": LOOPBACK,
        "ports": dict.fromkeys(("http", "dns", "grpc", "serf_wan"), -1) | listening,
        "retry_join": [f"{LOOPBACK}:{port}" for port in gossip],
        "retry_interval": "1s",
        # All clients have one address.
        "limits": {"http_max_conns_per_client": 4_000},
        # Otherwise the first output of each check is written during a measurement.
        "check_update_interval": "1h",
        "disable_update_check": True,
        "log_level": "warn",
    }


def _security(folder: Path, master: str) -> dict[str, object]:
    files = certificate(folder)
    tokens = {"master": master, "agent": master}
    return {
        "cert_file": str(files.cert_file),
        "key_file": str(files.key_file),
        "primary_datacenter": "dc1",
        "acl": {"enabled": True, "default_policy": "deny", "tokens": tokens},
    }


def _is_ready(url: str, admin: ConsulClient) -> bool:
    answer = try_ask(url, admin.read("consul"))
    return answer is not None and len(orjson.loads(body_of(answer))) == SERVERS


def _team_token(urls: list[str], admin: ConsulClient) -> str:
    def wait_all_answer(asking: bytes) -> None:
        wait_until(
            lambda: all(try_ask(url, asking) for url in urls),
            "Consul's ACLs",
            deadline_s=READY_S,
        )

    # Servers start with legacy ACLs, which have no policies.
    wait_all_answer(admin.request("GET", "/v1/acl/policies"))
    policy = {"Name": "team", "Rules": RULES}
    ask(urls[0], admin.request("PUT", "/v1/acl/policy", policy))
    minting = admin.request("PUT", "/v1/acl/token", {"Policies": [{"Name": "team"}]})
    token: str = _json(urls[0], minting)["SecretID"]
    wait_all_answer(ConsulClient(token).request("GET", "/v1/agent/self"))
    return token


def _json(url: str, asking: bytes) -> Any:
    return orjson.loads(body_of(ask(url, asking)))
