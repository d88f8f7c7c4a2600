"""The settings and metrics of the earlier registry do what they say."""

import json
import statistics
import time
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest

from bench.launchers.cluster import ALONE, process_cluster
from bench.launchers.deadlines import expect_within
from bench.launchers.http import ask, metric
from bench.launchers.waiting import at_best_s, wait_until
from tests.support.processes.duties import (
    cause,
    changes,
    heartbeat,
    history,
    listed,
    register,
    told,
    wait_listed,
)
from tests.support.services.small import LOOPBACK, SmallServices

pytestmark = [pytest.mark.e2e, pytest.mark.realtime]

INTERVAL_S = 0.5
TIMEOUT_S = 0.2
FAILURES = 2
TTL_S = 1.2
LATEST_S = TTL_S + 0.6
# Each source has some of the settings, so that both are tested.
ENVIRONMENT = {
    "HEALTH_CHECK_INTERVAL": f"{INTERVAL_S:g}",
    "SERVICE_TTL": f"{TTL_S:g}",
}
FILE = {"health_check": {"timeout_seconds": TIMEOUT_S, "failure_threshold": FAILURES}}


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Run a replica with these settings; return where it answers."""
    folder = tmp_path_factory.mktemp("settings")
    file = folder / "settings.json"
    file.write_text(json.dumps(FILE))
    with process_cluster(
        folder, size=1, settings=lambda _: ENVIRONMENT, start=False
    ) as alone:
        alone[ALONE].arguments = ("--config", str(file))
        alone.start()
        yield alone[ALONE].url


def test_checks_come_at_the_interval(url: str) -> None:
    with SmallServices(LOOPBACK, only_path="/steady") as services:
        one = services[0]
        register(url, "steady", one.host, one.port, health_endpoint="/steady")
        wait_until(lambda: one.probes >= 5, "five checks")

    # The first two do not count: the first comes at once, the second at its own phase.
    gaps_s = [after - before for before, after in pairwise(one.asked_s[1:])]
    assert 0.8 * INTERVAL_S <= statistics.median(gaps_s) <= 1.2 * INTERVAL_S


def test_an_answer_after_the_timeout_is_a_failure(url: str) -> None:
    with SmallServices(LOOPBACK, LOOPBACK) as services:
        slow, quick = services.services
        slow.delay_s = 2 * TIMEOUT_S
        quick.delay_s = TIMEOUT_S / 4
        ids = {
            one: register(url, "late", one.host, one.port, health_endpoint="/health")
            for one in (slow, quick)
        }
        wait_listed([url], "late", {ids[quick]})

        assert cause(url, ids[quick]) == "registered"
        assert cause(url, ids[slow]).startswith("check_failed: time")


def test_failure_threshold_makes_an_instance_unhealthy(url: str) -> None:
    with SmallServices(LOOPBACK, only_path="/ill") as services:
        one = services[0]
        service_id = register(url, "ill", one.host, one.port, health_endpoint="/ill")
        # The second request may be the trial of a second connection, which is no check.
        wait_until(lambda: one.probes >= 3, "its first checks")
        one.failing = FAILURES
        wait_until(lambda: len(history(url, "ill")) == 3, "its leaving and return")

        failed = f"check_failed: 503 ({FAILURES} of {FAILURES})"
        assert changes(url, "ill", service_id) == [
            ("", "healthy", "registered"),
            ("healthy", "unhealthy", failed),
            ("unhealthy", "healthy", "check_passed"),
        ]


def test_a_lease_lasts_for_the_ttl(url: str) -> None:
    own = register(url, "own", "10.0.0.2", 80, ttl_seconds=60)

    def lasted_s() -> float:
        sent_s = time.monotonic()
        usual = register(url, "usual", "10.0.0.1", 80)
        wait_listed([url], "usual", set())
        took_s = time.monotonic() - sent_s
        assert took_s >= TTL_S
        cause = f"lease_expired: no heartbeat for {TTL_S:g} s"
        assert told(url, usual)["cause"] == cause
        return took_s

    expect_within(LATEST_S, at_best_s(lasted_s, LATEST_S), "the expiry")
    assert listed(url, "own") == {own}


@pytest.fixture
def own_url(tmp_path: Path) -> Iterator[str]:
    """On the shared replica, a check of an earlier test may still be running."""
    settings = {"HEALTH_CHECK_INTERVAL": f"{INTERVAL_S:g}"}
    with process_cluster(tmp_path, size=1, settings=lambda _: settings) as alone:
        yield alone[ALONE].url


def test_the_five_metrics_of_the_seed_count_what_they_say(own_url: str) -> None:
    url = own_url
    with SmallServices(LOOPBACK, LOOPBACK, only_path="/counted") as services:
        good, bad = services.services
        bad.status = 500
        for one in (good, bad):
            register(url, "counted", one.host, one.port, health_endpoint="/counted")
        silent = register(url, "counted", "10.0.0.9", 80, ttl_seconds=60)
        wait_until(lambda: metric(url, "registry_services_healthy") == 2, "two healthy")
        wait_until(lambda: good.probes >= 3, "three checks")

        assert metric(url, "registry_services_total") == 3

        def counts_are_equal() -> bool:
            checks = metric(url, "registry_health_checks_total")
            failures = metric(url, "registry_health_check_failures_total")
            print(f"{checks=} {failures=} {good.probes=} {bad.probes=}")  # noqa: T201
            # The trial of a second connection repeats one request, and is no check.
            trials = good.probes + bad.probes - checks
            return trials in (0, 1) and failures == bad.probes

        wait_until(counts_are_equal, "equal counts of checks and failures")
        requests = metric(url, "registry_requests_total")
        for _ in range(5):
            heartbeat(url, silent)
        # The scrape that tells the first number is counted after it was told.
        assert metric(url, "registry_requests_total") - requests == 5 + 1
        assert ask(url, "/health")["healthy_services"] == 2
