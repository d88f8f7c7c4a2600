"""Picks and reports at real replicas: each answers from its own memory.

The same key falls on the same side at every replica, healthy traffic writes little,
and what one replica picked may be reported at another.
"""

import time
from collections import Counter
from collections.abc import Iterator

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import ask, metric
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from registry.routing.callers.reporter import ROUND_S
from tests.support.figures import Tell
from tests.support.processes.duties import register, wait_listed
from tests.support.processes.routing import (
    picks,
    put_policy,
    report,
    transitions,
    wait_state,
)
from tests.support.services.callers import Call, Caller, callers
from tests.support.services.shop import FOR_EVER, SHORT, Shop, shop

pytestmark = [pytest.mark.e2e, pytest.mark.realtime]

KEYS = 20_000
AT_ONCE = 100
HEALTHY_S = 5.0


@pytest.fixture(scope="module")
def replicas(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """Run three replicas for all tests here: each uses service names of its own."""
    with process_cluster(tmp_path_factory.mktemp("routing")) as running:
        yield running


def in_flight(urls: list[str]) -> float:
    """Return how many picks of all replicas are neither reported nor over."""
    return sum(metric(url, "registry_inflight") for url in urls)


def split(*shares: tuple[str, float]) -> list[dict[str, object]]:
    """Return the routes that give each version its share."""
    parts = [{"subset": {"version": v}, "pct": pct} for v, pct in shares]
    return [{"split": parts}]


def sides(url: str, name: str, keys: range) -> dict[int, str]:
    """Return the version that each key falls on."""
    found = {}
    for first in range(keys.start, keys.stop, AT_ONCE):
        some = range(first, min(first + AT_ONCE, keys.stop))
        made = picks(url, [{"service": name, "key": f"user-{key}"} for key in some])
        for key, one in zip(some, made, strict=True):
            instance = one["instance"]
            assert isinstance(instance, dict)
            found[key] = str(instance["version"])
    return found


def test_canary_gets_its_share_and_keys_keep_their_side(
    replicas: ProcessCluster, tell: Tell
) -> None:
    urls, name = replicas.urls, "canary"
    ids = {
        register(urls[0], name, f"10.1.0.{n}", 80, version=version, **FOR_EVER)
        for n, version in enumerate(("v1", "v1", "v1", "v2"))
    }
    put_policy(urls[0], name, routes=split(("v1", 95), ("v2", 5)))
    replicas.wait_caught_up()
    wait_listed(urls, name, ids)

    by_key = sides(urls[0], name, range(KEYS))
    pct = 100 * Counter(by_key.values())["v2"] / KEYS
    tell(f"of {KEYS:,} keys {pct:.2f} % fall on the canary that is to get 5 %")
    assert abs(pct - 5) <= 1
    some = range(KEYS // 10)
    for url in urls:
        assert sides(url, name, some) == {key: by_key[key] for key in some}

    put_policy(urls[1], name, routes=split(("v1", 70), ("v2", 30)))
    replicas.wait_caught_up()
    grown = [sides(url, name, some) for url in urls]
    assert grown[0] == grown[1] == grown[2]
    share = 100 * Counter(grown[0].values())["v2"] / len(some)
    assert abs(share - 30) <= 4
    moved_back = [k for k in some if by_key[k] == "v2" and grown[0][k] == "v1"]
    assert moved_back == []


def written(replicas: ProcessCluster) -> list[object]:
    """Return what moves with each entry of the log, and with each outcome told of."""
    name = "registry_outcomes_told_total"
    return [(metric(one.url, name), one.told("index")) for one in replicas]


def call_healthy_ones(at: Shop) -> list[Call]:
    """Pick with leases and report on all replicas for a while; return the calls."""
    urls, until_s = at.urls, time.monotonic() + HEALTHY_S
    with (
        callers(urls, at.name) as three,
        Caller(
            urls, at.name, source="127.0.0.9", report_to=urls[1], lease_ms=500
        ) as elsewhere,
    ):
        while time.monotonic() < until_s:
            for url in urls:
                report(url, service=at.name, instance=at.bad_id, ok=100, slow=0)
            elsewhere.pause(0.1)
    return [call for caller in (*three, elsewhere) for call in caller.calls]


def test_healthy_traffic_writes_only_summaries(
    replicas: ProcessCluster, tell: Tell
) -> None:
    seen = []
    with shop(replicas.urls, "healthy") as at:

        def look(_: ReplicaProcess) -> None:
            replicas.wait_caught_up()
            began_s, before = time.monotonic(), written(replicas)
            calls, after = call_healthy_ones(at), written(replicas)
            seen.append((calls, before, after, time.monotonic() - began_s))

        replicas.keeps_its_leader(look)  # An election writes as well.
        wait_until(
            lambda: in_flight(at.urls) == 0, "the end of what was reported elsewhere"
        )

    calls, before, after, took_s = seen[-1]
    tell(f"{len(calls)} healthy calls")
    assert len(calls) > 100
    assert {call.outcome for call in calls} == {"success"}
    assert {call.told.get("accepted") for call in calls} == {1}
    # Each replica notes new callers once, and writes a pulse and its counts each round.
    max_entries = len(replicas.urls) * (3 + 2 * (1 + took_s // ROUND_S))
    for (told, index), (told_after, index_after) in zip(before, after, strict=True):
        assert told == told_after
        assert index_after - index <= max_entries


def test_what_one_replica_picked_may_be_reported_at_another(
    replicas: ProcessCluster,
) -> None:
    urls, name = replicas.urls, "elsewhere"
    ids = [register(urls[0], name, "10.2.0.1", n, **FOR_EVER) for n in (81, 82)]
    put_policy(urls[0], name, breaker=SHORT | {"open_ms": 60_000})
    wait_listed(urls, name, set(ids))
    expired = metric(urls[0], "registry_picks_expired_total")
    failing: list[str] = []
    while len(failing) < 5:
        made = ask(urls[0], f"/route/{name}?lease_ms=60000")
        assert made.status == 200, made.body
        assert made["report_to"] == f"{urls[0]}/report"
        instance = made["instance"]
        assert isinstance(instance, dict)
        if instance["service_id"] == ids[0]:
            failing.append(str(made["pick"]))
        else:
            report(urls[0], pick=made["pick"], outcome="success")
    assert in_flight(urls) == len(failing)

    # Told twice each, four of them: a repetition counts for nothing.
    for pick in failing[:4] * 2:
        assert report(urls[1], pick=pick, outcome="error")["forwarded"] == 1
    wait_until(lambda: in_flight(urls) == 1, "the end of four")
    assert transitions(urls[2], name, "10.2.0.1:81") == []
    report(urls[2], pick=failing[4], outcome="timeout")

    wait_state(urls, name, "10.2.0.1:81", "open")
    wait_listed(urls, name, {ids[1]})
    assert in_flight(urls) == 0
    for url in urls:
        assert len(transitions(url, name, "10.2.0.1:81")) == 1
    assert metric(urls[0], "registry_picks_expired_total") == expired
    again = report(urls[0], pick=failing[0], outcome="error")
    assert (again["accepted"], again["duplicates"]) == (0, 1)
