"""Envoy and gRPC programs call another datacenter: by a failover, and by its name."""

from pathlib import Path

import pytest

from bench.launchers.ports import LOOPBACK
from registry.protocols.xds.resources import REMOTE_SERVICES_KEY
from tests.clients.xds_callers import TRANSPORTS, envoy_config
from tests.clients.xds_site import XdsSite

pytestmark = pytest.mark.clients


def link_west(site: XdsSite) -> None:
    """Write the copies of the instance `west`, as a link with a failover does."""
    report = {"kind": "datacenter", "holder": "test", "ttl_seconds": 600}
    term = site.ask("PUT", "/syncs/@west", report | {"failover": ["*"]})["term"]
    copies = [
        {
            "service_id": f"{name}-1@west",
            "registration": {"name": name, "host": LOOPBACK, "port": port},
            "origin": "west",
            "digest": "1",
        }
        for name, port in site.instance("west").ports.items()
    ]
    site.ask("POST", "/syncs/@west/copies", {"term": term, "step": 1, "put": copies})


def test_callers_reach_the_west_and_come_back(tmp_path: Path) -> None:
    with XdsSite(tmp_path) as site:
        site.start()
        link_west(site)
        site.start_callers()
        site.expect("west")
        site.add("east")
        site.expect("east")
        site.remove("east")
        site.expect("west")
        site.add("east")
        site.expect("east")

        gateways = []
        for transport in TRANSPORTS:
            config = envoy_config(transport, site.registry)
            config["node"].setdefault("metadata", {})[REMOTE_SERVICES_KEY] = True
            gateways.append(site.envoy(f"gateway-{transport}", config))
        by_name = {"Host": "web@west"}
        site.until(lambda each: each.call(by_name) == "west", "call west", gateways)
        site.expect_no_rejection()
