"""Builds the response to a Prometheus scrape. Only this module uses prometheus_client.

We do not count with that library's Counter and Gauge classes. The numbers are plain
values, kept in `counters.py` or by other parts of the replica, and become metrics only
during a scrape. This has two advantages:

- Counting takes no lock.
- The metrics have exactly the names that we give them. The library would rename the
  gauge ``registry_services_total``, and add ``_created`` series.

`metric_table.py` has the kind, help text and labels of each metric.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
)
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from registry.discovery.reach import is_replaced
from registry.limits.budgets.pacer import Lane
from registry.ports import ClusterView, MemberView
from registry.replication.readiness import is_new_cluster
from registry.routing.callers.protocols import ignores_policies
from registry.state.catalog.outages.callers import EVERYTHING
from registry.state.catalog.views import Catalog
from registry.telemetry import logs
from registry.telemetry.counters import Counters, Counts, Latencies
from registry.telemetry.metric_table import COUNTER, GROUPS, SERVICES, labels_of, row_of

# The classic format, which every version of Prometheus reads.
CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

# A peer counts as down if it has sent nothing for this long. Peers normally send a
# message at least once a second.
PEER_SILENT_S = 5.0
# A service is in panic mode if it lists ejected instances because it has no others.
# `registry_panic` counts such services, except those whose calls go to a failover. A
# scrape checks at most this many services for a failover, because it blocks the event
# loop while it runs.
MAX_EXCUSED_PANICS = 100

Source = Callable[[], Mapping[str, float]]
# Returns the values of labelled metrics, by metric name and then by label value. If a
# metric has several labels, the inner key is a tuple of their values.
Families = Callable[[], Mapping[str, Mapping[Any, float]]]
HistogramSource = Callable[[], Mapping[tuple[str, ...], Latencies]]


class Metrics(Counters, Collector):
    """All metrics of a replica.

    The counters are inherited from ``Counters``. The other values are read from the
    replica's state at each scrape.
    """

    def __init__(self, view: Callable[[], ClusterView], catalog: Catalog) -> None:
        super().__init__()
        self._view = view
        self._catalog = catalog
        self._sources: list[Source] = []
        self._families: list[Families] = []
        self._histogram_sources: dict[str, HistogramSource] = {}
        self._settlings: list[Callable[[], None]] = []
        # Values of the labels of registry_build_info.
        self.build: tuple[str, ...] = ()
        self._registry = CollectorRegistry(auto_describe=False)
        self._registry.register(self)
        ProcessCollector(registry=self._registry)

    def register_source(self, *sources: Source) -> None:
        """Add functions that return values by metric name. Each scrape calls them."""
        self._sources += sources

    def register_families(self, families: Families) -> None:
        """Add a function that returns values by metric name and label values."""
        self._families.append(families)

    def register_histogram(self, name: str, histogram: HistogramSource) -> None:
        """Add a histogram, keyed by its label values, to be read at each scrape."""
        self._histogram_sources[name] = histogram

    def register_settling(self, settle: Callable[[], None]) -> None:
        """Add a function that is called before each scrape.

        Some code, such as the fast path, keeps its own counts. Its ``settle`` function
        adds those counts to the metrics.
        """
        self._settlings.append(settle)

    def settle(self) -> None:
        """Bring all counters up to date."""
        for settle in self._settlings:
            settle()

    def exposition(self) -> bytes:
        """Return all metrics except those of services, in Prometheus' text format."""
        return generate_latest(self._registry)

    def collect(self) -> Iterable[Metric]:
        """Yield all metrics. The library calls this for each scrape."""
        self.settle()
        yield from self._catalog_families()
        yield from self._raft_families()
        for name, counts in self.counts.items():
            is_of_requests = name == "registry_requests_total"
            yield _family(name, _with_errors(counts) if is_of_requests else counts)
        for name, histogram in self.histograms.items():
            yield _histogram(name, histogram)
        yield _number("registry_log_lines_lost_total", logs.lost_lines())
        if self.build:
            yield _family("registry_build_info", {self.build: 1})
        for name, source in self._histogram_sources.items():
            yield _histogram(name, source())
        for families in self._families:
            for name, series in families().items():
                yield _family(name, series)
        for numbers in self._sources:
            for name, value in numbers().items():
                yield _number(name, value)

    def _catalog_families(self) -> Iterator[Metric]:
        # Leave out the instance counts until this replica has caught up, as its catalog
        # may still be empty (invariant I10 in architecture.md).
        caught_up = self._view().caught_up
        catalog = self._catalog
        seen = {"registry_services_total": catalog.instances.count}
        seen["registry_services_healthy"] = catalog.instances.healthy
        remote, healthy = catalog.instances.remote_counts
        seen["registry_remote_instances"] = remote
        seen["registry_remote_instances_healthy"] = healthy
        for name, value in seen.items():
            yield _family(name, {(): value} if caught_up else {})
        yield _number("registry_catalog_index", catalog.index)
        yield _number("registry_registrations", catalog.registrations)
        yield _number("registry_service_names", catalog.instances.service_count)
        yield _number("registry_registrations_bytes", catalog.instances.bytes)
        yield _number("registry_addresses_drained", len(catalog.drains.entries))
        yield _number(
            "registry_shared_addresses", len(catalog.instances.addresses.shared)
        )
        yield _number("registry_registrations_gone", len(catalog.tombstones.gone))
        yield _number("registry_registrations_barred", catalog.barred_count)
        yield _number("registry_names_reserved", len(catalog.claims.left))
        yield _family("registry_breaker_state", catalog.breaker_states())
        yield _number("registry_panic", _panicking(catalog))

    def _raft_families(self) -> Iterator[Metric]:
        view = self._view()
        yield _number("registry_raft_term", view.term)
        yield _number("registry_raft_is_leader", view.role == "leader")
        yield _number("registry_raft_caught_up", view.caught_up)
        is_founder = is_new_cluster(view) and not view.is_reader
        yield _number("registry_cluster_new", is_founder)
        yield _number("registry_raft_applied_index", view.applied_index)
        yield _number("registry_raft_commit_index", view.commit_index)
        yield _number("registry_raft_last_index", view.last_index)
        if view.contact_age_s is not None:
            yield _number("registry_raft_contact_age_seconds", view.contact_age_s)
        yield _number("registry_raft_lag_seconds", view.lag_s)
        yield _number("registry_is_read_replica", view.is_reader)
        if view.is_reader:
            yield _number("registry_read_replica_has_feeder", bool(view.feeder))
            feeders = {view.feeder: 1} if view.feeder else {}
            yield _family("registry_read_replica_feeder", feeders)
            return  # A read replica knows the other replicas only through its feeder.
        readers = [one for one in view.readers if _is_responsive(one)]
        yield _number("registry_read_replicas", len(readers))
        fed = sum(one.feeder == view.node_id for one in readers)
        yield _number("registry_read_replicas_fed", fed)
        yield _family("registry_read_replica_lag", _lags(view, readers))
        peers = [m for m in view.members if m.node_id != view.node_id]
        yield _family(
            "registry_raft_peer_up", {p.node_id: _is_responsive(p) for p in peers}
        )
        yield _family("registry_raft_peer_lag", _lags(view, peers))


async def services_text(
    samples: Mapping[str, Mapping[tuple[str, ...], float]], lane: Lane
) -> bytes:
    """Return the metrics of services in the text format.

    This does not use prometheus_client. These metrics have thousands of series, and
    prometheus_client cannot yield to the event loop within a metric.
    """
    parts = []
    for name, (kind, text, *_) in GROUPS[SERVICES].items():
        parts.append(f"# HELP {name} {text}\n# TYPE {name} {kind}\n".encode())
        labels = ",".join(f'{label}="%s"' for label in labels_of(name))
        line = f"{name}{{{labels}}} %r\n" if labels else f"{name} %r\n"
        async for part in lane.slices(samples.get(name, {}).items()):
            lines = [line % (*map(_escaped, key), float(value)) for key, value in part]
            parts.append("".join(lines).encode())
    return b"".join(parts)


def _escaped(value: str) -> str:
    return value.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")


def _is_responsive(peer: MemberView) -> bool:
    """True if a peer is connected, and has sent a message recently.

    The connection alone is not enough, because a peer that hangs stays connected.
    """
    age_s = peer.contact_age_s
    return peer.connected and age_s is not None and age_s < PEER_SILENT_S


def _lags(view: ClusterView, others: Iterable[MemberView]) -> dict[str, int]:
    # Leave out silent replicas. Their last known index is old, so their lag would be
    # wrong.
    lags = {one.node_id: view.lag_of(one) for one in others if _is_responsive(one)}
    return {node_id: lag for node_id, lag in lags.items() if lag is not None}


def _with_errors(requests: Counts) -> Counts:
    """Return the request counts, with a 5xx count of 0 for paths that have none.

    Prometheus sees an increase only between two samples. Without the 0, it would miss a
    path's first error.
    """
    return {(method, route, "5xx"): 0 for method, route, _ in requests} | requests


def _panicking(catalog: Catalog) -> int:
    names = {key[0] for key in catalog.breakers}
    found = list(filter(catalog.is_panic, names))
    replaced = [n for n in found[:MAX_EXCUSED_PANICS] if is_replaced(catalog, n)]
    if not replaced or ignores_policies(catalog, EVERYTHING):
        return len(found)
    return len(found) - sum(not ignores_policies(catalog, name) for name in replaced)


def _number(name: str, value: float) -> Metric:
    return _family(name, {(): value})


def _family[Labels: str | tuple[str, ...]](
    name: str, series: Mapping[Labels, float]
) -> Metric:
    """Return a metric with one number for each combination of label values."""
    kind, text, *_ = row_of(name)
    make = CounterMetricFamily if kind == COUNTER else GaugeMetricFamily
    family = make(name, text, labels=labels_of(name))
    for values, value in sorted((_listed(k), v) for k, v in series.items()):
        family.add_metric(values, value)
    return family


def _histogram[Labels: str | tuple[str, ...]](
    name: str, series: Mapping[Labels, Latencies]
) -> Metric:
    family = HistogramMetricFamily(name, row_of(name)[1], labels=labels_of(name))
    for values, found in series.items():
        family.add_metric(_listed(values), found.buckets(), sum_value=found.sum_s)
    return family


def _listed(values: str | tuple[str, ...]) -> Sequence[str]:
    return (values,) if isinstance(values, str) else values
