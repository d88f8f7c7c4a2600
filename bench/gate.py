"""`make bench-gate`: no request may need 10 % more CPU than in the last release.

Both versions run on this machine at the same time, so the verdict does not depend on
the processor. Two processes of the same code differ by some per cent for as long as
they live (memory layout, hash seed). So each turn starts new replicas, and the median
of the turns counts.
"""

import json
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from bench import slices
from bench.gate_platform import COLD_READ, STEADY_HEARTBEAT, Platforms
from bench.load.sockets import ask_all
from bench.load.stream import NUMBER, TRACEPARENT
from bench.peers.clients import EurekaClient
from bench.peers.consul import ConsulWords
from bench.peers.ours import as_peer, starting, with_token
from bench.peers.peer import SERVICE, Peer
from bench.peers.words import TokenWords
from bench.runs.origin import machine
from bench.runs.results import Figure, Outcome, ratio
from bench.runs.screen import Screen
from bench.scenarios.filling import host
from bench.scenarios.sides import ONE_CORE, Side, fill, writing
from tests.support.api import issuer
from tests.support.processes.other_version import (
    PACKAGES,
    NoSuchVersion,
    compile_packages,
    unpack,
)
from tests.support.processes.replica import TOP
from tests.support.releases import LAST_RELEASE, RELEASES

LIMIT = 1.10
# Lower limits that keep a gain over a release. They lie between the gain and 1, far
# from both. The next release has the gain, so beside it LIMIT keeps it.
GAINS = {"0.3.0": {COLD_READ: 0.8, STEADY_HEARTBEAT: 0.8}}
# The gate ends after the least turns if each figure is this far below its limit.
# Otherwise it takes more turns, so only a steadier median can turn it red.
CLEAR = 0.05
# That median still varies. A figure this near its limit, on either side, gets the most.
NEAR = 0.02
LEAST_TURNS, MORE_TURNS, MAX_TURNS = 5, 9, 21
# A machine that stands still causes an election, which can fail a request.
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

# CPU time per request of the work tree and of the release, by the kind of request.
Turn = Mapping[str, tuple[float, float]]


def main(commit: str = RELEASES[LAST_RELEASE]) -> int:
    """Return 0 if the gate is green, 1 if it is red, 2 if it cannot measure."""
    if sys.platform != "linux":
        print("cannot compare: only Linux tells the CPU time of other processes")
        return 2
    print(machine(), flush=True)
    began_s = time.monotonic()
    with TemporaryDirectory(prefix="bench-") as name:
        folder = Path(name)
        try:
            trees = trees_of(commit, folder)
            figures = measure(lambda number: _turn(trees, folder, number))
        except (NoSuchVersion, slices.RequestFailed) as error:
            print(f"cannot compare with release {LAST_RELEASE}: {error}")
            return 2
    code = judge(figures)
    print(f"{'red' if code else 'green'} after {time.monotonic() - began_s:.0f} s")
    return code


def measure(
    take_turn: Callable[[int], Turn], release: str = LAST_RELEASE
) -> list[Figure]:
    """Take as many turns as a verdict needs. Raises RequestFailed if too many fail."""
    turns: list[Turn] = []
    failed = 0
    while len(turns) < MAX_TURNS:
        try:
            turns.append(take_turn(len(turns)))
        except slices.RequestFailed as error:
            failed += 1
            if failed > REPEATED_TURNS:
                raise
            print(f"repeating a turn: {error}", flush=True)
            continue
        print(f"turn {len(turns)} done", flush=True)
        figures = _figures(turns, release)
        if len(turns) == LEAST_TURNS and all(map(_is_clear, figures)):
            break
        if len(turns) == MORE_TURNS and not any(map(_is_near, figures)):
            break
    return _figures(turns, release)


def judge(figures: Sequence[Figure]) -> int:
    """Show the figures; return 1 if one is beyond its limit."""
    with Screen() as screen:
        screen.add(Outcome("gate", "", (), tuple(figures), ()))
    missed = [one for one in figures if one.verdict == "missed"]
    for one in missed:
        print(f"too slow: {one.name} is {one.value:.3f}; the limit is {one.floor:.2f}")
    return 1 if missed else 0


def _is_clear(one: Figure) -> bool:
    return one.floor is not None and one.value <= one.floor - CLEAR


def _is_near(one: Figure) -> bool:
    return one.floor is not None and abs(one.value - one.floor) < NEAR


def _figures(turns: Sequence[Turn], release: str) -> list[Figure]:
    return [
        ratio(
            f"CPU per {kind} / release {release}",
            [turn[kind][0] for turn in turns],
            [turn[kind][1] for turn in turns],
            floor=GAINS.get(release, {}).get(kind, LIMIT),
            better="lower",
        )
        for kind in turns[0]
    ]


def trees_of(commit: str, folder: Path) -> tuple[Path, Path]:
    """Return the work tree's code and the release's, copied and compiled alike."""
    work, release = folder / "current", folder / "release"
    unpack(commit, release)
    no_bytecode = shutil.ignore_patterns("__pycache__")
    for name in PACKAGES:
        shutil.copytree(TOP / name, work / name, ignore=no_bytecode)
    for tree in (work, release):
        compile_packages(tree)
    return work, release


def _turn(trees: tuple[Path, Path], folder: Path, number: int) -> Turn:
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
        peers = [
            (as_peer(name, three, ONE_CORE), as_peer(name, alone, ONE_CORE, words))
            for name, three, alone in started
        ]
        first, second = (dict(_sides(*pair, account)) for pair in peers)
        turn = {}
        try:
            platforms = Platforms([cluster for cluster, _ in peers], stack)
            for kind, waves in WAVES.items():
                turn[kind] = slices.cpu_us(first[kind], second[kind], waves=waves)
                platforms.read_if_cold()
            turn |= platforms.finish()
        except OSError as error:
            raise slices.RequestFailed(f"no answer: {error}") from error
        return {
            kind: (one, other) if step == 1 else (other, one)
            for kind, (one, other) in turn.items()
        }


def _add_account(tokens_file: Path) -> TokenWords:
    """Let a pod log in with a signed token. It may register only some services."""
    keys_file = tokens_file.with_name("keys.json")
    keys_file.write_text(json.dumps({"keys": [issuer.CLUSTER.jwk]}))
    rights = (f'register = "{SERVICE}-*"', 'discover = "*"')
    with tokens_file.open("a") as file:
        file.write(f'\n[[issuer]]\nurl = "{issuer.URL}"\nkeys_file = "{keys_file}"\n')
        file.write(issuer.entry('service_account = "shop/web"', *rights))
    # As long as a token of Kubernetes, and valid for longer than any turn.
    return TokenWords(issuer.CLUSTER.token(padding="x" * 400, exp=time.time() + 3_600))


def _sides(
    cluster: Peer, guarded: Peer, account: TokenWords
) -> Iterator[tuple[str, Side]]:
    """Fill the replicas of one version, and yield what they are asked.

    Requests are spread over all replicas, so it does not matter which one leads.
    """
    words = cluster.words
    for peer in (cluster, guarded):
        fill(peer, {SERVICE: INSTANCES})
    services = [f"{SERVICE}-{number}" for number in range(SERVICES)]
    beats = map(words.heartbeat, fill(cluster, dict.fromkeys(services, INSTANCES)))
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
