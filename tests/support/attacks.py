"""Attacks on a replica of a test: half requests and guessed tokens."""

import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from bench.launchers.cluster import ALONE, process_cluster
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from bench.load.spec import Load
from bench.load.stream import NUMBER, Stream, request
from registry.http.access import token_file
from registry.http.access.grants import Permission
from registry.http.connections.open_files import (
    connections_allowed,
    raise_limit,
    read_limit,
)

# Connections, if this machine allows so many open files.
CROWD = 5_000
# Of those that a replica allows: for everybody else.
SPARE = 100
GUESSES_PER_S = 1_000.0
_HALF = b"POST /register HTTP/1.1\r\nHost: x\r\nContent-Length: 50\r\n"


@contextmanager
def half_requests(url: str) -> Iterator[int]:
    """Hold connections that never end their request; yield how many."""
    raise_limit()
    count = min(CROWD, connections_allowed(read_limit()[0]) - SPARE)
    address = urlsplit(url)
    crowd = []
    try:
        for _ in range(count):
            one = socket.create_connection((address.hostname or "", address.port or 0))
            crowd.append(one)
            one.sendall(_HALF)
        yield count
    finally:
        for one in crowd:
            one.close()


def steady(url: str, token: str, per_s: float, seconds: float) -> Load:
    """Return reads at a fixed rate by the holder of a token, or of ``{number}``.

    That is another guess each time.
    """
    signed = f"Authorization: Bearer {token}\r\n".encode()
    return Load(
        urls=(url,),
        stream=Stream((request("GET", "/services/web", headers=signed),)),
        connections=16,
        seconds=seconds,
        rate_per_s=per_s,
        is_patient=True,
    )


def guesses(url: str, seconds: float) -> Load:
    """Return a thousand tokens in a second, each a new one."""
    return steady(url, NUMBER.decode(), GUESSES_PER_S, seconds)


@contextmanager
def guarded_replica(
    folder: Path, settings: Mapping[str, str] | None = None
) -> Iterator[tuple[ReplicaProcess, str]]:
    """Run one that asks for tokens; yield it, and a token that may do everything."""
    token, digest = token_file.mint()
    rights = {right: ["*"] for right in (Permission.REGISTER, Permission.DISCOVER)}
    file = folder / "tokens.toml"
    file.write_text(token_file.entry("shop", rights, admin=True) % digest)
    own = {"SERVICE_REGISTRY_TOKENS_FILE": str(file), **(settings or {})}
    with process_cluster(folder, size=1, settings=lambda _: own, start=False) as one:
        replica = one[ALONE]
        replica.start()
        wait_until(lambda: replica.is_ready, "a replica")
        yield replica, token
