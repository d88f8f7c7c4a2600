"""The exposition: exact names, exact kinds, counted at the scrape."""

import sys
from dataclasses import replace

from bench.fakes.consensus import LEADING
from registry.discovery.registration.drains import DrainRequest
from registry.model import Status
from registry.telemetry.counters import Latencies
from registry.telemetry.metric_table import METRICS
from registry.telemetry.metrics import Metrics
from tests.support.api.use_cases import UseCases


async def test_gauges_count_instances_at_the_scrape() -> None:
    cases = UseCases()
    await cases.register(port=1)
    await cases.report(await cases.register(port=2), Status.UNHEALTHY)

    lines = _lines(cases)

    assert "# TYPE registry_services_total gauge" in lines
    assert "registry_services_total 2.0" in lines
    size_bytes = float(sum(map(len, cases.consensus.proposed[:2])))
    assert f"registry_registrations_bytes {size_bytes}" in lines
    assert "registry_services_healthy 1.0" in lines
    assert "registry_registrations 2.0" in lines


async def test_requests_are_counted_by_method_route_and_class() -> None:
    cases = UseCases()
    for method in ("GET", "GET", "BREW"):
        cases.metrics.observe_request(method, "/services", 200)

    lines = _lines(cases)

    assert "# TYPE registry_requests_total counter" in lines
    for method, count in (("GET", "2.0"), ("other", "1.0")):
        labels = f'method="{method}",route="/services",status="2xx"'
        assert f"registry_requests_total{{{labels}}} {count}" in lines


async def test_proposals_are_counted_by_result_and_timed() -> None:
    cases = UseCases()
    await cases.register()

    lines = _lines(cases)

    assert 'registry_proposals_total{result="committed"} 1.0' in lines
    assert 'registry_proposal_duration_seconds_bucket{le="0.001"} 1.0' in lines
    assert "registry_proposal_duration_seconds_count 1.0" in lines


async def test_requests_are_timed_by_method_and_route() -> None:
    cases = UseCases()
    cases.metrics.observe_latency("GET", "/services", 0.03)
    cases.metrics.observe_latency("BREW", "/services", 0.0002)

    lines = _lines(cases)

    name = "registry_request_duration_seconds"
    for method, le in (("GET", "0.05"), ("other", "0.00025")):
        labels = f'le="{le}",method="{method}",route="/services"'
        assert f"{name}_bucket{{{labels}}} 1.0" in lines
    assert f'{name}_sum{{method="GET",route="/services"}} 0.03' in lines


async def test_each_peer_has_a_lag() -> None:
    """Of one that is not heard the lag is not known: no number is better than an old
    one."""
    cases = UseCases()
    await cases.register()

    lines = _lines(cases)

    assert 'registry_raft_peer_up{peer="b"} 1.0' in lines
    assert 'registry_raft_peer_up{peer="c"} 0.0' in lines
    assert 'registry_raft_peer_lag{peer="b"} 1.0' in lines
    assert not [line for line in lines if 'peer_lag{peer="c"' in line]


async def test_a_peer_that_hangs_is_not_up() -> None:
    """Its connection stands for a while."""
    me, peer, _ = LEADING.members
    view = replace(LEADING, members=(me, replace(peer, contact_age_s=12.0)))
    metrics = Metrics(lambda: view, UseCases().machine.catalog)
    text = metrics.exposition().decode()

    assert 'registry_raft_peer_up{peer="b"} 0.0' in text
    assert "registry_raft_peer_lag{" not in text


async def test_a_component_can_add_a_histogram() -> None:
    cases, latencies = UseCases(), Latencies()
    latencies.observe(0.004)
    name = "registry_raft_sync_duration_seconds"
    cases.metrics.register_histogram(name, lambda: {(): latencies})

    lines = _lines(cases)

    assert f'{name}_bucket{{le="0.0025"}} 0.0' in lines
    assert f'{name}_bucket{{le="0.005"}} 1.0' in lines


async def test_the_process_reports_its_resources() -> None:
    cases = UseCases()
    cases.metrics.register_source(lambda: {"registry_tasks": 3.0})

    lines = _lines(cases)

    assert "registry_tasks 3.0" in lines
    names = {line.partition(" ")[0] for line in lines}
    if sys.platform == "linux":  # prometheus_client reads them from /proc.
        assert {"process_open_fds", "process_resident_memory_bytes"} <= names


async def test_checks_are_counted() -> None:
    cases = UseCases()
    cases.metrics.observe_check(kind="tcp", passed=False, latency_s=0.02)
    cases.metrics.observe_check(kind="http", passed=True, latency_s=0.2)

    lines = _lines(cases)

    assert "registry_health_checks_total 2.0" in lines
    assert "registry_health_check_failures_total 1.0" in lines
    duration = "registry_health_check_duration_seconds_bucket"
    assert f'{duration}{{kind="tcp",le="0.025"}} 1.0' in lines
    assert f'{duration}{{kind="http",le="0.1"}} 0.0' in lines


async def test_results_of_duties_are_counted_by_name() -> None:
    cases = UseCases()
    cases.metrics.observe_evictions("lease_expired", 3)
    cases.metrics.observe_hold()
    cases.metrics.observe_opinion("agreed")
    cases.metrics.observe_revivals(2)

    lines = _lines(cases)

    assert 'registry_evictions_total{cause="lease_expired"} 3.0' in lines
    assert "registry_eviction_holds_total 1.0" in lines
    assert 'registry_opinions_total{result="agreed"} 1.0' in lines
    assert "registry_revivals_total 2.0" in lines


async def test_gauges_count_drains_shared_addresses_and_ended_registrations() -> None:
    cases = UseCases()
    service_id = await cases.register("web")
    await cases.register("api")
    await cases.drains.drain(service_id, DrainRequest(), deadline_s=cases.now_s)

    lines = _lines(cases)

    assert "registry_addresses_drained 1.0" in lines
    assert "registry_shared_addresses 1.0" in lines
    assert "registry_registrations_gone 0.0" in lines


async def test_a_component_can_add_counters() -> None:
    cases = UseCases()
    name = "registry_raft_syncs_total"
    cases.metrics.register_source(lambda: {name: 4, "registry_new_total": 5})

    lines = _lines(cases)

    assert f"# HELP {name} {METRICS[name][1]}" in lines
    assert f"{name} 4.0" in lines
    assert "# TYPE registry_new_total counter" in lines


def _lines(cases: UseCases) -> list[str]:
    return cases.metrics.exposition().decode().splitlines()
