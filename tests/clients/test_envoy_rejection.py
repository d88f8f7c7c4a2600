"""An Envoy that was built without Maglev rejects a cluster with `consistent_hash`."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.launchers.http import metric
from bench.launchers.waiting import wait_until
from registry.protocols.xds.rest import SENT_UNTIL_REJECTED
from tests.clients.xds_callers import TRANSPORTS, Envoy, envoy_config
from tests.clients.xds_site import REJECTED, REJECTIONS, XdsSite

pytestmark = pytest.mark.clients

WITHOUT_MAGLEV = (
    "--disable-extensions",
    "envoy.load_balancing_policies/envoy.load_balancing_policies.maglev",
)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[XdsSite]:
    with XdsSite(tmp_path) as site:
        site.start()
        yield site


def test_a_rejection_is_logged_and_counted_without_a_loop(site: XdsSite) -> None:
    def rejections() -> list[dict[str, object]]:
        return [line for replica in site.cluster for line in replica.logged(REJECTED)]

    def counted() -> float:
        return sum(metric(url, REJECTIONS) for url in site.cluster.urls)

    def responses(envoy: Envoy) -> int:
        return envoy.count("cds.update_rejected")

    for transport in TRANSPORTS:
        site.envoy(transport, envoy_config(transport, site.registry), *WITHOUT_MAGLEV)
    site.add("first")
    site.expect("first")
    site.expect_no_rejection()

    policy = {"balancing": {"policy": "consistent_hash"}}
    start_s = time.monotonic()
    site.ask("PUT", "/services/web/policy", policy)
    wait_until(
        lambda: {line["client"] for line in rejections()} == set(TRANSPORTS),
        "a line in the log for each Envoy",
    )
    # Endpoints still arrive for the cluster that Envoy has kept.
    site.add("second")
    site.expect("first", "second")
    rest, *streaming = site.envoys
    for envoy in streaming:
        (line,) = [line for line in rejections() if line["client"] == envoy.name]
        assert line["type"] == "cluster"
        assert "maglev" in str(line["reason"]).lower()
        assert responses(envoy) == 1
    # Over REST each replica needs some repeats to see a rejection, and then slows down.
    repeats = (SENT_UNTIL_REJECTED + 1) * len(site.cluster.urls)
    assert responses(rest) <= repeats + time.monotonic() - start_s
    wait_until(lambda: counted() == len(rejections()), "a count for each line")

    site.ask("DELETE", "/services/web/policy")
    site.add("new", "-2")
    site.expect("new", headers={"Host": "web-2"})
