"""The scenarios, one file each.

Each module has ``run(stage) -> Outcome``. To add one: a file here, a line in the table,
and a row in docs/benchmarks.md. They are imported when they are run, so that what is
not asked for needs none of its libraries.
"""

from importlib import import_module

from bench.scenarios.elsewhere import unjudged
from bench.scenarios.stage import Scenario

# By name, in the order in which they run.
SCENARIOS: dict[str, str] = {
    "discovery": "bench.scenarios.discovery",
    "traceparent": "bench.scenarios.traceparent",
    "many": "bench.scenarios.many_services",
    "changing": "bench.scenarios.changing",
    "consistent": "bench.scenarios.consistent",
    "latency": "bench.scenarios.latency",
    "heartbeats": "bench.scenarios.heartbeats",
    "registrations": "bench.scenarios.registrations",
    "platform": "bench.scenarios.platform_day",
    "flood": "bench.scenarios.flood",
    "failover": "bench.scenarios.failover",
    "recovery": "bench.scenarios.recovery",
    "growth": "bench.scenarios.growth",
    "overshoot": "bench.scenarios.overshoot",
    "picking": "bench.scenarios.picks",
    "reports": "bench.scenarios.reports",
    "routing": "bench.scenarios.routing",
    "watch": "bench.scenarios.watch",
    "dns": "bench.scenarios.dns",
    "eureka": "bench.scenarios.eureka",
}
# What runs when nothing is named: about five minutes in all.
USUAL = ("discovery", "traceparent", "latency", "heartbeats", "registrations")


def scenario(name: str) -> Scenario:
    """Return the scenario with this name. KeyError if there is none."""
    run: Scenario = import_module(SCENARIOS[name]).run
    return unjudged(run)
