"""Answers of DNS on one core, beside CoreDNS: `dns`.

The questions are those of a resolver: no two packets in a row are the same. Names that
are new each time show the worst case, in which nothing that is kept helps. At the end
our side gets 10,000 services, and is asked for them beside their heartbeats.
"""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count, cycle
from random import Random
from urllib.parse import urlsplit

import dns.edns
import dns.message
import dns.rcode

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.ports import LOOPBACK
from bench.load import cores
from bench.load.meter import CpuMeter, wanted_s
from bench.load.questions import ask
from bench.load.run import loads
from bench.load.spec import Load
from bench.load.stream import Stream
from bench.peers.coredns import HOSTS
from bench.peers.coredns import NAME as COREDNS
from bench.peers.peer import SERVICE, Peer, Server
from bench.peers.processes import ports
from bench.peers.table import opened
from bench.peers.words import RegistryWords
from bench.runs.results import Figure, Outcome, Sample, figure, ratio
from bench.scenarios import filling
from bench.scenarios.ratios import NO_LIMITS, per_core, rates
from bench.scenarios.sides import OURS, Turns, cpu, fill, pace, rate, setting, told
from bench.scenarios.stage import Stage

WORKLOAD = (
    "64 questions at a time over UDP, with changing cookies and letter case, for one "
    "service of 5 instances at one replica of three; servers on one core, load on "
    "another"
)
LEAST_PER_S = 20_000
NEW_NAMES = "new names"
# The rcode and the number of records of each kind of question.
EXPECTED = {
    "A": (dns.rcode.NOERROR, len(HOSTS)),
    "SRV": (dns.rcode.NOERROR, len(HOSTS)),
    NEW_NAMES: (dns.rcode.NXDOMAIN, 0),
}
# Aim and floor of our rate over that of CoreDNS.
NEW_NAMES_LIMITS = (None, 0.8)
SERVICES, QUICK_SERVICES = 10_000, 50
HEARTBEAT_EACH_S = 30
HEARTBEAT_CONNECTIONS = 600
ONE = f"{OURS}, one service beside heartbeats"
MANY = f"{OURS}, all services beside heartbeats"
QUICK_S = 0.2
_DIFFERENT_PACKETS = 256
_BIND = "SERVICE_REGISTRY_DNS_BIND"


def run(stage: Stage) -> Outcome:
    """Let both servers answer each kind of question in turns."""
    wanted, turns = pace(stage), Turns()
    seconds = QUICK_S if stage.quick else wanted.seconds
    questions = {kind: _questions(kind) for kind in EXPECTED}
    with (
        _ours(stage) as (cluster, mine),
        opened([COREDNS], setting(stage)) as (peers, absent),
        cores.on_core(cores.LOAD),
    ):
        servers = {OURS: mine} | {peer.name: peer.servers[0] for peer in peers}
        term = _term(cluster)
        for turn in range(wanted.turns):
            for kind, stream in questions.items():
                for name, server in servers.items():
                    _take(turns, f"{name}, {kind}", turn, server, kind, stream, seconds)
                    stage.tell(told(turns.samples[-1], of=wanted.turns))
        _take_many(stage, turns, cluster, mine, seconds)
        elections = _term(cluster) - term
    figures = [one for kind in EXPECTED for one in _figures(turns, kind, bool(peers))]
    many, single = turns.values(MANY, rate), turns.values(ONE, rate)
    name = f"{_services(stage):,} services in random order, beside heartbeats"
    figures += [figure(name, many, "/s"), ratio(f"{name} / one service", many, single)]
    wrong = sum(one.errors for one in turns.samples if one.side.startswith(OURS))
    figures += [
        figure("wrong or lost answers", [wrong], "", floor=0, better="lower"),
        figure("elections", [elections], "", floor=0, better="lower"),
    ]
    return Outcome("dns", WORKLOAD, tuple(turns.samples), tuple(figures), tuple(absent))


@contextmanager
def _ours(stage: Stage) -> Iterator[tuple[ProcessCluster, Server]]:
    with ports(3) as free:
        own = {
            node_id: {_BIND: f"{LOOPBACK}:{port}"}
            for node_id, port in zip("abc", free, strict=True)
        }
        folder = setting(stage).own_folder(OURS)
        with process_cluster(folder, settings=own.__getitem__) as cluster:
            cores.pin([replica.pid for replica in cluster], [cores.SERVER])
            asked = cluster.others(cluster.leader())[0]
            over_http = Peer(OURS, (Server(asked.url),), RegistryWords())
            fill(over_http, {SERVICE: len(HOSTS)})
            yield cluster, Server(f"dns://{asked.settings[_BIND]}", (asked.pid,))


def _term(cluster: ProcessCluster) -> int:
    return int(str(cluster.leader().told("term")))


def _questions(kind: str) -> Iterator[bytes]:
    if kind == NEW_NAMES:
        mark = "x" * 8
        wire = dns.message.make_query(f"{mark}.service.consul", "A").to_wire()
        head, _, tail = wire.partition(mark.encode())
        return (b"%b%08x%b" % (head, number, tail) for number in count())
    random = Random(1)
    packets = []
    for _ in range(_DIFFERENT_PACKETS):
        name = "".join(
            random.choice((letter, letter.upper()))
            for letter in f"{SERVICE}.service.consul"
        )
        cookie = dns.edns.GenericOption(dns.edns.OptionType.COOKIE, random.randbytes(8))
        packets.append(dns.message.make_query(name, kind, options=[cookie]).to_wire())
    return cycle(packets)


def _services(stage: Stage) -> int:
    return QUICK_SERVICES if stage.quick else SERVICES


def _take_many(
    stage: Stage, turns: Turns, cluster: ProcessCluster, server: Server, seconds: float
) -> None:
    """Ask for one service and for many in turns, beside the heartbeats of all."""
    services, rounds = _services(stage), pace(stage).turns
    # The replica that is asked has an instance when it has answered its registration.
    asked = [replica.url for replica in cluster if replica.pid in server.pids]
    writes = map(filling.write, range(services * filling.PER_SERVICE))
    beats = [
        *filter(None, map(RegistryWords().heartbeat, filling.register(asked, writes)))
    ]
    load = Load(
        urls=tuple(replica.url for replica in cluster),
        stream=Stream(tuple(beats)),
        connections=HEARTBEAT_CONNECTIONS,
        seconds=seconds,
        rate_per_s=len(beats) / HEARTBEAT_EACH_S,
        core=cores.LOAD,
        is_patient=True,
    )
    names = [f"{filling.service(number)}.service.consul" for number in range(services)]
    packets = [dns.message.make_query(name, "A").to_wire() for name in names]
    Random(1).shuffle(packets)
    streams = {ONE: cycle(packets[:1]), MANY: cycle(packets)}
    # The first answer for a service renders its records: these turns do not count.
    first = Turns()
    while sum(one.requests for one in first.samples) < services:
        _take(first, MANY, 0, server, "A", streams[MANY], seconds)
    for turn in range(rounds):
        for side, questions in streams.items():
            with loads(load) as (beating,):
                _take(turns, side, turn, server, "A", questions, seconds)
                beaten = beating.result()
            if beaten.errors > beaten.requests:
                raise RuntimeError(f"{side}: {beaten.errors} heartbeats failed")
            stage.tell(told(turns.samples[-1], of=rounds))


def _take(
    turns: Turns,
    side: str,
    turn: int,
    server: Server,
    kind: str,
    questions: Iterator[bytes],
    seconds: float,
) -> None:
    """Let one side have its turn. Its CPU time includes what it uses while idle."""
    meter, load_s = CpuMeter(server.pids), wanted_s([os.getpid()])
    began_s = time.perf_counter()
    port = urlsplit(server.url).port or 0
    right, wrong = ask(
        port, questions, expected=EXPECTED[kind], at_once=64, seconds=seconds
    )
    took_s = time.perf_counter() - began_s
    if not right:
        raise RuntimeError(f"{side}: each of {wrong} questions failed")
    used_s, server_s = meter.used_s(), meter.wanted_s()
    cpu_us = None if used_s is None else used_s / right * 1e6
    turns.add(
        Sample(side, turn, right, wrong, took_s, cpu_us, {}, ()),
        load_share=(wanted_s([os.getpid()]) - load_s) / took_s,
        server_share=None if server_s is None else server_s / took_s,
    )


def _figures(turns: Turns, kind: str, has_peer: bool) -> list[Figure]:
    mine, other = f"{OURS}, {kind}", f"{COREDNS}, {kind}"
    floor = None if kind == NEW_NAMES else LEAST_PER_S
    figures = [figure(f"{kind}: answers", turns.values(mine, rate), "/s", floor=floor)]
    if per_cpu_s := [1e6 / cpu_us for cpu_us in turns.values(mine, cpu)]:
        name = f"{kind}: answers per second of CPU time"
        figures.append(figure(name, per_cpu_s, "/s", floor=floor))
    figures += [
        figure(f"{side}: CPU", used_us, "us", better="lower")
        for side in (mine, other)
        if (used_us := turns.values(side, cpu))
    ]
    if has_peer:
        limits = NEW_NAMES_LIMITS if kind == NEW_NAMES else NO_LIMITS
        figures.append(rates(turns, kind, mine, other, limits))
        figures += per_core(turns, kind, mine, other, limits)
    return figures
