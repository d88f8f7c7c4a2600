"""The latency of reads during attacks, and the bound of the catalog."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from statistics import median

import orjson
import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.http import ask, metric
from bench.load.run import loads, run
from bench.load.stream import request
from bench.scenarios import filling
from registry.state.catalog.limits import MAX_SERVICES
from tests.support.attacks import guarded_replica, guesses, half_requests, steady
from tests.support.processes.duties import heartbeat, listed, register

pytestmark = [pytest.mark.e2e, pytest.mark.soak]

ROUNDS = 5
ROUND_S = 4.0
READS_PER_S = 200.0
MAX_TIMES = 2.0
AT_MOST_S = 60.0


@contextmanager
def guessed_tokens(url: str) -> Iterator[None]:
    """Send guesses until the end of the block."""
    with loads(guesses(url, AT_MOST_S)):
        yield


@pytest.mark.parametrize("attack", [half_requests, guessed_tokens])
def test_attacks_at_most_double_the_latency_of_reads(
    attack: Callable[[str], AbstractContextManager[object]],
    tmp_path: Path,
    tell: Callable[[str], None],
) -> None:
    calm_us, beside_us = [], []
    with guarded_replica(tmp_path) as (replica, token):
        reads = steady(replica.url, token, READS_PER_S, ROUND_S)
        for _ in range(ROUNDS):
            calm_us.append(run(reads)[0].latency_us["p99"])
            with attack(replica.url):
                beside_us.append(run(reads)[0].latency_us["p99"])
    times = median(b / c for b, c in zip(beside_us, calm_us, strict=True))
    tell(
        f"p99 of reads {median(beside_us) / 1e3:.1f} ms beside them, "
        f"{median(calm_us) / 1e3:.1f} ms without: {times:.2f} x"
    )

    assert times <= MAX_TIMES


def test_number_of_service_names_is_bounded(
    cluster: ProcessCluster, tell: Callable[[str], None]
) -> None:
    leader = cluster.leader()
    url, term = leader.url, leader.told("term")
    service_id = register(url, "web", "10.0.0.1", 80)

    def named(number: int) -> bytes:
        body = {"name": f"name-{number}", "host": "10.0.0.9", "port": 80}
        return request("POST", "/register", orjson.dumps(body))

    answers = filling.register([url], map(named, range(MAX_SERVICES - 1)))
    assert len(answers) == MAX_SERVICES - 1
    one_more = {"name": f"name-{MAX_SERVICES}", "host": "10.0.0.9", "port": 80}
    refused = ask(url, "/register", method="POST", body=one_more)

    assert (refused.status, refused["code"]) == (507, "too_many_services")
    assert heartbeat(url, service_id).status == 200
    again = register(url, "web", "10.0.0.2", 80)
    assert listed(url, "web") == {service_id, again}
    # Its family of names has not grown, so it gets the reserve.
    other = register(url, "basket", "10.0.0.3", 80)
    assert listed(url, "basket") == {other}
    assert {replica.told("term") for replica in cluster} == {term}
    memory = metric(url, "process_resident_memory_bytes") / 2**20
    tell(f"{MAX_SERVICES:,} names; the leader takes {memory:.0f} MiB")
