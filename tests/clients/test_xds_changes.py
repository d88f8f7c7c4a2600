"""Envoy and gRPC programs follow the instances, whichever replica is lost."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from bench.launchers.waiting import wait_until
from tests.clients.xds_callers import FAILED, Caller
from tests.clients.xds_site import XdsSite
from tests.support.figures import FIGURE

pytestmark = [pytest.mark.clients, pytest.mark.gate]

Tell = Callable[[str, dict[str, float]], None]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[XdsSite]:
    with XdsSite(tmp_path) as site:
        site.start()
        site.start_callers()
        yield site


@pytest.fixture
def tell(record_property: Callable[[str, object], None]) -> Tell:
    """The delays include the calls that show the change, also of the other callers."""

    def tell(change: str, took_s: dict[str, float]) -> None:
        delays = ", ".join(f"{name} {s:.2f} s" for name, s in sorted(took_s.items()))
        record_property(FIGURE, f"{change}: {delays}")

    return tell


def is_unavailable(caller: Caller) -> bool:
    return caller.call({}) == FAILED and "unavailable" in caller.last_failure.lower()


def test_callers_follow_each_change(site: XdsSite, tell: Tell) -> None:
    # All have asked for their service before it exists.
    site.until(lambda each: "LIVE" in each.admin("/ready"), "start", site.envoys)
    site.until(is_unavailable, "fail at once", site.programs)
    site.add("first")
    tell("a new service", site.expect("first"))

    second = site.add("second")
    tell("a new instance", site.expect("first", "second"))

    site.for_both("POST", "/instances/{}-second/drain", {})
    tell("a drain", site.expect("first"))
    site.for_both("POST", "/instances/{}-second/undrain", {})
    site.expect("first", "second")

    second.is_healthy = False
    wait_until(lambda: site.listed() == {"first"}, "the delisting")
    tell("a failed check", site.expect("first"))
    second.is_healthy = True
    site.expect("first", "second")

    site.for_both("POST", "/breakers/{}/{}-second/force-open", {"reason": "a test"})
    tell("an open breaker", site.expect("first"))
    site.for_both("POST", "/breakers/{}/{}-second/reset", {})
    site.expect("first", "second")

    site.remove("second")
    tell("a deregistration", site.expect("first"))

    site.remove("first")
    tell("the end of the last instance", site.expect(FAILED))
    site.add("named", host="localhost")
    tell("its successor, with a host name", site.expect("named"))
    site.expect_no_rejection()

    # Each caller loses its replica at least once, and the first to go is the leader.
    leader, former = site.cluster.leader(), "named"
    for replica in (leader, *site.cluster.others(leader)):
        site.cluster.start()
        replica.kill()
        for caller in site.callers:
            assert caller.calls(3) == {former: 3}, caller.last_failure
        site.cluster.leader()
        site.add(replica.node_id)
        site.remove(former)
        former = replica.node_id
        tell(f"a change after the loss of replica {former}", site.expect(former))
    site.expect_no_rejection()
