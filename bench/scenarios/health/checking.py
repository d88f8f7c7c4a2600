"""Clusters that check fake instances: their cost, and whether they are on time."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
import orjson

from bench.fakes.instances import FakeInstances, Seen, host
from bench.load.answers import body_of
from bench.load.meter import children_cpu_s, cpu_s, main_thread_cpu_s
from bench.load.sockets import ask
from bench.peers.clients import NativeClient
from bench.peers.ours import as_peer, starting
from bench.peers.peer import Peer
from bench.scenarios import population
from bench.scenarios.sides import ALL_CORES
from bench.scenarios.stage import Stage

INTERVAL_S, QUICK_INTERVAL_S = 10.0, 0.5
QUICK_INSTANCES = 30
TIMEOUT_S = 2.0
# With such a lease, every third check puts a renewal into the log.
TTL_INTERVALS = 9
# A check is late if it comes more than so many intervals after the one before.
LATE_INTERVALS = 1.1
# Checks are on time while at most this share is late.
LATE_SHARE = 0.01


def interval_s(stage: Stage) -> float:
    """Return the usual time between two checks of an instance."""
    return QUICK_INTERVAL_S if stage.quick else INTERVAL_S


def settings(every_s: float) -> dict[str, str]:
    """Return the settings of a replica that checks at this interval."""
    return {
        "HEALTH_CHECK_INTERVAL": str(every_s),
        "HEALTH_CHECK_TIMEOUT": str(min(TIMEOUT_S, every_s)),
    }


@contextmanager
def cluster(stage: Stage, name: str, given: Mapping[str, str]) -> Iterator[Peer]:
    """Run three durable replicas on all cores."""
    with starting(stage.folder / name, settings=given) as replicas:
        yield as_peer(name, replicas, ALL_CORES)


def register(
    peer: Peer, fakes: FakeInstances, numbers: range, every_s: float
) -> list[bytes]:
    """Register fake instances with a check; return their heartbeats."""
    check: dict[str, object] = {"health_endpoint": "/health"}
    if fakes.scheme == "https":
        check = {"checks": [{"path": "/health", "tls": True, "tls_skip_verify": True}]}
    ttl_s = round(TTL_INTERVALS * every_s)
    client = NativeClient(peer.token, ttl_s, {"port": fakes.port, **check})
    return population.register(peer, client, numbers, host_of=host)


def late_share(seen: Seen, instances: int, every_s: float) -> float:
    """Return the share of the due checks that came late or not at all."""
    never = instances - len(seen.waits_s)
    due = instances * seen.seconds / every_s
    return min(1.0, (seen.late(LATE_INTERVALS * every_s) + never) / due)


def full_tracking() -> tuple[str, ...]:
    """Return a line for the results if a firewall may be dropping new connections."""
    with suppress(OSError):
        count, most = (
            int(Path(f"/proc/sys/net/netfilter/nf_conntrack_{name}").read_text())
            for name in ("count", "max")
        )
        if count > 0.9 * most:
            return ("room for new connections: raise net.netfilter.nf_conntrack_max",)
    return ()


def leader_pid(peer: Peer) -> int:
    """Return the process of our leader, or of any replica during an election."""
    asking = NativeClient(peer.token).request("GET", "/cluster")
    for server in peer.servers:
        if orjson.loads(body_of(ask(server.url, asking)))["role"] == "leader":
            return server.pids[0]
    return peer.pids[0]


class Use(msgspec.Struct, frozen=True):
    """The CPU of one side: seconds so far, or cores in a period."""

    # All processes, including the two parts below.
    total: float
    # The leader's main thread.
    loop: float
    workers: float

    @classmethod
    def so_far(cls, peer: Peer, leader: int) -> Use:
        """Read the clocks of a peer's servers and of their children."""
        workers_s = sum(map(children_cpu_s, peer.pids))
        return cls(cpu_s(peer.pids) + workers_s, main_thread_cpu_s(leader), workers_s)

    def cores_since(self, before: Use, seconds: float) -> Use:
        """Return the cores that were used between two readings."""
        return Use(
            (self.total - before.total) / seconds,
            (self.loop - before.loop) / seconds,
            (self.workers - before.workers) / seconds,
        )


class Period(msgspec.Struct, frozen=True):
    """What the instances saw in some seconds, and the cores that this took."""

    seen: Seen
    cores: Use
    fakes_cores: float

    @property
    def rate_per_s(self) -> float:
        """The checks that were answered in a second."""
        return self.seen.checks / self.seen.seconds

    def __str__(self) -> str:
        return (
            f"{self.rate_per_s:,.0f} checks/s; cores: {self.cores.total:.3f} in all, "
            f"loop {self.cores.loop:.3f}, workers {self.cores.workers:.3f}; "
            f"fake instances {self.fakes_cores:.3f}"
        )


class Meter:
    """Measures consecutive periods of one side, from now on."""

    def __init__(self, peer: Peer, fakes: FakeInstances, leader: int) -> None:
        self._peer, self._fakes, self._leader = peer, fakes, leader
        self._use, self._fakes_s = Use(0.0, 0.0, 0.0), 0.0
        self.take()

    def take(self) -> Period:
        """End the period, and begin the next."""
        use, fakes_s = self._use, self._fakes_s
        self._use = Use.so_far(self._peer, self._leader)
        self._fakes_s = cpu_s([self._fakes.pid])
        seen = self._fakes.take()
        cores = self._use.cores_since(use, seen.seconds)
        return Period(seen, cores, (self._fakes_s - fakes_s) / seen.seconds)
