"""What another protocol, a token with TLS, or a new connection adds to a request."""

from collections.abc import Callable, Sequence
from functools import partial
from statistics import fmean
from typing import NamedTuple

import msgspec

from bench import slices
from bench.load.cores import never_preempt
from bench.load.sockets import ask
from bench.peers.clients import Client, ConsulClient, EurekaClient, NativeClient
from bench.peers.ours import open_and_secured
from bench.peers.peer import SECURED, TEAM, Peer
from bench.peers.raw import raw
from bench.runs.results import Figure, Outcome, figure, ratio
from bench.scenarios import workload
from bench.scenarios.sides import Side, pace, reading, setting, writing
from bench.scenarios.stage import Stage

WORKLOAD = (
    "64 connections to three replicas read a service of 5 instances, send heartbeats "
    "of 1,000 instances and register new ones: in each protocol, open and with a token "
    "and TLS, in alternating slices. Measured is the CPU time of all three replicas."
)
CONNECTIONS = 64
# In each turn.
SLICES = 4
NEW_CONNECTION_LIMIT = 1.5


class Row(NamedTuple):
    """One kind of request, and the limits of its CPU time over our open API's."""

    name: str
    client: type[Client]
    open_limit: float | None
    secured_limit: float


READS = (
    Row("read", NativeClient, None, 3),
    Row("health/service", ConsulClient, 2, 3),
    Row("eureka/apps/APP", EurekaClient, 2, 3),
)
HEARTBEATS = (
    Row("heartbeat", NativeClient, None, 2),
    Row("check/pass", ConsulClient, 2, 3),
    Row("Eureka's renewal", EurekaClient, 2, 3),
)
REGISTRATIONS = (
    Row("registration", NativeClient, None, 2),
    Row("service/register", ConsulClient, 2, 3),
)


def run(stage: Stage) -> Outcome:
    """Measure registrations last, because they make the catalogs grow."""

    def reads(peer: Peer, client: Client, service: str) -> list[bytes]:
        return [workload.read(peer, client, service)]

    def heartbeats(peer: Peer, client: Client, service: str) -> list[bytes]:
        return workload.heartbeats(stage, peer.urls[:1], client, service)

    def registrations(peer: Peer, client: Client, service: str) -> list[bytes]:
        return workload.registrations(client)

    with open_and_secured(setting(stage)) as peers:
        for peer in peers:
            never_preempt(peer.pids)
        compare = partial(_compare_rows, stage, peers)
        figures = (
            *compare(READS, reads, waves=8),
            *_new_connections(stage, peers[0]),
            *compare(HEARTBEATS, heartbeats, waves=4),
            *compare(REGISTRATIONS, registrations, waves=2),
        )
    return Outcome("protocols", WORKLOAD, figures=figures)


def _compare_rows(
    stage: Stage,
    peers: Sequence[Peer],
    rows: Sequence[Row],
    prepare: Callable[[Peer, Client, str], list[bytes]],
    *,
    waves: int,
) -> list[Figure]:
    limits = {}
    for number, row in enumerate(rows):
        for peer in peers:
            requests = prepare(peer, row.client(peer.token), f"{TEAM}web{number}")
            side = writing(peer, requests, row.name + (SECURED if peer.token else ""))
            limits[side] = row.secured_limit if peer.token else row.open_limit
    return _compare(stage, limits, slices.Plan(waves, SLICES, CONNECTIONS))


def _new_connections(stage: Stage, ours: Peer) -> list[Figure]:
    """Compare one replica with the raw responder, which is one process, too."""
    read = workload.read(ours, NativeClient(), f"{TEAM}web")
    answering = msgspec.structs.replace(setting(stage), answer=ask(ours.urls[0], read))
    with raw(answering) as responder:
        never_preempt(responder.pids)
        limits = {
            reading(responder, [read], "raw, new connection"): None,
            reading(ours, [read], "read, new connection"): NEW_CONNECTION_LIMIT,
        }
        plan = slices.Plan(2, SLICES, CONNECTIONS, reconnects=True)
        return _compare(stage, limits, plan)


def _compare(
    stage: Stage, limits: dict[Side, float | None], plan: slices.Plan
) -> list[Figure]:
    """Return each side's CPU time over the first side's, and in microseconds."""
    if stage.quick:
        plan = plan._replace(waves=1, slices=1)
    base, *others = sides = list(limits)
    stage.tell(base.name)
    total = plan.slices * pace(stage).turns
    found = slices.measure(sides, plan._replace(slices=total))
    used_us = {
        side: [fmean(its[at : at + plan.slices]) for at in range(0, total, plan.slices)]
        for side, its in zip(sides, found, strict=True)
    }
    return [
        ratio(
            f"{side.name} / {base.name}",
            used_us[side],
            used_us[base],
            floor=limits[side],
            better="lower",
        )
        for side in others
    ] + [figure(side.name, used_us[side], "us CPU", better="lower") for side in sides]
