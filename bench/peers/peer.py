"""The interface of a peer: servers, and requests in their own format.

Peer
+- Server   one address, and the processes that answer there
+- Words    what a registration, a read, a heartbeat is called there
"""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Protocol

import msgspec

# The service that is read.
SERVICE = "web"
# The token of a secured peer may register and discover the services with this prefix.
TEAM = "shop-"
# Ends the name of a secured peer.
SECURED = ", token and TLS"
# Longer than any scenario: nothing ends by itself.
LONG_TTL_S = 3_600
# What all registrations have in common.
METADATA = {"version": "1.2.3", "region": "eu"}
BODY: dict[str, object] = {
    "port": 8080,
    "ttl_seconds": LONG_TTL_S,
    "health_endpoint": "",
    "metadata": METADATA,
}


def marked(marks: Mapping[str, str]) -> dict[str, object]:
    """Return the field of a registration that has these marks."""
    return {"metadata": {**METADATA, **marks}}


class NotHere(Exception):
    """A peer is not installed here, or does not answer; the text says what is missing.

    It is told as absent, and is no failure.
    """


class Server(msgspec.Struct, frozen=True):
    """One address, and the processes behind it; none where they run elsewhere."""

    url: str
    pids: tuple[int, ...] = ()


class Words(Protocol):
    """How a peer is asked. None: it has no such thing."""

    def register(self, service: str, host: str) -> bytes | None:
        """Return a registration, synced by a majority where there is one."""

    def read(self, service: str) -> bytes:
        """Return a discovery read that any server answers by itself."""

    def consistent_read(self, service: str) -> bytes | None:
        """Return a discovery read that knows of every acknowledged write."""

    def heartbeat(self, registered: bytes) -> bytes | None:
        """Return a heartbeat; ``registered`` is the answer to the registration."""


class Peer(msgspec.Struct, frozen=True):
    """Servers that hold the same. The first is the one that reads are sent to."""

    name: str
    servers: tuple[Server, ...]
    words: Words
    # To the registrations that fill it: a scenario may take them back.
    answers: list[bytes] = msgspec.field(default_factory=list)
    # What its clients must send; empty if it is open.
    token: str = ""
    # Where others use the servers, our services have a prefix, shorter leases, and
    # metadata that keeps alerts quiet.
    prefix: str = ""
    ttl_s: int = LONG_TTL_S
    marks: Mapping[str, str] = {}

    @property
    def urls(self) -> tuple[str, ...]:
        """All addresses."""
        return tuple(server.url for server in self.servers)

    @property
    def pids(self) -> tuple[int, ...]:
        """All processes of all servers."""
        return tuple(pid for server in self.servers for pid in server.pids)


class Setting(msgspec.Struct, frozen=True):
    """What a peer is opened with."""

    # For data and logs; each peer makes one of its own in it.
    folder: Path
    # That its processes are kept on.
    cores: frozenset[int]
    # URLs and programs by the name of a peer: they go before what is on PATH.
    named: Mapping[str, str]
    # The code of other versions of this project, by the name of their peer.
    trees: Mapping[str, Path] = {}
    # Our answer to the read, for those that give a constant one.
    answer: bytes = b""
    # Says in one line what the owner of the server must know.
    tell: Callable[[str], None] = print

    def own_folder(self, name: str) -> Path:
        """Make the folder of one peer."""
        folder = self.folder / name.replace(" ", "-")
        folder.mkdir(parents=True)
        return folder


# Starts a peer and ends it again. Raises NotHere.
Opening = Callable[[Setting], AbstractContextManager[Peer]]
