"""The state of a breaker survives the leader.

The next leader finds it in the log, counts its time in full, and goes on from there.
"""

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from tests.support.figures import Tell
from tests.support.processes.duties import wait_listed
from tests.support.processes.routing import (
    breaker,
    order,
    picked,
    states,
    wait_breaker,
    wait_state,
)
from tests.support.services.callers import Link, callers
from tests.support.services.shop import SHORT, Shop, shop, wait_cut_off, wait_returned

pytestmark = [pytest.mark.e2e, pytest.mark.realtime]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """Run three replicas for all tests here: each uses service names of its own."""
    with process_cluster(tmp_path_factory.mktemp("lost")) as cluster:
        yield cluster


@pytest.fixture
def replicas(running: ProcessCluster) -> ProcessCluster:
    """Have all three run and follow one leader."""
    running.start()
    return running


def fail(at: Shop, *, ejections: int = 1) -> None:
    """Report five failed calls to one replica, and wait until all have cut it off.

    A second caller confirms them, as the successes of others would outweigh one.
    """
    for source, errors in (("127.0.0.2", 5), ("127.0.0.3", 1)):
        failed = {"service": at.name, "instance": at.bad_id, "error": errors}
        with closing(Link(at.urls[0], source)) as link:
            assert not link.ask("/report", body=failed)["unknown"]

    def is_cut_off(shown: dict[str, object]) -> bool:
        return shown.get("ejections") == ejections

    wait_breaker(at.urls, at.name, at.bad.address, is_cut_off, "a verdict")


@contextmanager
def leader_killed(cluster: ProcessCluster) -> Iterator[tuple[list[str], float]]:
    """Kill the leader; give the urls of the others, and when it was dead."""
    leader = cluster.leader()
    others = [replica.url for replica in cluster.others(leader)]
    leader.kill()
    killed_s = time.monotonic()
    yield others, killed_s
    assert cluster.leader() is not leader


def test_open_breaker_keeps_its_time_under_a_new_leader(
    replicas: ProcessCluster, tell: Tell
) -> None:
    open_s = 4.0  # Longer than it takes until the leader is dead, on any machine.
    with shop(replicas.urls, "opened", open_ms=int(1_000 * open_s)) as at:
        fail(at)
        wait_listed(at.urls, at.name, at.others)
        before = breaker(at.urls[0], at.name, at.bad.address)
        assert before["state"] == "open"

        with leader_killed(replicas) as (urls, killed_s):
            for url in urls:
                assert breaker(url, at.name, at.bad.address) == before
                assert at.bad.address not in picked(url, at.name)
            with callers(urls, at.name) as two:
                wait_breaker(
                    urls[:1],
                    at.name,
                    at.bad.address,
                    lambda b: b["state"] != "open",
                    "the end of its time",
                )
                lasted_s = time.monotonic() - killed_s
                trials = two.to(at.bad.address)
                wait_returned(replace(at, urls=urls), two)
        tell(f"half open {lasted_s:.2f} s after the leader was killed")
        assert lasted_s >= open_s
        assert all(call.is_trial for call in trials)
        way = states(urls[0], at.name, at.bad.address)
        assert (way[:2], way[-1]) == (["open", "half_open"], "closed")


def test_half_open_breaker_gets_trials_under_a_new_leader(
    replicas: ProcessCluster,
) -> None:
    with shop(replicas.urls, "halved", open_ms=200) as at:
        fail(at)
        wait_state(at.urls, at.name, at.bad.address, "half_open")

        with leader_killed(replicas) as (urls, _):
            for url in urls:
                shown = breaker(url, at.name, at.bad.address)
                assert (shown["state"], shown["ejections"]) == ("half_open", 1)
            calls = at.bad.counted.calls
            with callers(urls, at.name) as two:
                wait_breaker(
                    urls[:1],
                    at.name,
                    at.bad.address,
                    lambda b: b["state"] == "closed",
                    "its return",
                )
                wait_returned(replace(at, urls=urls), two)
                trials = two.trials(at.bad.address)
        assert trials >= SHORT["half_open_permits"]
        assert at.bad.counted.calls > calls
        way = states(urls[0], at.name, at.bad.address)
        assert set(way[1:-1]) == {"half_open"}
        assert (way[0], way[-1]) == ("open", "closed")


def test_forced_breaker_keeps_its_limit_under_a_new_leader(
    replicas: ProcessCluster,
) -> None:
    limit_s = 5.0
    with shop(replicas.urls, "forced") as at:
        order(
            at.urls[0],
            at.name,
            at.bad_id,
            "force-open",
            reason="new disk",
            limit_seconds=limit_s,
        )
        wait_cut_off(at)
        before = breaker(at.urls[0], at.name, at.bad.address)

        with leader_killed(replicas) as (urls, killed_s):
            for url in urls:
                assert breaker(url, at.name, at.bad.address) == before
                assert at.bad.address not in picked(url, at.name)
            wait_listed(urls, at.name, at.ids)
            lasted_s = time.monotonic() - killed_s
        assert lasted_s >= limit_s
        assert states(urls[1], at.name, at.bad.address) == ["forced_open", "closed"]


def test_new_leader_remembers_earlier_ejections(replicas: ProcessCluster) -> None:
    with shop(replicas.urls, "returned", open_ms=500) as at:
        fail(at)
        # It gets the next failures, whose row a fresh success elsewhere would end.
        survivor = replicas.others(replicas.leader())[0]
        with callers([survivor.url], at.name) as three:
            wait_returned(at, three)
        before = breaker(at.urls[0], at.name, at.bad.address)
        assert (before["state"], before["ejections"]) == ("closed", 1)

        with leader_killed(replicas) as (urls, _):
            for url in urls:
                assert breaker(url, at.name, at.bad.address) == before
                assert at.bad.address in picked(url, at.name)
            left = replace(at, urls=urls)
            fail(left, ejections=2)
            shown = breaker(urls[0], at.name, at.bad.address)
            assert (shown["ejections"], shown["open_ms"]) == (2, 2 * 500)
            with callers(urls, at.name) as two:
                wait_returned(left, two)
