"""Reads, heartbeats and registrations in any protocol, and the instances they need."""

from collections.abc import Sequence
from itertools import count

from bench.launchers.waiting import wait_until
from bench.load.answers import body_of
from bench.load.sockets import ask, ask_all, try_ask
from bench.load.stream import NUMBER
from bench.peers.clients import Client
from bench.peers.peer import TEAM, Peer
from bench.scenarios.filling import PER_SERVICE, host
from bench.scenarios.stage import Stage

BEATING, QUICK_BEATING = 1_000, 64
# Registrations of new instances are spread over these services.
NEW_SERVICES = tuple(f"{TEAM}new-{number}" for number in range(1_000))
NEW_HOST = f"h{NUMBER.decode()}.test"
# Eureka's server renews its cache every 30 s.
LISTED_S = 60.0

# No two instances share an address, because the second could replace the first.
_hosts = map(host, count(1))


def read(peer: Peer, client: Client, service: str) -> bytes:
    """Register five instances; return their read, once all servers list them."""
    hosts = [next(_hosts) for _ in range(PER_SERVICE)]
    for one in hosts:
        ask(peer.urls[0], client.register(service, one))
    wait_listed(peer, client.read(service), hosts)
    return client.read(service)


def wait_listed(peer: Peer, request: bytes, names: Sequence[str]) -> None:
    """Wait until each server's answer has all these strings."""

    def lists(url: str) -> bool:
        answer = try_ask(url, request)
        body = body_of(answer) if answer else b""
        return all(f'"{name}"'.encode() in body for name in names)

    what = f"the instances at {peer.name}"
    wait_until(lambda: all(map(lists, peer.urls)), what, deadline_s=LISTED_S)


def heartbeats(
    stage: Stage, urls: Sequence[str], client: Client, prefix: str, size: int = BEATING
) -> list[bytes]:
    """Register the same instances at each of ``urls``; return their heartbeats."""
    instances = [
        (f"{prefix}-{number // PER_SERVICE}", next(_hosts))
        for number in range(QUICK_BEATING if stage.quick else size)
    ]
    registering = [client.register(*one) for one in instances]
    answers = [ask_all(url, registering) for url in urls][-1]
    return [
        client.heartbeat(*one, answer)
        for one, answer in zip(instances, answers, strict=True)
    ]


def registrations(client: Client) -> list[bytes]:
    """Return requests that register a new instance each time they are sent."""
    return [client.register(service, NEW_HOST) for service in NEW_SERVICES]
