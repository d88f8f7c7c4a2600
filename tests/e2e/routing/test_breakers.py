"""Reported calls open, test and close a breaker on every replica.

Real services fail, hang, are slow or refuse; real clients pick at a replica, call what
was picked and report. Everything is seen as a client sees it: by picks and lists.
"""

import time
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import count

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.deadlines import expect_within
from bench.launchers.http import instances, metric
from bench.launchers.waiting import at_best_s, wait_until
from tests.support.figures import Tell
from tests.support.processes.duties import findings, listed, register, wait_listed
from tests.support.processes.routing import (
    breaker,
    order,
    picked,
    report,
    states,
    transitions,
    wait_breaker,
    wait_state,
)
from tests.support.services.callers import Call, Callers, Link, callers
from tests.support.services.failing import FailingServices, Mood
from tests.support.services.shop import (
    OPEN_S,
    PERMITS,
    Shop,
    shop,
    wait_cut_off,
    wait_returned,
)

pytestmark = [pytest.mark.e2e, pytest.mark.realtime]

# From the report that is enough to the last replica's list. Under 0.5 s even where
# five times as much runs as there are processors for it.
PROMISED_S = 1.0


@pytest.fixture(scope="module")
def replicas(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """Run three replicas for all tests here: each uses service names of its own."""
    with process_cluster(tmp_path_factory.mktemp("breakers")) as running:
        yield running


def fail(at: Shop, three: Callers) -> tuple[float, list[Call]]:
    """Have it fail; return when it was off every list, and the calls that failed."""
    at.bad.become(Mood.FAILING)
    wait_listed(at.urls, at.name, at.others)
    gone_s = time.monotonic()
    three.wait_rounds()
    return gone_s, [c for c in three.to(at.bad.address) if c.outcome == "error"]


def test_fifth_failure_in_a_row_opens_the_breaker_on_all_replicas(
    replicas: ProcessCluster, tell: Tell
) -> None:
    numbers = count()

    def cut_off_s() -> float:
        name = f"timed-{next(numbers)}"
        with shop(replicas.urls, name) as at, callers(at.urls, name) as three:
            three.wait_rounds()
            gone_s, failed = fail(at, three)
        return gone_s - failed[4].told_s

    took_s = at_best_s(cut_off_s, PROMISED_S)
    tell(f"cut off {took_s:.3f} s after the fifth failure was told")
    expect_within(PROMISED_S, took_s, "the cut-off")


def test_failing_instance_is_cut_off_tried_and_listed_again(
    replicas: ProcessCluster,
) -> None:
    urls = replicas.urls
    with shop(urls, "shown") as at, callers(urls, at.name) as three:
        bad = at.bad
        three.wait_rounds(8)
        assert {call.outcome for c in three for call in c.calls} == {"success"}

        gone_s, failed = fail(at, three)
        bad.become(Mood.FAILING)  # Counts the simultaneous calls from here on.
        wait_breaker(
            urls,
            at.name,
            bad.address,
            lambda b: int(str(b.get("ejections", 0))) >= 2,
            "longer",
        )
        wait_until(
            lambda: bad.counted.calls == len(three.to(bad.address)), "equal counts"
        )
        trial_calls = three.trials(bad.address)
        deals = states(urls[0], at.name, bad.address).count("half_open")
        assert 1 <= trial_calls <= PERMITS * deals
        assert bad.counted.max_at_once <= PERMITS
        shown = breaker(urls[0], at.name, bad.address)
        times = int(str(shown["ejections"])) - 1
        assert shown["open_ms"] == 1_000 * OPEN_S * 2**times

        bad.become(Mood.FINE)
        wait_returned(at, three)
        assert [reply for caller in three for reply in caller.refused] == []

    trials = [call for call in three.to(bad.address) if call.is_trial]
    passed = [call for call in trials if call.outcome == "success"]
    way = transitions(urls[1], at.name, bad.address)
    deals = [state for _, state, _ in way].count("half_open")
    assert len(trials) - len(passed) <= PERMITS * deals
    assert len(passed) >= PERMITS
    if deals == 2:  # Unless a permit was not used in time, and dealt again.
        # A passed call frees its permit, until its replica has seen enough of them.
        assert len(passed) <= PERMITS * len(urls)
    # From when all had cut it off until its last trial call passed: nothing else.
    returned_s = passed[PERMITS - 1].told_s
    between = [c for c in three.to(bad.address) if gone_s < c.picked_s]
    assert all(c.is_trial for c in between if c.told_s < returned_s)
    assert trials[0].picked_s - failed[4].picked_s >= OPEN_S
    assert way[0][:2] == ("closed", "open")
    assert way[-1][:2] == ("half_open", "closed")
    assert [transitions(url, at.name, bad.address) for url in urls] == [way] * 3


@pytest.mark.parametrize(
    ("mood", "settings", "words"),
    [
        (Mood.HANGING, {"consecutive_errors": 3}, "errors in a row"),
        (Mood.SLOW, {"slow_ms": 200, "slow_rate_pct": 50, "min_calls": 8}, "slow;"),
        # Each caller's open connection breaks first, which is an ordinary error.
        (Mood.REFUSING, {"consecutive_errors": 20}, "connect errors in a row"),
    ],
)
def test_instance_leaves_and_returns_for_each_kind_of_failure(
    replicas: ProcessCluster, mood: Mood, settings: dict[str, object], words: str
) -> None:
    urls = replicas.urls
    name = f"troubled-{mood.value}"
    with shop(urls, name, **settings) as at, callers(urls, name) as three:
        three.wait_rounds(4)

        at.bad.become(mood)
        wait_cut_off(at)
        cause = transitions(urls[0], name, at.bad.address)[0][2]
        assert words in cause
        shown = instances(urls[1], name, query="?status=all")
        of_it = [i for i in shown if i["service_id"] == at.bad_id]
        assert [i.get("breaker") for i in of_it] in (["open"], ["half_open"])
        wait_until(lambda: is_explained(at, urls[2]), "its cause, told by `why`")

        at.bad.become(Mood.FINE)
        wait_returned(at, three)


def is_explained(at: Shop, url: str) -> bool:
    """Whether `why` tells what the breaker says now: soon it is tried again."""
    cause = str(breaker(url, at.name, at.bad.address)["cause"])
    return any(cause in text for text in findings(url, at.bad_id))


def test_summed_reports_without_picks_open_and_close_a_breaker(
    replicas: ProcessCluster,
) -> None:
    """Without picks there are no trial calls: after one round it is listed again.

    What it did stays known: the next time it is out for longer.
    """
    urls = replicas.urls
    with shop(urls, "read", open_ms=500) as at:
        told = {"service": at.name, "instance": at.bad_id}
        for url in urls:
            assert report(url, **told, ok=40)["accepted"] == 1
        assert report(urls[1], **told, ok=10, error=160)["accepted"] == 1
        wait_listed(urls, at.name, at.others)
        cause = transitions(urls[0], at.name, at.bad.address)[0][2]
        assert "calls failed; the limit is" in cause

        wait_state(urls, at.name, at.bad.address, "closed")

        wait_listed(urls, at.name, at.ids)
        way = ["open", "half_open", "closed"]
        assert states(urls[2], at.name, at.bad.address) == way
        shown = breaker(urls[2], at.name, at.bad.address)
        assert "no caller has tried this instance in" in str(shown["cause"])
        assert shown["ejections"] == 1


def test_reported_connect_error_triggers_a_check(
    replicas: ProcessCluster,
) -> None:
    urls = replicas.urls
    with FailingServices(1) as services:
        one = services[0]
        check = {"path": "/health", "interval_seconds": 300}
        service_id = register(urls[0], "looked", one.host, one.port, check=check)
        wait_until(lambda: one.counted.probes >= 1, "its first probe")

        for url in urls:
            before = one.counted.probes

            def is_probed(before: int = before) -> bool:
                # Again and again: it is asked for once a second at most.
                report(url, service="looked", instance=service_id, connect_error=1)  # noqa: B023
                return one.counted.probes > before

            wait_until(is_probed, f"a probe for what {url} was told")

        # It passes, and there is no other instance: nothing is cut off.
        assert listed(urls[0], "looked") == {service_id}
        assert states(urls[0], "looked", one.address) == []


def test_operator_can_force_a_breaker_on_every_replica(
    replicas: ProcessCluster,
) -> None:
    urls = replicas.urls
    with shop(urls, "ordered") as at:
        order(urls[0], at.name, at.bad_id, "force-open", reason="bad disk")
        wait_cut_off(at)
        told = report(urls[1], service=at.name, instance=at.bad_id, ok=5)
        assert told["ignored"] == 1

        order(urls[2], at.name, at.bad.address, "reset")
        wait_listed(urls, at.name, at.ids)
        assert all(at.bad.address in picked(url, at.name) for url in urls)
        ways = [states(url, at.name, at.bad.address) for url in urls]
        assert ways == [["forced_open", "closed"]] * 3


def test_one_broken_client_opens_no_breaker(replicas: ProcessCluster) -> None:
    url, name = replicas.urls[0], "fair"
    with shop(replicas.urls, name) as at, ExitStack() as stack:
        broken, fine = Link(url, "127.0.0.8"), Link(url, "127.0.0.9")
        stack.callback(broken.close)
        stack.callback(fine.close)
        told = {"service": name, "instance": at.bad_id}
        for _ in range(40):
            for link, outcome in ((fine, "success"),) * 3 + ((broken, "error"),):
                reply = link.ask("/report", body={**told, "outcome": outcome})
                assert reply is not None
                assert reply["accepted"] == 1
        wait_until(
            lambda: sum(metric(u, "registry_outcomes_waiting") for u in at.urls) == 0,
            "everything told",
        )

        assert states(url, name, at.bad.address) == []
        assert listed(url, name) == at.ids
