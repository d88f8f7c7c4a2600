"""`python -m bench.lookups`: what it costs a read that the registry notes its caller.

As in the gate, the work tree runs beside other code, and each turn starts new replicas.
That code is the last without these notes, or the commit in the first argument.
"""

import socket
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median, quantiles
from tempfile import TemporaryDirectory

import dns.message

from bench import gate, slices
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.load.cores import on_one_core
from bench.load.meter import cpu_s
from bench.load.stream import request
from bench.peers.consul import ConsulWords
from bench.peers.ours import as_peer, starting, with_token
from bench.peers.peer import Peer
from bench.scenarios.sides import ONE_CORE, Side, fill, writing

BEFORE = "62582a73"
TURNS = 10
SERVICES = [f"shop-{number}" for number in range(100)]
CALLERS = 10
PLAN = slices.Plan(waves=16, slices=40, connections=32)
MANY = "read of many services and callers"
# Longer than a round of the reporter, so that the sum includes its work.
LONG_PLAN = slices.Plan(waves=64, slices=200, connections=32)


def main(commit: str = BEFORE) -> None:
    """Print the ratio of the CPU time for each kind of read."""
    with TemporaryDirectory(prefix="bench-") as name:
        trees = gate.trees_of(commit, Path(name))
        turns = [_turn(trees, -1 if number % 2 else 1) for number in range(TURNS)]
    for kind in turns[0]:
        low, middle, high = quantiles([turn[kind] for turn in turns])
        print(
            f"CPU per {kind} / {commit}: {middle:.3f} (quartiles {low:.3f}, {high:.3f})"
        )


def _turn(trees: tuple[Path, Path], step: int) -> dict[str, float]:
    with ExitStack() as stack:
        data = Path(stack.enter_context(TemporaryDirectory(prefix="bench-")))
        ports = stack.enter_context(closing(ReservedPorts()))
        tokens, words = with_token(data)
        sides, name_servers = [], []
        for tree in trees[::step]:
            port, folder = ports.take(), data / tree.name
            with_dns = {"SERVICE_REGISTRY_DNS_BIND": f"{LOOPBACK}:{port}"}
            free = stack.enter_context(starting(folder, tree, 1, with_dns))
            guarded = stack.enter_context(starting(folder / "token", tree, 1, tokens))
            peer = as_peer(tree.name, free, ONE_CORE)
            sides.append(
                dict(_sides(peer, as_peer(tree.name, guarded, ONE_CORE, words)))
            )
            name_servers.append((peer, port))
        pairs = {
            kind: list(
                zip(*slices.measure([s[kind] for s in sides], PLAN), strict=True)
            )
            for kind in sides[0]
        }
        pairs[MANY] = [
            tuple(map(sum, slices.measure([s[MANY] for s in sides], LONG_PLAN)))
        ]
        pairs["DNS question"] = [
            tuple(_dns_s(*each) for each in name_servers) for _ in range(PLAN.slices)
        ]
    return {kind: median(a / b for a, b in pairs[kind]) ** step for kind in pairs}


def _sides(free: Peer, guarded: Peer) -> Iterator[tuple[str, Side]]:
    one = SERVICES[0]
    fill(free, dict.fromkeys(SERVICES, gate.INSTANCES))
    fill(guarded, {one: gate.INSTANCES})
    many = [
        request("GET", f"/services/{name}", headers=b"X-Registry-Caller: %d\r\n" % n)
        for name in SERVICES
        for n in range(CALLERS)
    ]
    yield "read", writing(free, [free.words.read(one)])
    yield "read with a token", writing(guarded, [guarded.words.read(one)])
    yield "Consul read", writing(free, [ConsulWords().read(one)])
    yield "pick", writing(free, [request("GET", f"/route/{one}")])
    yield "pick with a key", writing(free, [request("GET", f"/route/{one}?key=a")])
    yield MANY, writing(free, many)


def _dns_s(peer: Peer, port: int) -> float:
    """Return the CPU time for one slice of questions."""
    packet = dns.message.make_query(f"{SERVICES[0]}.service.consul", "A").to_wire()
    with socket.socket(type=socket.SOCK_DGRAM) as sock, on_one_core():
        sock.settimeout(10.0)
        sock.connect((LOOPBACK, port))
        before_s = cpu_s(peer.pids)
        for _ in range(PLAN.waves):
            for _ in range(PLAN.connections):
                sock.send(packet)
            for _ in range(PLAN.connections):
                sock.recv(512)
        return cpu_s(peer.pids) - before_s


if __name__ == "__main__":
    main(*sys.argv[1:])
