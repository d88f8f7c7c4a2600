"""The benefit of balancing when one instance is weaker than the others: `routing`.

Calls come in an open loop at a rate that the weak one's equal share is too much for.
Round robin gives it that share all the same; policies that go by calls under way see
its queue. Breakers are disabled: nothing fails, and only the balancing is measured.
"""

import orjson

from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.load import cores, sockets
from bench.load.stream import request
from bench.peers.peer import LONG_TTL_S, Peer
from bench.peers.slow_service import slow_services
from bench.peers.table import opened_one
from bench.runs.results import Figure, Outcome, figure, ratio
from bench.scenarios.caller import share_of
from bench.scenarios.calling import Calls, take
from bench.scenarios.sides import OURS, Turns, cpu, p99_us, setting, told
from bench.scenarios.stage import Stage

NAME = "routing"
WORKLOAD = (
    "192 calls/s to four instances that take 25 ms for each, of which one serves a "
    "single call at a time: pick with lease=1 at one replica of three, call, report; "
    "replicas on one core, caller and instances on another"
)
SERVICE = "uneven"
INSTANCES = 4
HOLD_MS = 25.0
# A quarter of it is a fifth more than one call at a time of 25 ms. Faster calls at a
# higher rate would find the limit of a replica beside neighbours: a pick and a report
# are
# most of a millisecond of its CPU there.
RATE_PER_S = 192.0
EQUAL = "round_robin"
BY_LOAD = ("least_connections", "p2c")
FLOOR = 3.0
TURNS, SECONDS = 3, 6.0
DISABLED = {"breaker": {"mode": "disabled"}}


def run(stage: Stage) -> Outcome:
    """Compare the p99 of calls under each policy with that under round robin."""
    turns, calls = Turns(), {name: list[dict[int, int]]() for name in (EQUAL, *BY_LOAD)}
    count, seconds = (1, 1.0) if stage.quick else (TURNS, SECONDS)
    with (
        opened_one(OURS, setting(stage)) as mine,
        slow_services(INSTANCES, HOLD_MS, cores.LOAD) as ports,
    ):
        _register(mine.urls[0], ports)
        for turn in range(count):
            for name in calls:
                wanted = Calls(_pick(mine, name), RATE_PER_S, seconds)
                called = take(turns, name, mine.servers[0], wanted, turn)
                calls[name].append(called)
                stage.tell(told(turns.samples[-1], of=count))
    shares = {name: share_of(found, ports[0]) for name, found in calls.items()}
    return Outcome(
        scenario=NAME,
        workload=WORKLOAD,
        samples=tuple(turns.samples),
        figures=tuple(_figures(turns, shares)),
        absent=(),
    )


def _register(url: str, ports: list[int]) -> None:
    """Register all at the replica that picks, which has them when it has answered."""
    for port in ports:
        one = {"name": SERVICE, "host": LOOPBACK, "port": port}
        one |= {"ttl_seconds": LONG_TTL_S}
        reply = ask(url, "/register", method="POST", body=one)
        assert reply.status == 200, reply.body
    reply = ask(url, f"/services/{SERVICE}/policy", method="PUT", body=DISABLED)
    assert reply.status in (200, 201), reply.body


def _pick(mine: Peer, name: str) -> bytes:
    """Return the request for a pick by a policy, after it was answered so."""
    pick = request("GET", f"/route/{SERVICE}?lease=1&policy={name}")
    response = sockets.ask(mine.urls[0], pick)
    document = orjson.loads(response.partition(b"\r\n\r\n")[2])
    assert document["policy"] == name, document
    _end(mine.urls[0], document["pick"])
    return pick


def _end(url: str, pick: str) -> None:
    """End the lease of the pick that only looked."""
    body = {"pick": pick, "outcome": "cancelled"}
    assert ask(url, "/report", method="POST", body=body).status == 202


def _figures(turns: Turns, shares: dict[str, list[float]]) -> list[Figure]:
    equal = turns.values(EQUAL, p99_us)
    found = [
        ratio(
            f"p99 of calls, {EQUAL} / {name}",
            equal,
            turns.values(name, p99_us),
            floor=FLOOR,
        )
        for name in BY_LOAD
    ]
    for name, share in shares.items():
        p99_ms = [value / 1000 for value in turns.values(name, p99_us)]
        found.append(figure(f"p99 of calls, {name}", p99_ms, "ms", better="lower"))
        found.append(figure(f"calls to the weak one, {name}", share, "% of all"))
        if used := turns.values(name, cpu):
            what = f"CPU of the replica for a pick and a report, {name}"
            found.append(figure(what, used, "us", better="lower"))
    return found
