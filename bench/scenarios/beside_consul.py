"""Reads, blocking queries and writes of Consul's clients, here and at Consul.

Consul's followers forward default reads and catalog writes. So Consul gets these at its
leader, which saves it that hop. All other requests are spread over the three servers.
"""

import re
import socket
import time
from collections.abc import Sequence
from functools import partial

import msgspec

from bench.load.answers import body_of
from bench.load.fleet import allow_all_files
from bench.load.meter import wait_quiet
from bench.load.sockets import (
    RequestFailed,
    ask,
    connect,
    connected,
    receive,
    wait_readable,
)
from bench.peers import consul
from bench.peers.clients import ConsulClient
from bench.peers.peer import TEAM, Peer
from bench.runs.results import Figure, Outcome, figure, ratio
from bench.scenarios import beside, workload
from bench.scenarios.sides import Side, pace, writing
from bench.scenarios.stage import Stage

WORKLOAD = (
    "64 connections read a service of 5 instances, pass 200 TTL checks and register "
    "new instances in the catalog; 5,000 blocking queries wait for a new instance. "
    "Both sides have three durable servers, once open and once with a token and TLS."
)
SERVICE = f"{TEAM}web"
READ_FLOOR, PASS_FLOOR, REGISTER_FLOOR = 5.0, 2.5, 1.5
BLOCKING_LIMIT = 0.5
QUERIES, QUICK_QUERIES = 5_000, 60
# Consul's agents take minutes to register 1,000.
CHECKS = 200
_INDEX = re.compile(rb"(?i)\r\nX-Consul-Index: (\d+)")


def run(stage: Stage) -> Outcome:
    """Compare open with open, and secured with secured."""
    # The servers inherit this limit.
    allow_all_files()
    openings = [consul.cluster, partial(consul.cluster, is_secured=True)]
    return beside.outcome(stage, consul.NAME, WORKLOAD, openings, _compare)


def _compare(found: beside.Comparison) -> None:
    stage = found.stage

    def at_consuls_leader(peer: Peer, requests: Sequence[bytes]) -> Side:
        urls = peer.urls if peer in found.ours else (consul.leader(peer),)
        return msgspec.structs.replace(writing(peer, requests), urls=urls)

    def reads(peer: Peer) -> Side:
        read = workload.read(peer, ConsulClient(peer.token), SERVICE)
        return at_consuls_leader(peer, [read])

    def local_reads(options: str, peer: Peer, *, gzip: bool = True) -> Side:
        read = ConsulClient(peer.token).read(SERVICE, options)
        return writing(peer, [read if gzip else read.replace(b": gzip", b": identity")])

    def passes(peer: Peer) -> Side:
        # An agent of Consul knows only the checks that were registered with it.
        urls = peer.urls[:1] if peer in found.ours else peer.urls
        client = ConsulClient(peer.token)
        return writing(peer, workload.heartbeats(stage, urls, client, SERVICE, CHECKS))

    def registrations(peer: Peer) -> Side:
        register = ConsulClient(peer.token).register_in_catalog
        new = [register(one, workload.NEW_HOST) for one in workload.NEW_SERVICES]
        return at_consuls_leader(peer, new)

    measure = partial(found.measure, pace=pace(stage))
    cached = partial(local_reads, "&cached=")
    measure("reads", reads, floor=READ_FLOOR)
    measure("stale reads", partial(local_reads, "&stale="), floor=READ_FLOOR)
    measure("cached reads", cached, floor=READ_FLOOR)
    # Consul compresses each answer again, so this is its cheapest read.
    measure("cached reads, no gzip", partial(cached, gzip=False), floor=READ_FLOOR)
    for mine, other in found.pairs:
        found.figures += _blocking_queries(stage, mine, other)
    measure("TTL passes", passes, floor=PASS_FLOOR)
    measure("catalog/register", registrations, floor=REGISTER_FLOOR)


def _blocking_queries(stage: Stage, mine: Peer, other: Peer) -> list[Figure]:
    count = QUICK_QUERIES if stage.quick else QUERIES
    what = f"{count:,} blocking queries"
    stage.tell(f"{what}: {mine.name}")
    with connected(mine.urls, count) as here, connected(other.urls, count) as there:
        # The first turn does not count: it also receives the session tickets of TLS.
        _, *turns = [
            (_answered_ms(mine, here, turn), _answered_ms(other, there, turn))
            for turn in range(1 + pace(stage).turns)
        ]
    mine_ms, other_ms = zip(*turns, strict=True)
    name = f"{what}: {mine.name} / {other.name}"
    return [
        ratio(name, mine_ms, other_ms, floor=BLOCKING_LIMIT, better="lower"),
        figure(f"{what}: {mine.name}", mine_ms, "ms", better="lower"),
        figure(f"{what}: {other.name}", other_ms, "ms", better="lower"),
    ]


def _answered_ms(peer: Peer, sockets: Sequence[socket.socket], turn: int) -> float:
    """Return the time from sending a change until every socket has its answer.

    The answers are read and checked after the clock has stopped, so that this process
    leaves the cores to the servers.
    """
    client, host = ConsulClient(peer.token), f"added-{turn}.test"
    for number, url in enumerate(peer.urls):
        index = int(_INDEX.findall(ask(url, client.read(SERVICE, "&stale=")))[0])
        query = client.read(SERVICE, f"&stale=&index={index}&wait=300000ms")
        for sock in sockets[number :: len(peer.urls)]:
            sock.sendall(query)
    with connect(peer.urls[0]) as writer:
        wait_quiet(peer.pids)
        began_s = time.perf_counter()
        writer.sendall(client.register_in_catalog(SERVICE, host))
        wait_readable(sockets)
        took_s = time.perf_counter() - began_s
        receive(writer)
    if not all(host.encode() in body_of(receive(sock)) for sock in sockets):
        raise RequestFailed(f"{peer.name} answered a blocking query without the change")
    return took_s * 1e3
