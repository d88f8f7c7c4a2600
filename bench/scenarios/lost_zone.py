"""How soon the instances of a lost zone leave the lists: `lost-zone`."""

import os
import signal
import socket
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from http.client import HTTPException, HTTPResponse
from pathlib import Path
from threading import Thread

import orjson

from bench.fakes.instances import FakeInstances, fake_instances, host
from bench.load.answers import body_of
from bench.load.sockets import RequestFailed, ask, ask_all, connect
from bench.peers.clients import NativeClient
from bench.peers.ours import secured
from bench.peers.peer import Peer, Server
from bench.runs.results import Figure, Outcome, cost
from bench.scenarios.filling import PER_SERVICE
from bench.scenarios.sides import ALL_CORES, setting
from bench.scenarios.stage import Stage

NAME = "lost-zone"
WORKLOAD = (
    "Three replicas with tokens and TLS check 30,000 instances by http every 10 s, "
    "with a time-out of 2 s. Half are in two large services. Packets are dropped for a "
    "few instances, then for a third of all, and then again while the leader is killed"
)
INSTANCES, QUICK_INSTANCES = 30_000, 300
INTERVAL_S, QUICK_INTERVAL_S = 10.0, 1.0
ZONES = 3
# The time of one instance depends on when its next check is due. So this many are lost,
# and the last one counts, as it does for the zone.
FEW = 30
# In intervals. The new leader must count the failures again.
KILLED_AFTER = 1.5
LONGEST_S = 100.0
LOOK_EACH_S = 0.05
# A firewall, such as docker's, remembers each connection for two minutes. With a full
# table it drops new connections of the whole machine.
TRACKED = 500_000
NO_ROOM = (
    f"room for new connections: raise net.netfilter.nf_conntrack_max to {TRACKED}, or "
    "run this within `unshare -rn`, after `ip link set lo up`"
)

AGREED = 'registry_opinions_total{result="agreed"}'
TERM = "registry_raft_term"


def run(stage: Stage) -> Outcome:
    """Lose a few instances, then a zone, then a zone and the leader."""
    with (
        fake_instances() as fakes,
        secured(setting(stage, ALL_CORES), names="*") as mine,
    ):
        if not stage.quick and _would_fill_tracking():
            return Outcome(NAME, WORKLOAD, absent=(NO_ROOM,))
        figures = tuple(_Platform(stage, mine, fakes).measure())
    return Outcome(NAME, WORKLOAD, figures=figures)


def _would_fill_tracking() -> bool:
    folder = Path("/proc/sys/net/netfilter")
    with suppress(OSError):
        if int((folder / "nf_conntrack_count").read_text()):
            return int((folder / "nf_conntrack_max").read_text()) < TRACKED
    return False


class _Lists:
    """What a client of one replica's event stream sees, until that replica ends."""

    def __init__(self, url: str, client: NativeClient) -> None:
        self.listed: set[str] = set()
        self.ever_unlisted: set[str] = set()
        sock = connect(url)
        sock.sendall(client.request("GET", "/events"))
        Thread(target=self._follow, args=(sock,), daemon=True).start()

    def _follow(self, sock: socket.socket) -> None:
        with sock, HTTPResponse(sock) as stream, suppress(OSError, HTTPException):
            stream.begin()
            for line in stream:
                event = orjson.loads(line[5:]) if line.startswith(b"data:") else {}
                if event.get("listed"):
                    self.listed.add(event["host"])
                elif "host" in event:
                    self.listed.discard(event["host"])
                    self.ever_unlisted.add(event["host"])


class _Platform:
    def __init__(self, stage: Stage, mine: Peer, fakes: FakeInstances) -> None:
        self._tell = stage.tell
        self._count = QUICK_INSTANCES if stage.quick else INSTANCES
        self._interval_s = QUICK_INTERVAL_S if stage.quick else INTERVAL_S
        self._servers = list(mine.servers)
        self._fakes = fakes
        self._client = NativeClient(mine.token)

    def measure(self) -> Iterator[Figure]:
        self._tell(f"registering {self._count:,} instances")
        registrations = [self._registration(number) for number in range(self._count)]
        ask_all(self._leader().url, registrations, at_once=128)
        lists = self._watch()
        time.sleep(self._interval_s)
        self._tell("losing a few instances")
        began_s = time.monotonic()
        self._wait_for_all_but(lists, self._lose(self._count // FEW))
        alone_s = time.monotonic() - began_s
        yield cost("one instance: time to leave the lists", alone_s, "s")
        self._wait_for_all_but(lists, self._lose(0))
        yield from self._lose_zone(lists, alone_s, kills=False)
        began_s = time.monotonic()
        self._wait_for_all_but(lists, self._lose(0))
        yield cost("zone: time to return", time.monotonic() - began_s, "s")
        if self._leader() is self._watched:
            lists = self._watch()
        yield from self._lose_zone(lists, alone_s, kills=True)

    def _lose_zone(
        self, lists: _Lists, alone_s: float, *, kills: bool
    ) -> Iterator[Figure]:
        what = "zone and leader" if kills else "zone"
        self._tell(f"losing the {what}")
        before = {server: self._metrics(server) for server in self._servers}
        lists.ever_unlisted.clear()
        self._fakes.take()
        began_s, zone = time.monotonic(), self._lose(ZONES)
        if kills:
            time.sleep(KILLED_AFTER * self._interval_s)
            self._servers.remove(leader := self._leader())
            os.kill(leader.pids[0], signal.SIGKILL)
        self._wait_for_all_but(lists, zone)
        took_s, seen = time.monotonic() - began_s, self._fakes.take()
        grown = [self._metrics(server) - before[server] for server in self._servers]
        skipped = max(0, len(zone) - sum(one[AGREED] for one in grown))
        living = len(lists.ever_unlisted - zone)
        gap_s = max(seen.gaps_s + seen.waits_s)
        yield cost(f"{what}: time to leave the lists", took_s, "s")
        yield cost(f"{what}: that time / one instance's", took_s / alone_s, "x", 2.0)
        yield cost(f"{what}: living instances that left", living, "", 0)
        yield cost(f"{what}: verdicts beyond the second opinions", skipped, "", 0)
        yield cost(f"{what}: longest gap in a living instance's checks", gap_s, "s")
        yield cost(f"{what}: elections", grown[0][TERM], "", None if kills else 0)

    def _registration(self, number: int) -> bytes:
        is_large = number % 2
        name = f"large-{number % 4}" if is_large else f"s-{number // 2 // PER_SERVICE}"
        check = {
            "path": "/health",
            "interval_seconds": self._interval_s,
            "timeout_seconds": self._interval_s / 5,
        }
        body = {"name": name, "host": host(number), "port": self._fakes.port}
        return self._client.request("POST", "/register", body | {"check": check})

    def _watch(self) -> _Lists:
        """Watch a follower, which outlives the leader."""
        leader = self._leader()
        self._watched = next(one for one in self._servers if one is not leader)
        lists = _Lists(self._watched.url, self._client)
        self._wait_for_all_but(lists, set())
        return lists

    def _lose(self, every: int) -> set[str]:
        numbers = range(0, self._count, every) if every else ()
        self._fakes.drop_packets(every)
        self._fakes.hang(numbers)
        return set(map(host, numbers))

    def _wait_for_all_but(self, lists: _Lists, lost: set[str]) -> None:
        until_s, living = time.monotonic() + LONGEST_S, self._count - len(lost)
        while len(lists.listed) != living or not lists.listed.isdisjoint(lost):
            if time.monotonic() > until_s:
                raise RequestFailed(f"lists {len(lists.listed):,} for {living:,} alive")
            time.sleep(LOOK_EACH_S)

    def _leader(self) -> Server:
        return max(
            self._servers, key=lambda one: self._metrics(one)["registry_raft_is_leader"]
        )

    def _metrics(self, server: Server) -> Counter[str]:
        text = body_of(ask(server.url, self._client.request("GET", "/metrics")))
        wanted = (AGREED, TERM, "registry_raft_is_leader")
        lines = (x.split() for x in text.decode().splitlines() if x.startswith(wanted))
        return Counter({name: int(float(value)) for name, value in lines})
