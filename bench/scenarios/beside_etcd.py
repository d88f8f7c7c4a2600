"""Registrations with a token and TLS, beside the puts of etcd with TLS."""

from bench.peers import etcd
from bench.peers.clients import NativeClient
from bench.peers.peer import Peer
from bench.runs.results import Outcome
from bench.scenarios import beside
from bench.scenarios.sides import Side, pace, writing
from bench.scenarios.stage import Stage
from bench.scenarios.workload import NEW_HOST, NEW_SERVICES, registrations

WORKLOAD = (
    "256 connections register new instances of 1,000 services at three durable "
    "replicas, open and with a token and TLS. Three members of etcd get JSON puts over "
    "TLS, without authentication. Neither side has TLS between its servers."
)
FLOOR = 1.5


def run(stage: Stage) -> Outcome:
    """Compare the rates."""
    return beside.outcome(stage, etcd.NAME, WORKLOAD, [etcd.etcd_tls], _compare)


def _compare(found: beside.Comparison) -> None:
    def side_of(peer: Peer) -> Side:
        if peer in found.ours:
            return writing(peer, registrations(NativeClient(peer.token)))
        puts = [peer.words.register(service, NEW_HOST) for service in NEW_SERVICES]
        return writing(peer, list(filter(None, puts)))

    wanted = pace(found.stage, connections=256)
    found.measure("registrations", side_of, wanted, floor=FLOOR)
