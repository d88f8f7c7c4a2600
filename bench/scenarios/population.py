"""A platform in any protocol: services of five instances, and their clients."""

import random
from collections.abc import Sequence

from bench.load.answers import body_of
from bench.load.fleet import SPARE_FILES, Fleet, Group, allow_all_files, group
from bench.load.sockets import ask_all
from bench.peers.clients import Client
from bench.peers.peer import TEAM, Peer
from bench.scenarios.filling import PER_SERVICE, host
from bench.scenarios.stage import Stage

HEARTBEAT_S = 30.0
TTL_S = 90
# The registry holds back a heartbeat only if its client has paused for some seconds.
PAUSE_S = 6.0
QUICK_PAUSE_S = 0.3
# 95 % of all requests.
READS_PER_BEAT = 19
# The connections that carry the reads of all callers.
READERS = 600
AT_ONCE = 256
SEED = 6


def service(peer: Peer, number: int) -> str:
    """Return the name of a service."""
    return f"{peer.prefix}{TEAM}{number}"


def register(peer: Peer, client: Client, numbers: range) -> list[bytes]:
    """Register the instances with these numbers; return their heartbeats, shuffled.

    Heartbeat n was registered at server n modulo the servers. A fleet sends it there,
    too, which an agent of Consul needs.
    """
    instances = [(service(peer, n // PER_SERVICE), host(n)) for n in numbers]
    random.Random(SEED).shuffle(instances)
    beats = [b""] * len(instances)
    step = len(peer.urls)
    for first, url in enumerate(peer.urls):
        own = instances[first::step]
        answers = ask_all(url, [client.register(*one) for one in own], AT_ONCE)
        peer.answers.extend(map(body_of, answers))
        beats[first::step] = [
            client.heartbeat(*one, answer)
            for one, answer in zip(own, answers, strict=True)
        ]
    return beats


def beating(beats: Sequence[bytes], most_clients: int | None = None) -> Group:
    """Give each instance its own client, as far as the limit of open files allows."""
    allowed = max(1, allow_all_files() - SPARE_FILES - READERS)
    return group(beats, min(allowed, most_clients or allowed))


def sharing(beats: Group) -> tuple[str, ...]:
    """Return a line for the results if instances have to share connections."""
    if beats.clients == len(beats.requests):
        return ()
    pause_s = HEARTBEAT_S * beats.clients / len(beats.requests)
    return (
        f"a connection for each of {len(beats.requests):,} instances: they share "
        f"{beats.clients:,}, and each of these sends a heartbeat every {pause_s:.1f} s",
    )


def pause_s(stage: Stage) -> float:
    """Return the least time between two heartbeats of a client."""
    return QUICK_PAUSE_S if stage.quick else PAUSE_S


def introduce(stage: Stage, clients: Fleet) -> None:
    """Let each client of the first group send a heartbeat, so the servers know it."""
    seconds = pause_s(stage)
    first, *others = clients.groups
    clients.run(first.clients / seconds, *[0.0] * len(others), seconds=seconds)
