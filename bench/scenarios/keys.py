"""Writes and reads of keys, here and at Consul.

Consul's followers forward writes and plain reads, so Consul gets these at its leader.
All other requests are spread over the three servers.
"""

from collections.abc import Sequence
from functools import partial

import msgspec

from bench.launchers.waiting import wait_until
from bench.load.sockets import ask_all, try_ask
from bench.load.stream import NUMBER
from bench.peers import consul
from bench.peers.clients import ConsulClient
from bench.peers.peer import TEAM, Opening, Peer
from bench.runs.results import Outcome
from bench.scenarios import beside
from bench.scenarios.sides import Side, pace, writing
from bench.scenarios.stage import Stage

NAME = "keys"
WORKLOAD = (
    "64 connections write new values of 256 bytes to 1,000 keys, and read one key and "
    "a tree of 10, plainly and with stale. Both sides have three durable servers, once "
    "open and once with a token and TLS. Plain reads also come from 256 connections."
)
WRITE_FLOOR, READ_FLOOR, STALE_FLOOR = 1.5, 2.0, 5.0
# More readers share a barrier. Their turns are longer, as the handshakes count.
CROWD = 256
KEYS, TREE_KEYS = 1_000, 10
VALUE = NUMBER + b"v" * 240
TREE = f"{TEAM}config/"
REPLICATED_S = 30.0


def run(stage: Stage) -> Outcome:
    """Compare open with open, and secured with secured."""
    openings: list[Opening] = [consul.cluster, partial(consul.cluster, is_secured=True)]
    return beside.outcome(stage, consul.NAME, WORKLOAD, openings, _compare, NAME)


def _compare(found: beside.Comparison) -> None:
    def at_consuls_leader(peer: Peer, requests: Sequence[bytes]) -> Side:
        urls = peer.urls if peer in found.ours else (consul.leader(peer),)
        return msgspec.structs.replace(writing(peer, requests), urls=urls)

    def writes(peer: Peer) -> Side:
        put = ConsulClient(peer.token).put_key
        puts = [put(f"{TEAM}data/{number}", VALUE) for number in range(KEYS)]
        return at_consuls_leader(peer, puts)

    def reads(target: str, peer: Peer) -> Side:
        read = ConsulClient(peer.token).request("GET", f"/v1/kv/{TREE}{target}")
        return (writing if "stale" in target else at_consuls_leader)(peer, [read])

    for peer in (*found.ours, *found.theirs):
        _fill(peer)
    measure = partial(found.measure, pace=pace(found.stage))
    measure("writes", writes, floor=WRITE_FLOOR)
    measure("reads", partial(reads, "0"), floor=READ_FLOOR)
    measure(
        f"reads, {CROWD} connections",
        partial(reads, "0"),
        pace=pace(found.stage, connections=CROWD, seconds=4.0),
        floor=READ_FLOOR,
    )
    measure("stale reads", partial(reads, "0?stale="), floor=STALE_FLOOR)
    measure("lists", partial(reads, "?recurse="), floor=READ_FLOOR)
    measure("stale lists", partial(reads, "?recurse=&stale="), floor=STALE_FLOOR)


def _fill(peer: Peer) -> None:
    client, value = ConsulClient(peer.token), VALUE.replace(NUMBER, b"0" * 16)
    puts = [client.put_key(f"{TREE}{number}", value) for number in range(TREE_KEYS)]
    ask_all(peer.urls[0], puts, at_once=1)
    last = client.request("GET", f"/v1/kv/{TREE}{TREE_KEYS - 1}?stale=")
    wait_until(
        lambda: all(try_ask(url, last) for url in peer.urls),
        f"the keys at {peer.name}",
        deadline_s=REPLICATED_S,
    )
