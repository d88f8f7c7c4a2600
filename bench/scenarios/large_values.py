"""Writers of the largest values: there is no election, and nothing that lives ends."""

import os
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from typing import Any

import orjson

from bench.load.answers import body_of
from bench.load.run import as_sample, loads, numbers
from bench.load.sockets import RequestFailed, ask, ask_all, connect, receive, try_ask
from bench.load.spec import Load
from bench.load.stream import NUMBER, Stream
from bench.peers.clients import ConsulClient, NativeClient
from bench.peers.ours import secured
from bench.peers.peer import TEAM, Peer
from bench.runs.results import Outcome, cost, figure
from bench.scenarios import workload
from bench.scenarios.filling import PER_SERVICE
from bench.scenarios.growth import rss_bytes
from bench.scenarios.sides import ALL_CORES, setting
from bench.scenarios.stage import Stage
from registry.state.keys.limits import MAX_VALUE_BYTES, MIB

NAME = "large-values"
WORKLOAD = (
    "32 writers put values of 512 KiB into 1,000 keys at three replicas for a minute, "
    "which nearly fills the store. In open loops, 100 instances send a heartbeat each "
    "second, 20 sessions are renewed each second, and 20 small values are written. "
    "Leases and sessions last 10 s. There are a token and TLS; all share all cores."
)
SECONDS, QUICK_SECONDS = 60.0, 2.0
WRITERS, KEYS = 32, 1_000
INSTANCES, SESSIONS, SMALL_WRITES_PER_S = 100, 20, 20.0
# A session lives for twice its TTL.
LASTS_S, SESSION_TTL = 10, "5s"
P99_LIMIT_MS = 1_000.0
CONNECTIONS = 48
SERVICE = f"{TEAM}web"


def run(stage: Stage) -> Outcome:
    """Write at full rate beside heartbeats, renewals and small writes."""
    seconds = QUICK_SECONDS if stage.quick else SECONDS
    with (
        secured(setting(stage, ALL_CORES)) as peer,
        ThreadPoolExecutor(WRITERS) as pool,
    ):
        stage.tell(f"large values at full rate for {seconds:g} s")
        before, beside = _term(peer), _beside(stage, peer, seconds)
        with loads(*beside.values()) as running:
            until_s, turns = time.monotonic() + seconds, count()
            urls = [peer.urls[number % len(peer.urls)] for number in range(WRITERS)]
            writers = [pool.submit(_write, peer, url, turns, until_s) for url in urls]
            results = [one.result() for one in running]
        ended = _ended(peer, beside["renewals"].stream.requests)
        written, failed = map(sum, zip(*[w.result() for w in writers], strict=True))
        elections = _term(peer) - before
        memory_bytes = max(map(rss_bytes, peer.pids))
    samples = [
        as_sample(name, 0, result, None)
        for name, result in zip(beside, results, strict=True)
    ]
    figures = [
        cost("elections", elections, "", 0),
        cost("leases and sessions that ended", ended, "", 0),
        cost("failed requests", failed + sum(one.errors for one in samples), "", 0),
        *(
            cost(f"p99 of {one.side}", one.latency_us["p99"] / 1e3, "ms", P99_LIMIT_MS)
            for one in samples
        ),
        figure("large values", [written / seconds], "/s"),
        cost("memory of a replica at the end", memory_bytes / MIB, "MiB"),
    ]
    return Outcome(NAME, WORKLOAD, tuple(samples), tuple(figures))


def _beside(stage: Stage, peer: Peer, seconds: float) -> dict[str, Load]:
    def load(requests: Sequence[bytes], rate_per_s: float) -> Load:
        stream = Stream(tuple(requests), first=numbers())
        return Load(
            peer.urls, stream, CONNECTIONS, seconds, rate_per_s, is_patient=True
        )

    consul, native = ConsulClient(peer.token), NativeClient(peer.token, LASTS_S)
    create = consul.request("PUT", "/v1/session/create", {"TTL": SESSION_TTL})
    ids = [_json(one)["ID"] for one in ask_all(peer.urls[0], [create] * SESSIONS)]
    renewals = [consul.request("PUT", f"/v1/session/renew/{one}") for one in ids]
    beats = workload.heartbeats(stage, peer.urls[:1], native, SERVICE, INSTANCES)
    small = consul.put_key(f"{TEAM}small", NUMBER)
    return {
        "heartbeats": load(beats, len(beats)),
        "renewals": load(renewals, SESSIONS),
        "small writes": load([small], SMALL_WRITES_PER_S),
    }


def _write(
    peer: Peer, url: str, turns: Iterator[int], until_s: float
) -> tuple[int, int]:
    """Return how many writes have succeeded, and how many have failed."""
    client, rest = ConsulClient(peer.token), os.urandom(MAX_VALUE_BYTES - 8)
    sent = written = 0
    with connect(url) as sock:
        while time.monotonic() < until_s:
            turn, sent = next(turns), sent + 1
            key = f"{TEAM}large/{turn % KEYS}"
            sock.sendall(client.put_key(key, turn.to_bytes(8) + rest))
            with suppress(RequestFailed):
                receive(sock)
                written += 1
    return written, sent - written


def _ended(peer: Peer, renewals: Sequence[bytes]) -> int:
    """Count the sessions that are gone, and the leases that have ever expired."""
    url, client = peer.urls[0], NativeClient(peer.token)
    paths = [
        f"/services/{SERVICE}-{n}/history" for n in range(INSTANCES // PER_SERVICE)
    ]
    histories = [try_ask(url, client.request("GET", path)) or b"" for path in paths]
    assert histories[0], "the history cannot be read"
    expired = sum(history.count(b'"lease_expired"') for history in histories)
    return expired + sum(try_ask(url, renewal) is None for renewal in renewals)


def _term(peer: Peer) -> int:
    asking = NativeClient(peer.token).request("GET", "/cluster")
    return max(int(_json(ask(url, asking))["term"]) for url in peer.urls)


def _json(answer: bytes) -> Any:
    return orjson.loads(body_of(answer))
