"""Dead instances soon leave the list of every replica, and each says why."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.deadlines import expect_within
from bench.launchers.http import ask
from bench.launchers.waiting import at_best_s, wait_until
from tests.support.figures import Tell
from tests.support.processes.duties import (
    Heartbeats,
    Watch,
    changes,
    heartbeat,
    history,
    listed,
    register,
    told,
    wait_listed,
)
from tests.support.services.small import LOOPBACK, SmallServices
from tests.support.services.small_process import SmallServiceProcess

pytestmark = [pytest.mark.e2e, pytest.mark.realtime]

INTERVAL_S = 1.0
TTL_S = 1.5
# Requests, polls and a shared machine on top of a lease that ran out.
SLACK_S = 0.5
SETTINGS = {
    "HEALTH_CHECK_INTERVAL": f"{INTERVAL_S:g}",
    "HEALTH_CHECK_TIMEOUT": "0.5",
    "HEALTH_CHECK_FAILURES": "3",
    "SERVICE_TTL": f"{TTL_S:g}",
}


@pytest.fixture(scope="module")
def replicas(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """Run three replicas for all tests here: each uses service names of its own."""
    folder = tmp_path_factory.mktemp("leaving")
    with process_cluster(folder, settings=lambda _: SETTINGS) as running:
        yield running


@pytest.fixture
def tellers(replicas: ProcessCluster) -> list[str]:
    """Return where the replicas answer, the leader last."""
    leader = replicas.leader()
    return [replica.url for replica in [*replicas.others(leader), leader]]


def is_holding(urls: list[str]) -> bool:
    """True if the leader reports that it delays evictions."""
    return any("evictions_held" in str(ask(url, "/health").json) for url in urls)


def test_a_killed_service_leaves_and_the_other_nine_stay(
    replicas: ProcessCluster, tellers: list[str], tell: Tell
) -> None:
    numbers = count()
    late_s = at_best_s(
        lambda: killed_out_of_ten_s(replicas, tellers, f"ten-{next(numbers)}"),
        INTERVAL_S + 3.0,
    )
    tell(f"a killed service was out of all three lists after {late_s:.2f} s")
    expect_within(INTERVAL_S + 3.0, late_s, "the delisting")


def killed_out_of_ten_s(
    replicas: ProcessCluster, tellers: list[str], name: str
) -> float:
    """Kill one of ten instances; return how long it was still listed somewhere."""
    with ExitStack() as stack:
        services = stack.enter_context(SmallServices(*[LOOPBACK] * 9))
        doomed = stack.enter_context(SmallServiceProcess())
        # Leases that outlast the test: it is the check that must find out.
        checked = {"health_endpoint": "/health", "ttl_seconds": 60}
        ids = {
            register(tellers[at % 3], name, one.host, one.port, **checked)
            for at, one in enumerate(services.services)
        }
        lost = register(tellers[0], name, doomed.host, doomed.port, **checked)
        wait_listed(tellers, name, ids | {lost})
        # So that it is at the pace of those that were there for long.
        wait_until(lambda: services[8].probes >= 2, "two rounds of checks")
        watch = stack.enter_context(Watch(replicas, {name: ids | {lost}}))
        killed_s = time.monotonic()
        doomed.kill()
        wait_until(lambda: len(watch.missing(lost)) == 3, "its leaving")
        late_s = max(watch.missing(lost).values()) - killed_s

    replicas.wait_caught_up()
    assert {service_id for _, service_id in watch.missing_s} == {lost}
    for url in tellers:
        of_it = told(url, lost)
        assert of_it["status"] == "unhealthy"
        assert of_it["cause"] == "check_failed: connect refused (3 of 3)"
        assert changes(url, name, lost) == [
            ("", "healthy", "registered"),
            ("healthy", "unhealthy", "check_failed: connect refused (3 of 3)"),
        ]
    assert history(tellers[0], name) == history(tellers[2], name)
    return late_s


def test_instance_without_a_check_leaves_at_its_ttl(
    replicas: ProcessCluster, tellers: list[str], tell: Tell
) -> None:
    numbers = count()
    lasted_s = at_best_s(
        lambda: silent_one_of_five_s(replicas, tellers, f"quiet-{next(numbers)}"),
        TTL_S + SLACK_S,
    )
    tell(f"a lease of {TTL_S:g} s ended after {lasted_s:.2f} s")
    expect_within(TTL_S + SLACK_S, lasted_s, "the expiry")


def silent_one_of_five_s(
    replicas: ProcessCluster, tellers: list[str], name: str
) -> float:
    """Let one of five fall silent; return how long it was still listed somewhere."""
    leaving = register(tellers[0], name, "10.0.0.1", 80)
    staying = {register(tellers[1], name, f"10.0.1.{n}", 80) for n in range(4)}
    wait_listed(tellers, name, staying | {leaving})
    with (
        Heartbeats(tellers, staying, every_s=TTL_S / 4) as beats,
        Watch(replicas, {name: staying | {leaving}}) as watch,
    ):
        sent_s = time.monotonic()
        assert heartbeat(tellers[1], leaving).status == 200
        answered_s = time.monotonic()
        wait_until(lambda: len(watch.missing(leaving)) == 3, "its leaving")
        first_s, *_, last_s = sorted(watch.missing(leaving).values())
    assert beats.refused == []
    for service_id in staying:  # All at once, they would be held back below.
        ask(tellers[0], f"/deregister/{service_id}", method="DELETE")

    replicas.wait_caught_up()
    assert first_s - sent_s >= TTL_S
    assert {service_id for _, service_id in watch.missing_s} == {leaving}
    for url in tellers:
        of_it = told(url, leaving)
        assert of_it["status"] == "gone"
        assert of_it["cause"] == f"lease_expired: no heartbeat for {TTL_S:g} s"
        assert of_it == told(tellers[0], leaving)
        assert changes(url, name, leaving) == [
            ("", "healthy", "registered"),
            ("healthy", "", f"lease_expired: no heartbeat for {TTL_S:g} s"),
        ]
    return last_s - answered_s


def test_heartbeat_revives_an_expired_instance(
    replicas: ProcessCluster, tellers: list[str]
) -> None:
    expired = register(tellers[0], "back", "10.0.2.1", 80, metadata={"kept": "yes"})
    ended = register(tellers[0], "back", "10.0.2.2", 80)
    assert ask(tellers[1], f"/deregister/{ended}", method="DELETE").status == 200
    wait_listed(tellers, "back", set())

    revived = heartbeat(tellers[2], expired)
    refused = heartbeat(tellers[2], ended)

    assert (revived.status, revived["status"]) == (200, "ok")
    assert (refused.status, refused["code"]) == (404, "unknown_service_id")
    assert listed(tellers[2], "back") == {expired}
    replicas.wait_caught_up()
    for url in tellers:
        assert told(url, expired)["cause"] == "revived by heartbeat"
        assert told(url, expired)["metadata"] == {"kept": "yes"}
        assert told(url, ended)["cause"] == "deregistered"


def test_mass_expiry_is_delayed_by_one_lease(
    replicas: ProcessCluster, tellers: list[str], tell: Tell
) -> None:
    """The way to the services is suspected, and told of, before they are given up.

    This does not concern a permanent registration.
    """
    permanent = register(tellers[0], "database", "10.0.3.1", 80, ttl_seconds=0)
    numbers = count()
    held_s = at_best_s(
        lambda: silent_eight_s(replicas, tellers, f"many-{next(numbers)}"),
        2 * TTL_S + SLACK_S,
    )
    tell(f"eight at once were held until {held_s:.2f} s")
    expect_within(2 * TTL_S + SLACK_S, held_s, "the expiry")
    assert [listed(url, "database") for url in tellers] == [{permanent}] * 3


def silent_eight_s(replicas: ProcessCluster, tellers: list[str], name: str) -> float:
    """Register eight that never beat; return how long any was listed somewhere."""
    sent_s = time.monotonic()
    with ThreadPoolExecutor(8) as pool:  # One after the other would end so, too.
        hosts = [f"10.0.4.{n}" for n in range(8)]
        ids = set(pool.map(lambda host: register(tellers[0], name, host, 80), hosts))
    answered_s = time.monotonic()
    wait_listed(tellers, name, ids)
    assert not is_holding(tellers)
    with Watch(replicas, {name: ids}) as watch:
        wait_until(lambda: is_holding(tellers), "the leader's saying so")
        assert watch.missing_s == {}
        wait_until(lambda: len(watch.missing_s) == 3 * len(ids), "their leaving")

    left_s = sorted(watch.missing_s.values())
    assert left_s[0] - sent_s >= 2 * TTL_S - 0.1
    wait_until(lambda: not is_holding(tellers), "the end of the hold")
    return left_s[-1] - answered_s


def test_history_survives_a_restart_of_all_replicas(
    replicas: ProcessCluster, tellers: list[str]
) -> None:
    names = ("told", "unknown")
    ended = register(tellers[0], "told", "10.0.5.1", 80)
    assert ask(tellers[0], f"/deregister/{ended}", method="DELETE").status == 200
    register(tellers[0], "told", "10.0.5.2", 80, ttl_seconds=60)
    before = [history(tellers[0], name) for name in names]
    of_it = told(tellers[0], ended)
    for replica in replicas:
        replica.kill()
    replicas.start()

    assert [len(lines) for lines in before] == [3, 0]
    for url in tellers:
        assert [history(url, name) for name in names] == before
        assert told(url, ended) == of_it
