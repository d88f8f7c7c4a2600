"""CPU of a read with tokens, compared with a replica that needs none.

Both are replicas alone, on one core, and asked in turns as in `slices`. Each client
sends the token of a holder that may discover all services, as most do.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from bench.load.cores import on_one_core, pin
from bench.load.meter import CpuMeter
from bench.peers import peer
from bench.peers.peer import SERVICE, Peer
from bench.peers.words import RegistryWords
from bench.runs.results import Figure, ratio
from bench.scenarios.sides import ONE_CORE, fill
from bench.slices import INSTANCES, Server, Slice
from registry.api.access import token_file
from registry.api.access.grants import Right
from tests.support.processes.cluster import READY_S, process_cluster
from tests.support.processes.waiting import wait_until

TURNS = 5
# Slices of each turn; fewer than in `slices`, as these sides are alike.
ROUNDS = 16
FLOOR = 0.8
NAME = "reads with a token / open reads, per core"


def measure(folder: Path) -> list[Figure]:
    """Return how many reads a core does beside the open ones; nothing where unknown.

    Raises:
        RuntimeError: A read failed.
    """
    token, digest = token_file.mint()
    rights = {Right.REGISTER: ["*"], Right.DISCOVER: ["*"]}
    file = folder / "tokens.toml"
    file.write_text(token_file.entry("bench", rights, admin=False) % digest)
    settings = {"SERVICE_REGISTRY_TOKENS_FILE": str(file)}
    with (
        _replica(folder / "open", {}, RegistryWords()) as free,
        _replica(folder / "closed", settings, TokenWords(token)) as closed,
    ):
        if CpuMeter(free.pids).used_s() is None:
            return []
        servers = []
        for one in (closed, free):
            fill(one, {SERVICE: INSTANCES})
            servers.append(Server(one, one.words.read(SERVICE)))
        with on_one_core():
            turns = [_turn(servers) for _ in range(TURNS)]
    closed_us, free_us = zip(*turns, strict=True)
    return [ratio(NAME, free_us, closed_us, floor=FLOOR)]


class TokenWords(RegistryWords):
    """Our API, as the holder of a token asks."""

    def __init__(self, token: str) -> None:
        super().__init__()
        self._line = f"\r\nAuthorization: Bearer {token}\r\n".encode()

    def register(self, service: str, host: str) -> bytes | None:
        """See ``Words``."""
        asked = super().register(service, host)
        return None if asked is None else self._signed(asked)

    def read(self, service: str) -> bytes:
        """See ``Words``."""
        return self._signed(super().read(service))

    def _signed(self, request: bytes) -> bytes:
        return request.replace(b"\r\n", self._line, 1)


@contextmanager
def _replica(
    folder: Path, settings: Mapping[str, str], words: RegistryWords
) -> Iterator[Peer]:
    folder.mkdir()
    quiet = {"SERVICE_REGISTRY_LOG_LEVEL": "warning"}
    with process_cluster(
        folder, size=1, settings=lambda _: {**quiet, **settings}, start=False
    ) as alone:
        (replica,) = alone
        replica.start()
        wait_until(lambda: replica.is_ready, "a replica", deadline_s=READY_S)
        pin([replica.pid], ONE_CORE)
        yield Peer(folder.name, (peer.Server(replica.url, (replica.pid,)),), words)


def _turn(servers: list[Server]) -> list[float]:
    """Return each server's CPU time per read.

    Their slices alternate, as a machine's speed can halve within a second.
    """
    rounds = [[(one.idle(), one.asked()) for one in servers] for _ in range(ROUNDS)]
    return [_least_us(*zip(*own, strict=True)) for own in zip(*rounds, strict=True)]


def _least_us(idle: Sequence[Slice], asked: Sequence[Slice]) -> float:
    """Return the CPU time per read of the best slice."""
    idle_share = sum(s.used_s for s in idle) / sum(s.seconds for s in idle)
    return min(one.cpu_us(idle_share) for one in asked)
