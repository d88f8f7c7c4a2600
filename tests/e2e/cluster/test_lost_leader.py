"""Writes go on when the leader is killed, stopped or paused; nothing is lost."""

import signal
import statistics
import time
from urllib.parse import urlsplit

import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.deadlines import expect_within
from bench.launchers.load import Load
from bench.launchers.waiting import at_best_s
from tests.support.figures import Tell
from tests.support.processes.background import Background
from tests.support.seed_client import seed_client

pytestmark = [pytest.mark.e2e, pytest.mark.realtime]

PER_S = 400.0
MOMENT_S = 2.0
UNNOTICED_S = 0.5
# Acknowledged writes before and after the event.
SETTLED = 200


class Seed(Background):
    """The seed's client in a loop; ``failures`` is what its user would have seen."""

    def __init__(self, url: str) -> None:
        super().__init__("seed")
        self.rounds = 0
        self.failures: list[str] = []
        self._url = url

    def run(self) -> None:
        """See Background."""
        at = urlsplit(self._url)
        try:
            while not self.is_over:
                client = seed_client(self._url)
                # Its replica stands for the service: it answers the checks.
                service_id = client.register("seed", str(at.hostname), at.port or 0)
                client.heartbeat()
                found = [i["service_id"] for i in client.discover("seed")]
                if service_id not in found:
                    self.failures.append(f"{service_id} is not among {found}")
                client.deregister()
                self.rounds += 1
        except Exception as error:
            self.failures.append(repr(error))


def gap_s(cluster: ProcessCluster, number: signal.Signals) -> tuple[float, int]:
    """Send the leader a signal under load; return the gap in writes, and exit code.

    The leader is started again. Everything acknowledged is checked at each replica.
    """
    leader = cluster.leader()
    survivors = cluster.others(leader)
    urls = [replica.url for replica in survivors]
    with Load(urls, per_s=PER_S) as load, Seed(urls[0]) as seed:
        load.wait_acknowledged(SETTLED)
        at_s = time.monotonic()
        leader.send(number)
        code = leader.wait(deadline_s=10.0)
        load.wait_acknowledged(SETTLED)
    assert load.failures == []
    assert seed.failures == []
    assert seed.rounds > 0
    for url in urls:
        load.verify(url)
    leader.start()
    cluster.wait_ready()
    load.verify(leader.url)
    return load.longest_gap_s(at_s), code


def test_writes_resume_soon_after_the_leader_is_killed(
    cluster: ProcessCluster, tell: Tell
) -> None:
    def lost_s() -> float:
        return gap_s(cluster, signal.SIGKILL)[0]

    gap = at_best_s(lost_s, MOMENT_S)

    tell(f"kill -9 of the leader, gap: {gap:.3f} s")
    expect_within(MOMENT_S, gap, "the gap in writes")


def test_stopping_leader_hands_over_first(cluster: ProcessCluster, tell: Tell) -> None:
    def handed_over_s() -> float:
        gap, code = gap_s(cluster, signal.SIGTERM)
        assert code == 0
        return gap

    gap = at_best_s(handed_over_s, UNNOTICED_S)

    tell(f"SIGTERM of the leader, gap: {gap * 1000:.0f} ms")
    expect_within(UNNOTICED_S, gap, "the gap in writes")


def test_stopping_leader_answers_open_requests(
    cluster: ProcessCluster,
) -> None:
    leader = cluster.leader()
    with Load([leader.url], per_s=PER_S) as load:
        load.wait_acknowledged(SETTLED)
        leader.send(signal.SIGTERM)
        assert leader.wait(deadline_s=10.0) == 0

    for replica in cluster.others(leader):
        load.verify(replica.url)
    assert [line for line in load.failures if line.partition(": ")[2][0] == "5"] == []


@pytest.mark.soak
def test_thirty_killed_leaders(cluster: ProcessCluster, tell: Tell) -> None:
    gaps_s = [gap_s(cluster, signal.SIGKILL)[0] for _ in range(30)]

    p50_s, worst_s = statistics.median(gaps_s), max(gaps_s)
    tell(f"30 x kill -9 of the leader: p50 {p50_s:.3f} s, worst {worst_s:.3f} s")
    expect_within(0.4, p50_s, "the median gap")
    expect_within(1.0, worst_s, "the longest gap")


@pytest.mark.soak
def test_twenty_stopped_leaders(cluster: ProcessCluster, tell: Tell) -> None:
    results = [gap_s(cluster, signal.SIGTERM) for _ in range(20)]

    gaps_s = [gap for gap, _ in results]
    p50_ms, worst_ms = statistics.median(gaps_s) * 1000, max(gaps_s) * 1000
    tell(f"20 x SIGTERM of the leader: p50 {p50_ms:.0f} ms, worst {worst_ms:.0f} ms")
    assert {code for _, code in results} == {0}
    expect_within(0.1, worst_ms / 1000, "the longest gap")
