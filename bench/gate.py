"""`make bench-gate`: compares the CPU per request with that of the last release.

Both versions run on this machine at the same time, so the verdict does not depend on
the processor. Two processes of the same code differ by some per cent for as long as
they live (memory layout, hash seed). So each turn starts new replicas. ``gate_limits``
judges the turns.
"""

import json
import shutil
import sys
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import pairwise
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from bench import slices
from bench.gate_limits import (
    MAX_TURNS,
    RATIOS,
    STEP_LIMIT,
    TOTAL_LIMIT,
    Rows,
    Verdict,
    limit,
    recorded,
    verdict,
)
from bench.gate_platform import COLD_READ, STEADY_HEARTBEAT, Platforms
from bench.gate_proxy import PROXIED_CALL, proxied_us
from bench.launchers import issuer
from bench.launchers.cluster import ProcessCluster
from bench.launchers.other_version import (
    PACKAGES,
    NoSuchVersion,
    compile_packages,
    unpack,
)
from bench.launchers.releases import LAST_RELEASE, RELEASES
from bench.launchers.replica import TOP
from bench.load.answers import body_of
from bench.load.sockets import NoLeader, RequestFailed, ask_all
from bench.load.stream import NUMBER, TRACEPARENT
from bench.peers.clients import EurekaClient
from bench.peers.consul import ConsulWords
from bench.peers.ours import as_peer, starting, with_token
from bench.peers.peer import SERVICE, Peer
from bench.peers.versions import BASELINE
from bench.peers.words import RegistryWords
from bench.runs.origin import machine
from bench.scenarios.filling import host
from bench.scenarios.sides import ONE_CORE, Side, writing

# A machine that stands still causes a time-out or an election. No other failure of a
# turn is tried again.
STALLS = (NoLeader, TimeoutError)
REPEATED_TURNS = 2
INSTANCES = 5
# That heartbeats and registrations are spread over.
SERVICES = 40
# The requests of a slice on each connection; a slice takes 10 to 25 ms.
WAVES = {
    "read": 4,
    "read with a new traceparent": 3,
    "read with a token": 12,
    "read by a ServiceAccount": 8,
    "Consul read": 1,
    "heartbeat": 3,
    "Eureka heartbeat": 1,
    "registration": 2,
    "registration by a ServiceAccount": 4,
}
# All requests, in the order in which a turn finishes them.
KINDS = (*WAVES, COLD_READ, STEADY_HEARTBEAT, PROXIED_CALL)

# Takes the turn with this number, and measures at least these requests. Returns the
# newer version's CPU for each, divided by the older one's.
TakeTurn = Callable[[int, Collection[str]], Mapping[str, float]]


def main(release: str | None = None) -> int:
    """Judge the work tree, or print the row of ``RATIOS`` for a release.

    Return 0 if the gate is green, 1 if it is red, 2 if it cannot measure.
    """
    if sys.platform != "linux":
        print("cannot compare: only Linux tells the CPU time of other processes")
        return 2
    if release is None and LAST_RELEASE not in RATIOS:
        print(
            f"cannot compare: RATIOS needs the row of `gate --release {LAST_RELEASE}`"
        )
        return 2
    print(machine(), flush=True)
    began_s = time.monotonic()
    former = {new: old for old, new in pairwise(RELEASES)}
    partner = former[release] if release else LAST_RELEASE
    with TemporaryDirectory(prefix="bench-") as name:
        folder = Path(name)
        try:
            trees = trees_of(RELEASES[partner], folder, release and RELEASES[release])
            take_turn = partial(_turn, trees, folder)
            if release:
                print(f'"{release}": {json.dumps(measure_row(take_turn), indent=4)},')
                return 0
            code = judge(take_turn, RATIOS)
        except (NoSuchVersion, RequestFailed, OSError) as error:
            print(f"cannot compare with release {partner}: {error}")
            return 2
    print(f"{'red' if code else 'green'} after {time.monotonic() - began_s:.0f} s")
    return code


def judge(take_turn: TakeTurn, rows: Rows) -> int:
    """Take turns until each request has a verdict; return 1 if one is too slow."""

    def verdict_of(kind: str, ratios: Sequence[float]) -> Verdict | None:
        return verdict(ratios, limit(kind, rows))

    found = _measure(take_turn, lambda *request: verdict_of(*request) is not None)
    verdicts = {kind: verdict_of(kind, ratios) for kind, ratios in found.items()}
    print(f"{'CPU per':34}{'/ ' + LAST_RELEASE:>9}{'/ ' + BASELINE:>9}")
    print(f"{'(at most)':34}{STEP_LIMIT:9.3f}{TOTAL_LIMIT:9.3f}")
    for kind, ratios in found.items():
        step, turns = median(ratios), " ".join(f"{one:.2f}" for one in ratios)
        total = step * recorded(kind, rows)
        print(f"{kind:34}{step:9.3f}{total:9.3f}  {verdicts[kind]}: {turns}")
    return int(Verdict.TOO_SLOW in verdicts.values())


def measure_row(take_turn: TakeTurn) -> dict[str, float]:
    """Take the most turns, because a row's error stays in all later products."""
    found = _measure(take_turn, lambda _, ratios: len(ratios) == MAX_TURNS)
    return {kind: round(median(ratios), 3) for kind, ratios in found.items()}


def _measure(
    take_turn: TakeTurn, is_enough: Callable[[str, Sequence[float]], bool]
) -> dict[str, list[float]]:
    found: dict[str, list[float]] = {kind: [] for kind in KINDS}
    taken = stalled = 0
    while wanted := [kind for kind in KINDS if not is_enough(kind, found[kind])]:
        try:
            turn = take_turn(taken, wanted)
        except STALLS as error:
            stalled += 1
            if stalled > REPEATED_TURNS:
                raise
            print(f"repeating a turn: {error}", flush=True)
            continue
        for kind in wanted:
            found[kind].append(turn[kind])
        taken += 1
        print(f"turn {taken} done, for {len(wanted)} of the requests", flush=True)
    return found


def trees_of(commit: str, folder: Path, newer: str | None = None) -> tuple[Path, Path]:
    """Return the work tree's code and the release's, copied and compiled alike.

    The commit ``newer`` takes the place of the work tree.
    """
    work, release = folder / "current", folder / "release"
    unpack(commit, release)
    if newer:
        unpack(newer, work)
    else:
        no_bytecode = shutil.ignore_patterns("__pycache__")
        for name in PACKAGES:
            shutil.copytree(TOP / name, work / name, ignore=no_bytecode)
    for tree in (work, release):
        compile_packages(tree)
    return work, release


def _turn(
    trees: tuple[Path, Path], folder: Path, number: int, wanted: Collection[str]
) -> dict[str, float]:
    # In every other turn the release starts first and is asked first.
    step = -1 if number % 2 else 1
    with ExitStack() as stack:
        data = Path(stack.enter_context(TemporaryDirectory(dir=folder)))
        settings, words = with_token(data)
        account = _add_account(Path(settings["SERVICE_REGISTRY_TOKENS_FILE"]))
        started = [
            (
                tree.name,
                stack.enter_context(starting(data / tree.name, tree)),
                stack.enter_context(
                    starting(data / f"{tree.name}-token", tree, 1, settings)
                ),
            )
            for tree in trees[::step]
        ]
        for name, *clusters in started:
            stack.callback(_demand_running, name, clusters)
        peers = [
            (as_peer(name, three, ONE_CORE), as_peer(name, alone, ONE_CORE, words))
            for name, three, alone in started
        ]
        of_replicas = set(wanted) - {PROXIED_CALL}
        used_us = _cpu_us(peers, account, of_replicas, stack)
        if PROXIED_CALL in wanted:
            versions = zip(trees[::step], (three for three, _ in peers), strict=True)
            used_us[PROXIED_CALL] = proxied_us(list(versions), data)
        return {kind: (one / other) ** step for kind, (one, other) in used_us.items()}


def _demand_running(name: str, clusters: Sequence[ProcessCluster]) -> None:
    """A replica that crashes causes an election, too. That must not pass as a stall."""
    if not all(replica.is_running for cluster in clusters for replica in cluster):
        raise RequestFailed(f"{name} lost a replica")


def _cpu_us(
    peers: Sequence[tuple[Peer, Peer]],
    account: RegistryWords,
    wanted: Collection[str],
    stack: ExitStack,
) -> dict[str, tuple[float, float]]:
    """Stop after the last wanted request.

    No earlier one is left out, because a request's cost depends on the catalog and the
    caches that those before it leave behind.
    """
    first, second = (dict(_sides(*pair, account)) for pair in peers)
    platforms = Platforms([cluster for cluster, _ in peers], stack)
    used_us = {}
    for kind, waves in WAVES.items():
        used_us[kind] = slices.cpu_us(first[kind], second[kind], waves=waves)
        if used_us.keys() >= set(wanted):
            return used_us
        platforms.read_if_cold()
    return used_us | platforms.finish()


def _add_account(tokens_file: Path) -> RegistryWords:
    """Let a pod log in with a signed token. It may register only some services."""
    keys_file = tokens_file.with_name("keys.json")
    keys_file.write_text(json.dumps({"keys": [issuer.CLUSTER.jwk]}))
    rights = (f'register = "{SERVICE}-*"', 'discover = "*"')
    with tokens_file.open("a") as file:
        file.write(f'\n[[issuer]]\nurl = "{issuer.URL}"\nkeys_file = "{keys_file}"\n')
        file.write(issuer.entry('service_account = "shop/web"', *rights))
    # As long as a token of Kubernetes, and valid for longer than any turn.
    return RegistryWords(
        token=issuer.CLUSTER.token(padding="x" * 400, exp=time.time() + 3_600)
    )


def _fill(peer: Peer, services: Sequence[str]) -> list[bytes]:
    new = [peer.words.register(s, host(n)) for s in services for n in range(INSTANCES)]
    return list(map(body_of, ask_all(peer.urls[0], list(filter(None, new)))))


def _sides(
    cluster: Peer, guarded: Peer, account: RegistryWords
) -> Iterator[tuple[str, Side]]:
    """Fill the replicas of one version, and yield what they are asked.

    Requests are spread over all replicas, so it does not matter which one leads.
    """
    words = cluster.words
    for peer in (cluster, guarded):
        _fill(peer, [SERVICE])
    services = [f"{SERVICE}-{number}" for number in range(SERVICES)]
    beats = map(words.heartbeat, _fill(cluster, services))
    node = f"node-{NUMBER.decode()}"
    new = [words.register(name, node) for name in services]
    signed = [account.register(name, node) for name in services]
    eureka = EurekaClient()
    apps = [(f"app-{number}", host(number)) for number in range(SERVICES)]
    ask_all(cluster.urls[0], [eureka.register(*app) for app in apps])
    renewals = [eureka.heartbeat(*app, b"") for app in apps]
    read = words.read(SERVICE)
    traced = read.removesuffix(b"\r\n") + TRACEPARENT + b"\r\n"
    yield "read", writing(cluster, [read])
    yield "read with a new traceparent", writing(cluster, [traced])
    yield "read with a token", writing(guarded, [guarded.words.read(SERVICE)])
    yield "read by a ServiceAccount", writing(guarded, [account.read(SERVICE)])
    yield "Consul read", writing(cluster, [ConsulWords().read(SERVICE)])
    yield "heartbeat", writing(cluster, list(filter(None, beats)))
    yield "Eureka heartbeat", writing(cluster, renewals)
    yield "registration", writing(cluster, list(filter(None, new)))
    yield "registration by a ServiceAccount", writing(guarded, [*filter(None, signed)])
