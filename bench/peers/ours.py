"""Ours: durable replicas, each a process, as anyone would run them."""

import os
import ssl
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from bench.launchers.cluster import READY_S, ProcessCluster, process_cluster
from bench.launchers.other_version import serve_command
from bench.launchers.ports import LOOPBACK
from bench.launchers.readers import read_replicas
from bench.launchers.replica import TOP
from bench.launchers.waiting import wait_until
from bench.load.cores import pin
from bench.load.sockets import try_ask
from bench.load.stream import request
from bench.peers.peer import SECURED, TEAM, Peer, Server, Setting
from bench.peers.processes import certificate
from bench.peers.words import RegistryWords
from registry.client import AsyncRegistry
from registry.http.access import token_file
from registry.http.access.grants import Permission

NAME = "ours"
SECURED_FOLDER = "secured"
LOG_LEVEL = "SERVICE_REGISTRY_LOG_LEVEL"


@contextmanager
def ours(
    setting: Setting, name: str = NAME, tree: Path | None = None
) -> Iterator[Peer]:
    """Run three replicas, of the code in ``tree`` if one is given."""
    with starting(setting.own_folder(name), tree) as cluster:
        yield as_peer(name, cluster, setting.cores)


@contextmanager
def open_and_secured(setting: Setting) -> Iterator[tuple[Peer, Peer]]:
    """Run two clusters. The clients of the second need TLS and a team's token.

    Both have the default log level, so audit lines are part of the cost.
    """
    with (
        starting(setting.own_folder(NAME), settings=_default_logging()) as free,
        secured(setting) as guarded,
    ):
        yield as_peer(NAME, free, setting.cores), guarded


@contextmanager
def secured(
    setting: Setting,
    *,
    names: str = f"{TEAM}*",
    more_permissions: Sequence[Permission] = (),
    xds_ports: Sequence[int] = (),
    settings: Mapping[str, str] | None = None,
    tree: Path | None = None,
    arguments: tuple[str, ...] = (),
    prelude: str = "",
    readers: int = 0,
) -> Iterator[Peer]:
    """Run a cluster that needs TLS and a token for ``names``; it logs at `info`.

    With ``readers``, the peer's servers are that many read replicas.
    """
    folder = setting.own_folder(SECURED_FOLDER)
    tokens, token = tokens_file(folder, names, *more_permissions, with_keys=True)
    files = certificate(folder)
    tls = {
        "SERVICE_REGISTRY_TLS_CERT_FILE": str(files.cert_file),
        "SERVICE_REGISTRY_TLS_KEY_FILE": str(files.key_file),
    }
    settings = _default_logging() | tokens | tls | dict(settings or {})
    with ExitStack() as stack:
        cluster = stack.enter_context(
            starting(folder, tree, 3, settings, xds_ports, arguments, prelude)
        )
        serving = list(cluster)
        for member in serving:
            member.url = member.url.replace("http:", "https:")
        if readers:
            serving = stack.enter_context(read_replicas(cluster, readers, start=False))
            for reader in serving:
                reader.start()
        servers = tuple(Server(one.url, (one.pid,)) for one in serving)
        peer = Peer(NAME + SECURED, servers, RegistryWords(token=token), token=token)
        wait_until(
            lambda: all(try_ask(url, request("GET", "/ready")) for url in peer.urls),
            "ready replicas with TLS",
            deadline_s=READY_S,
        )
        pin(peer.pids, setting.cores)
        yield peer


def login(setting: Setting, peer: Peer) -> dict[str, str]:
    """Return the variables with which our commands reach a ``secured`` cluster."""
    return {
        # The name in its certificate.
        "SERVICE_REGISTRY_URL": ",".join(peer.urls).replace(LOOPBACK, "localhost"),
        "SERVICE_REGISTRY_TOKEN": peer.token,
        "SERVICE_REGISTRY_CA_FILE": str(authority_file(setting)),
    }


def authority_file(setting: Setting) -> Path:
    """Return the CA of a ``secured`` cluster."""
    return setting.folder / SECURED_FOLDER / "ca.pem"


def library(variables: Mapping[str, str], caller: str) -> AsyncRegistry:
    """Return a client that uses the variables of ``login``."""
    return AsyncRegistry(
        variables["SERVICE_REGISTRY_URL"],
        token=variables["SERVICE_REGISTRY_TOKEN"],
        tls=ssl.create_default_context(cafile=variables["SERVICE_REGISTRY_CA_FILE"]),
        caller=caller,
    )


def _default_logging() -> dict[str, str]:
    return {LOG_LEVEL: os.environ.get(LOG_LEVEL, "info")}


@contextmanager
def starting(
    folder: Path,
    tree: Path | None = None,
    size: int = 3,
    settings: Mapping[str, str] | None = None,
    xds_ports: Sequence[int] = (),
    arguments: tuple[str, ...] = (),
    prelude: str = "",
) -> Iterator[ProcessCluster]:
    """Start replicas without waiting for them, so clusters can start together.

    ``prelude`` is Python code that each replica runs first.
    """
    folder.mkdir(exist_ok=True)
    given = {LOG_LEVEL: os.environ.get(LOG_LEVEL, "warning"), **(settings or {})}
    xds = ({"SERVICE_REGISTRY_XDS_BIND": f"{LOOPBACK}:{port}"} for port in xds_ports)
    with process_cluster(
        folder, size=size, settings=lambda _: given | next(xds, {}), start=False
    ) as cluster:
        for replica in cluster:
            if tree is not None or prelude:
                replica.command = serve_command(tree or TOP, prelude)
            replica.arguments = arguments
            replica.start()
        yield cluster


def as_peer(
    name: str,
    cluster: ProcessCluster,
    cores: frozenset[int],
    words: RegistryWords | None = None,
) -> Peer:
    """Wait until the replicas are ready, and keep them on these cores.

    The first server of the peer is a follower, because most reads go to one.
    """
    ordered = list(cluster)
    if len(ordered) == 1:
        # Unlike `/cluster`, `/ready` needs no token.
        wait_until(lambda: ordered[0].is_ready, "a ready replica", deadline_s=READY_S)
    else:
        cluster.wait_ready()
        leader = cluster.leader()
        ordered = [*cluster.others(leader), leader]
    pin([replica.pid for replica in ordered], cores)
    servers = tuple(Server(replica.url, (replica.pid,)) for replica in ordered)
    return Peer(name, servers, words or RegistryWords())


def with_token(folder: Path) -> tuple[dict[str, str], RegistryWords]:
    """Write a tokens file; return the settings that use it, and requests that pass.

    The token may register and discover all services, as most tokens do.
    """
    settings, token = tokens_file(folder, "*")
    return settings, RegistryWords(token=token)


def tokens_file(
    folder: Path, names: str, *more_permissions: Permission, with_keys: bool = False
) -> tuple[dict[str, str], str]:
    token, digest = token_file.mint()
    rights = {
        one: [names]
        for one in (Permission.REGISTER, Permission.DISCOVER, *more_permissions)
    }
    text = ""
    if with_keys:  # They can be written only if some token is for backups.
        rights[Permission.WRITE_KEYS] = [names]
        backup = token_file.entry("backup", {}, admin=False, backup=True)
        text = backup % token_file.mint()[1]
    file = folder / "tokens.toml"
    file.write_text(text + token_file.entry("bench", rights, admin=False) % digest)
    return {"SERVICE_REGISTRY_TOKENS_FILE": str(file)}, token
