"""Puts each test into exactly one tier, by its markers and its folder.

`quick` is `make test`. `.ci/run` adds `gate`, and `.ci/run --all` adds `full`.
"""

from functools import cache
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[2]
# Every test in these folders gets that marker, so `make test` need not import them.
FOLDERS = {
    "chaos": "slow",
    "clients": "before_release",
    "deploy": "slow",
    "e2e": "e2e",
    "integration/registry/commands": "slow",
    "integration/registry/client": "slow",
    "integration/registry/sync": "slow",
    "integration/cluster/transport": "slow",
    "integration/registry/console": "before_release",
    "integration/registry/health/probes": "slow",
    "integration/registry/telemetry/sinks": "slow",
    "integration/registry/protocols/xds/grpc": "slow",
    "k8s": "slow",
    "simulation": "slow",
    "surface": "slow",
    "tools": "tools",
}
# The first row with one of a test's markers gives its tier. Other tests are quick.
TIERS = (
    ({"main_job"}, "quick"),
    ({"gate"}, "gate"),
    ({"before_release", "tools", "kubernetes", "soak"}, "full"),
    ({"slow", "ipv6", "e2e", "docker", "browser", "hana", "clients"}, "gate"),
)


def tier_of(markers):
    return next((tier for names, tier in TIERS if names & markers), "quick")


def pytest_addoption(parser):
    parser.addoption("--no-skips", action="store_true", help="fail each skipped test")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """CI runs the quick tier only on a bare machine, so a skipped test never runs."""
    report = yield
    if report.skipped and item.config.getoption("no_skips"):
        report.outcome = "failed"
        report.longrepr = f"{report.longrepr}\nMark it `slow`, so the gate runs it."
    return report


def pytest_ignore_collect(collection_path, config):
    """Spare `make test` the import of files that have no quick test."""
    if config.getoption("markexpr") != "quick":
        return None
    is_slow = collection_path.suffix == ".py" and _marker_of(collection_path)
    if is_slow and b"mark.main_job" not in collection_path.read_bytes():
        return True
    return None


def pytest_itemcollected(item):
    if marker := _marker_of(item.path):
        item.add_marker(marker)
    item.add_marker(tier_of({marker.name for marker in item.iter_markers()}))


@cache
def _marker_of(path):
    for folder, marker in FOLDERS.items():
        if path.is_relative_to(TESTS / folder):
            return marker
    return None
