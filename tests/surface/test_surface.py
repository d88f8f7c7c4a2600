"""Programs, scripts and configurations that work now go on working.

`surface.json` is the list of what they may rely on; `record.py` says how it grows.
"""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest
from prometheus_client import Metric
from prometheus_client.parser import text_string_to_metric_families

from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import TOP, environment
from registry.state.catalog.rules import SchemaOf
from tests.support.api.consul import running_consul
from tests.support.api.key_tokens import FABIO
from tests.support.api.tokens import bearer
from tests.support.processes.duties import register
from tests.surface.http_names import labelled
from tests.surface.key_names import names_without_keys
from tests.surface.record import Surface, broken, current, recorded
from tests.surface.replica import Replica

pytestmark = pytest.mark.e2e

# A cluster of one has no links and no read replicas, and so none of their metrics.
LINK_METRICS = {
    "registry_raft_link_bytes_received_total",
    "registry_raft_link_bytes_sent_total",
    "registry_raft_link_messages_sent_total",
    "registry_raft_links_rejected_total",
    "registry_raft_links_up",
    "registry_raft_feeder_changes_total",
    "registry_read_replica_feeder",
    "registry_read_replica_has_feeder",
    "registry_read_replica_lag",
}
# These have samples only with peers, certificates, issuers, probes, calls, links or
# trouble.
MAY_BE_EMPTY = {
    "registry_breaker_transitions_total",
    "registry_certificate_ends_soon",
    "registry_certificate_ends_timestamp_seconds",
    "registry_degraded",
    "registry_health_check_duration_seconds",
    "registry_issuer_keys",
    "registry_limit_filler_ratio",
    "registry_link_services_needed",
    "registry_opinions_total",
    "registry_service_commonest_error",
    "registry_service_likely_cause",
    "registry_service_slow",
    "registry_service_usual_latency_seconds",
    "registry_tokens_differ",
    "registry_raft_peer_lag",
    "registry_raft_peer_up",
    "registry_reported_calls_total",
    "registry_route_no_instance_total",
    "registry_route_picks_total",
    "registry_service_calls_per_second",
    "registry_service_contact",
    "registry_service_down",
    "registry_service_down_together",
    "registry_service_error_ratio",
    "registry_service_given_up_ratio",
    "registry_service_expected_instances",
    "registry_service_failed_over",
    "registry_service_latency_seconds",
    "registry_service_problem",
    "registry_service_was_down",
    "registry_services_failed_over",
    "registry_sync_age_seconds",
    "registry_sync_copies",
    "registry_sync_problems",
    "registry_version_calls_per_second",
    "registry_version_error_ratio",
    "registry_version_given_up_ratio",
    "registry_version_latency_seconds",
    "registry_version_listed_instances",
    "registry_version_share_ratio",
    "registry_version_verdict",
}


@pytest.fixture(scope="module")
def present(replica: Replica) -> Surface:
    return current(replica)


@pytest.fixture(scope="module")
def scraped(replica_url: str, present: Surface) -> dict[str, Metric]:
    """Scrape after ``present`` has used every protocol, while a service is there."""
    service_id = register(replica_url, "scraped")
    text = ask(replica_url, "/metrics").body.decode()
    ask(replica_url, f"/deregister/{service_id}", method="DELETE")
    return {
        family.name + "_total" * (family.type == "counter"): family
        for family in text_string_to_metric_families(text)
    }


def run(*words: str, **settings: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "registry", *words],
        cwd=TOP,
        env=environment(settings),
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.parametrize("kind", recorded())
def test_public_names_keep_their_meaning(kind: str, present: Surface) -> None:
    problems = sorted(broken(recorded()[kind], present.get(kind, {})))

    assert not problems, "users rely on these:\n" + "\n".join(problems)


# The record has the answers for a client without a token.
@pytest.mark.parametrize("token", [FABIO, bearer("unknown")], ids=["known", "unknown"])
def test_a_token_without_rights_for_keys_gets_the_same_answers_as_no_token(
    token: dict[str, str], replica: Replica
) -> None:
    url = replica.guarded_url

    assert names_without_keys(url, token) == names_without_keys(url)


async def test_every_client_gets_those_answers_before_the_finalize(
    replica: Replica,
) -> None:
    async with running_consul(schema=SchemaOf.outages) as api:
        unfinalized = await asyncio.to_thread(names_without_keys, api.url)

    assert unfinalized == names_without_keys(replica.guarded_url)


@pytest.mark.parametrize("protocol", ["consul", "eureka", "xds"])
def test_every_route_of_a_protocol_has_a_recorded_answer(protocol: str) -> None:
    answered = {
        name.removesuffix(" status").partition("?")[0]
        for name in recorded()[f"{protocol} answers"]
    }

    assert sorted(recorded()[protocol].keys() - answered) == []


def test_listed_metrics_are_in_a_scrape(scraped: dict[str, Metric]) -> None:
    shown = {
        name
        for name, family in scraped.items()
        if family.samples or name in MAY_BE_EMPTY
    }
    lost = sorted(recorded()["metrics"].keys() - LINK_METRICS - shown)

    assert not lost, "users rely on these:\n" + "\n".join(lost)


def test_scraped_metrics_have_the_listed_types_and_labels(
    scraped: dict[str, Metric],
) -> None:
    promised = recorded()["metrics"]
    shown = {
        name: labelled(family.type, sample.labels.keys() - {"le"})
        for name, family in scraped.items()
        for sample in family.samples
    }

    assert {name: promised.get(name, said) for name, said in shown.items()} == shown


def test_exit_codes_tell_scripts_what_happened(replica_url: str) -> None:
    ports = ReservedPorts()
    try:
        without_replica = f"http://{LOOPBACK}:{ports.take()}"
        codes = [
            run("services", "--url", replica_url).returncode,
            run("deregister", "unknown", "--url", replica_url).returncode,
            run("services", "--no-such-option").returncode,
            run("services", "--url", without_replica).returncode,
        ]
    finally:
        ports.close()

    assert codes == [0, 1, 2, 3]


@pytest.mark.parametrize(
    "name", ["SERVICE_REGISTRY_TOKEN", "SERVICE_REGISTRY_TOKEN_FILE"]
)
def test_clients_read_their_token_from_the_environment(
    name: str, tmp_path: Path
) -> None:
    done = run("services", **{name: f"{tmp_path}/no such file"})

    assert done.returncode == 2
    assert name in done.stderr


def test_the_state_folder_follows_the_desktop_standard(tmp_path: Path) -> None:
    done = run("config", "show", XDG_STATE_HOME=str(tmp_path))

    assert str(tmp_path / "service-registry") in done.stdout
