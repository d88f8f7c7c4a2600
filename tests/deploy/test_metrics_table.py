"""The manual lists every metric, and none has a label with unbounded values.

tests/e2e/telemetry/test_insight.py compares the list with a running replica.
"""

from registry.telemetry.metric_table import (
    COUNTER,
    METRICS,
    labels_of,
    reference,
    row_of,
)
from tests.support.pages import TOP

# Labels with few values. Only the first 1,000 services are counted by name.
# Each limit has at most one filler, and a cluster at most 32 read replicas.
BOUNDED = {
    "cause", "code", "from", "issuer", "kind", "method", "outcome", "owner", "peer",
    "percentile", "policy", "problem", "purpose", "python", "rcode", "reason", "result",
    "route", "runbook", "runbook_url", "schema", "service", "service_name", "state",
    "status", "sync", "task", "to", "type", "verdict", "version", "limit", "filler",
    "feeder", "read_replica",
}  # fmt: skip


def test_the_metrics_page_is_up_to_date() -> None:
    """If this fails, run `make metrics`."""
    assert (TOP / "docs/reference/metrics.md").read_text() == reference()


def test_no_label_identifies_a_registration() -> None:
    used = {label for name in METRICS for label in labels_of(name)}

    assert used == BOUNDED


def test_counters_follow_the_names_of_prometheus() -> None:
    totals = {name for name in METRICS if name.endswith("_total")}
    counters = {name for name in METRICS if row_of(name)[0] == COUNTER}

    assert totals - counters == {"registry_services_total"}
    assert counters <= totals
