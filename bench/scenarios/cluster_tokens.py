"""Reads with the cluster's tokens, beside those of the file: `cluster-tokens`.

Two processes differ by more than the target allows, so one replica serves both sides.
"""

from collections import defaultdict
from collections.abc import Iterator
from operator import truediv
from pathlib import Path
from statistics import median

import orjson

from bench import slices
from bench.launchers.waiting import wait_until
from bench.load.answers import body_of
from bench.load.sockets import ask_all, try_ask
from bench.load.stream import request
from bench.peers.ours import NAME, as_peer, starting
from bench.peers.peer import SERVICE, Peer
from bench.peers.words import RegistryWords
from bench.runs.results import Figure, Outcome, figure
from bench.scenarios.sides import ONE_CORE, fill, writing
from bench.scenarios.stage import Stage
from registry.http.access import token_file
from registry.http.access.grants import Permission

WORKLOAD = (
    "One replica has 4 or 10,000 tokens in its file, and as many with an expiry in the "
    "cluster. 32 connections use all of them to read a service of 5 instances; the two "
    "kinds take turns in short slices. The replica on one core, the load on another"
)
COUNTS, QUICK_COUNTS = (4, 10_000), (4,)
PATH = f"/services/{SERVICE}"
# Their headers. The read of a client that follows policies is never cached.
READS = {"cached read": b"", "uncached read": b"X-Registry-Policies: 1\r\n"}
PLAN = slices.Plan(waves=1, slices=400, connections=slices.CONNECTIONS)
TURNS = 6
INSTANCES = 5
LIMIT = 1.03


def run(stage: Stage) -> Outcome:
    """Measure each read with each number of tokens."""
    figures: list[Figure] = []
    for count in QUICK_COUNTS if stage.quick else COUNTS:
        stage.tell(f"{count:,} tokens: preparing")
        file = stage.folder / f"{count}.toml"
        admin, digest = token_file.mint()
        file.write_text(token_file.entry("ops", {}, admin=True, backup=True) % digest)
        settings = {"SERVICE_REGISTRY_TOKENS_FILE": str(file)}
        with starting(stage.folder / str(count), size=1, settings=settings) as cluster:
            peer = as_peer(NAME, cluster, ONE_CORE, RegistryWords(token=admin))
            fill(peer, {SERVICE: INSTANCES})
            # Each creation searches the file, so the file grows last. Its administrator
            # does not read, and neither does one token of the cluster.
            secrets = {
                "cluster": _create(peer, admin, count)[1:],
                "file": _add_to_file(peer, file, count - 1),
            }
            for read, headers in READS.items():
                what = f"{read}, {count:,} tokens"
                figures += _compare(stage, peer, what, headers, secrets)
    return Outcome("cluster-tokens", WORKLOAD, (), tuple(figures), ())


def _add_to_file(peer: Peer, file: Path, count: int) -> list[str]:
    minted = [token_file.mint() for _ in range(count)]
    rights = {Permission.DISCOVER: [SERVICE]}
    entries = (
        token_file.entry(f"old-{number}", rights, admin=False) % digest
        for number, (_, digest) in enumerate(minted)
    )
    file.write_text(file.read_text() + "".join(entries))
    read = request("GET", PATH, headers=_login(minted[-1][0]))
    wait_until(
        lambda: bool(try_ask(peer.urls[0], read)), "the file's tokens", deadline_s=60
    )
    return [secret for secret, _ in minted]


def _create(peer: Peer, admin: str, count: int) -> list[str]:
    fields = {"discover": [SERVICE], "expires_seconds": 90 * 86_400}
    bodies = (orjson.dumps({"name": f"new-{n}", **fields}) for n in range(count))
    asked = [request("POST", "/tokens", one, headers=_login(admin)) for one in bodies]
    return [
        orjson.loads(body_of(one))["secret"] for one in ask_all(peer.urls[0], asked)
    ]


def _login(secret: str) -> bytes:
    return f"Authorization: Bearer {secret}\r\n".encode()


def _compare(
    stage: Stage, peer: Peer, what: str, headers: bytes, secrets: dict[str, list[str]]
) -> Iterator[Figure]:
    sides = [
        writing(
            peer,
            [request("GET", PATH, headers=_login(one) + headers) for one in own],
            kind,
        )
        for kind, own in secrets.items()
    ]
    # In turns, or a cache that overflows would keep only the second side's requests.
    pairs = zip(*(side.requests for side in sides), strict=True)
    ask_all(peer.urls[0], [one for pair in pairs for one in pair])
    plan = PLAN._replace(slices=2) if stage.quick else PLAN
    ratios, used_us = [], defaultdict[str, list[float]](list)
    for turn in range(1 if stage.quick else stage.turns or TURNS):
        stage.tell(f"{what}: turn {turn + 1}")
        step = -1 if turn % 2 else 1
        cluster_us, file_us = slices.measure(sides[::step], plan)[::step]
        ratios.append(median(map(truediv, cluster_us, file_us, strict=True)))
        used_us["cluster"].append(median(cluster_us))
        used_us["file"].append(median(file_us))
    yield figure(f"{what}: cluster / file", ratios, "x", floor=LIMIT, better="lower")
    for kind, values in used_us.items():
        yield figure(f"CPU per {what}: {kind}", values, "us", better="lower")
