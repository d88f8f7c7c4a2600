"""A platform in any protocol: services of five instances, and their clients."""

import random
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

import msgspec
import orjson

from bench.load.answers import body_of
from bench.load.fleet import SPARE_FILES, Fleet, Group, allow_all_files, group
from bench.load.meter import CpuMeter
from bench.load.run import as_sample
from bench.load.sockets import FIRST_CLIENT, ask_all
from bench.load.spec import Result
from bench.peers.clients import Client, ConsulClient
from bench.peers.peer import TEAM, Peer
from bench.peers.table import opened
from bench.peers.versions import LAST
from bench.runs.results import Figure, Sample, cost, figure
from bench.scenarios.filling import PER_SERVICE, host
from bench.scenarios.sides import OURS, setting
from bench.scenarios.stage import Stage

HEARTBEAT_S, QUICK_HEARTBEAT_S = 30.0, 2.0
# As long as the round in which a replica writes down its callers, so each turn has one.
TURN_S, QUICK_TURN_S = 10.0, 0.5
TTL_S = 90
# The registry holds back a heartbeat only if its client has paused for some seconds.
PAUSE_S = 6.0
QUICK_PAUSE_S = 0.3
# 95 % of all requests.
READS_PER_BEAT = 19
# The connections that carry the reads of all callers.
READERS = 600
# The services that each service calls.
CALLED = 5
# A median of reads above this shows a queue that does not drain.
BEHIND_MS = 50.0
KINDS = ("heartbeats", "reads")
AT_ONCE = 256
SEED = 6


def service(peer: Peer, number: int) -> str:
    """Return the name of a service."""
    return f"{peer.prefix}{TEAM}{number}"


def register(
    peer: Peer,
    client: Client,
    numbers: range,
    most_clients: int | None = None,
    host_of: Callable[[int], str] = host,
) -> list[bytes]:
    """Register the instances with these numbers; return their heartbeats, shuffled.

    Heartbeat n was registered at server n modulo the servers. A fleet sends it there,
    too, which an agent of Consul needs. ``most_clients`` is as in ``beating``.
    """
    instances = [(service(peer, n // PER_SERVICE), host_of(n)) for n in numbers]
    random.Random(SEED).shuffle(instances)
    beats = [b""] * len(instances)
    step, clients = len(peer.urls), beating(beats, most_clients).clients
    requests = [client.register(*one) for one in instances]
    if isinstance(client, ConsulClient):
        # A check belongs to the address that has registered it, so name the fleet's.
        for number, request in enumerate(requests):
            line = f"\r\nX-Forwarded-For: {FIRST_CLIENT + number % clients}\r\n"
            requests[number] = request.replace(b"\r\n", line.encode(), 1)
    for first, url in enumerate(peer.urls):
        own = instances[first::step]
        answers = ask_all(url, requests[first::step], AT_ONCE)
        peer.answers.extend(map(body_of, answers))
        beats[first::step] = [
            client.heartbeat(*one, answer)
            for one, answer in zip(own, answers, strict=True)
        ]
    return beats


def allowed_clients() -> int:
    """Return how many instances can have a connection, by the limit of open files."""
    return max(1, allow_all_files() - SPARE_FILES - READERS)


def beating(beats: Sequence[bytes], most_clients: int | None = None) -> Group:
    """Give each instance its own client, as far as the limit of open files allows."""
    allowed = allowed_clients()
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


def introduce(stage: Stage, *fleets: Fleet) -> None:
    """Let each client of the first groups send a heartbeat, so the servers know it."""
    seconds = pause_s(stage)
    for clients in fleets:
        first, *others = clients.groups
        clients.start(first.clients / seconds, *[0.0] * len(others), seconds=seconds)
    for clients in fleets:
        clients.results()


def polling(peer: Peer, read: Callable[[str], bytes], services: int) -> Group:
    """Return the reads of all pairs of caller and service, shuffled.

    Each service calls five others and names itself. A pair stays with one server.
    """
    reads = []
    for caller in range(services):
        line = f"\r\nX-Registry-Caller: {service(peer, caller)}\r\n".encode()
        for called in range(caller + 1, caller + 1 + CALLED):
            request = read(service(peer, called % services))
            reads.append(request.replace(b"\r\n", line, 1))
    random.Random(SEED).shuffle(reads)
    return Group(tuple(reads), min(READERS, len(reads)))


class Turn(msgspec.Struct, frozen=True):
    """One turn of a fleet, and what it cost the servers."""

    # The result of the heartbeats, then that of the reads if there are any.
    results: list[Result]
    # Until the last answer.
    took_s: float
    # CPU time over `took_s` of each server, if it is known.
    cores: list[float]

    @property
    def errors(self) -> int:
        """How many requests failed."""
        return sum(one.errors for one in self.results)

    @property
    def rate_per_s(self) -> float:
        """The requests that succeeded in a second."""
        return sum(one.requests / one.seconds for one in self.results)

    @property
    def cpu_us(self) -> float:
        """The CPU time of all servers for each request that succeeded."""
        requests = sum(one.requests for one in self.results)
        return sum(self.cores) * self.took_s / requests * 1e6

    @property
    def fell_behind(self) -> bool:
        """Whether requests failed, or reads waited in a queue that did not drain."""
        return self.errors > 0 or self.read_ms("p50") > BEHIND_MS

    @property
    def late_ms(self) -> float:
        """The p99 of the load generator's own delay, which the latencies include."""
        return self.results[-1].late_us["p99"] / 1e3

    def read_ms(self, percentile: str) -> float:
        """Return a latency of the reads."""
        return self.results[1].latency_us[percentile] / 1e3

    def samples(self, side: str, number: int) -> list[Sample]:
        """Return a sample for each kind of request."""
        return [
            as_sample(f"{side}, {kind}", number, result, None)
            for kind, result in zip(KINDS, self.results, strict=False)
        ]


def take(peer: Peer, clients: Fleet, *rates_per_s: float, seconds: float) -> Turn:
    """Let a fleet have a turn. Raises RuntimeError if no request succeeded."""
    meters = [CpuMeter(server.pids) for server in peer.servers]
    began_s = time.perf_counter()
    clients.start(*rates_per_s, seconds=seconds)
    clients.wait()
    took_s = time.perf_counter() - began_s
    used_s = [meter.used_s() for meter in meters]
    turn = Turn(
        took_s=took_s,
        cores=[one / took_s for one in used_s if one is not None],
        results=clients.results(),
    )
    if not turn.rate_per_s:
        raise RuntimeError(f"{peer.name}: each of {turn.errors} requests failed")
    return turn


@contextmanager
def ours_and_last(stage: Stage, cores: frozenset[int]) -> Iterator[list[Peer]]:
    """Open our cluster, and the last release's if `--peer` names it."""
    names = [OURS, LAST] if LAST in stage.trees else [OURS]
    with opened(names, setting(stage, cores)) as (peers, _):
        yield peers


def count_listed(peer: Peer, read: Callable[[str], bytes], services: int) -> int:
    """Return how many instances the first server lists, in our API or Consul's."""
    reads = [read(service(peer, number)) for number in range(services)]
    bodies = [orjson.loads(body_of(one)) for one in ask_all(peer.urls[0], reads)]
    return sum(
        len(one if isinstance(one, list) else one["instances"]) for one in bodies
    )


def day(stage: Stage, peer: Peer, clients: Fleet, reads_per_beat: float) -> Turn:
    """Take a turn of a platform: a heartbeat of each instance in 30 s, and reads."""
    period_s = QUICK_HEARTBEAT_S if stage.quick else HEARTBEAT_S
    beats_per_s = len(clients.groups[0].requests) / period_s
    seconds = QUICK_TURN_S if stage.quick else TURN_S
    return take(
        peer, clients, beats_per_s, beats_per_s * reads_per_beat, seconds=seconds
    )


def kept_up(side: str, turns: Sequence[Turn]) -> str:
    """Say whether a side kept up with the load in all turns."""
    is_behind = any(turn.fell_behind for turn in turns)
    return f"{side} fell behind" if is_behind else f"{side} kept up"


def figures(side: str, turns: Sequence[Turn]) -> Iterator[Figure]:
    """Yield what the turns of a platform cost one side, and how fast it answered."""
    if turns[0].cores:
        shares = [100.0 * sum(turn.cores) for turn in turns]
        yield figure(
            f"{side}: CPU of all servers", shares, "% of a core", better="lower"
        )
    for percentile in ("p50", "p99"):
        took_ms = [turn.read_ms(percentile) for turn in turns]
        yield figure(f"{side}: reads, {percentile}", took_ms, "ms", better="lower")
    waits_ms = [turn.results[0].latency_us["p50"] / 1e3 for turn in turns]
    yield figure(f"{side}: heartbeats, p50", waits_ms, "ms", better="lower")
    late_ms = [turn.late_ms for turn in turns]
    yield figure(
        f"{side}: delay in the load generator, p99", late_ms, "ms", better="lower"
    )
    yield cost(f"{side}: requests that failed", sum(t.errors for t in turns), "", 0)
