"""The alerts: their metrics exist, and they say what to do."""

import re
import subprocess

import pytest
import yaml

from registry.telemetry.metric_table import METRICS
from registry.wire.advice import ADVICE, COMPLAINTS
from tests.deploy.promtool import RULES, alerts
from tests.support.pages import TOP, block_with

PROMETHEUS = frozenset({"up"})  # Prometheus makes these itself.
SAME_ADVICE = {
    "RegistryReplicaLags": "lagging",
    "RegistryReplicaAlone": "leader_silent",
    "RegistryTokensDiffer": "tokens_differ",
    "RegistryTokensExpire": "tokens_expire",
    "RegistryTokenRefused": "token_refused",
    "RegistryDiskSlow": "slow_disk",
    "RegistryDiskNearlyFull": "disk_low",
    "RegistryCertificateEnds": "http_certificate_ends",
    "RegistryEvictionsHeld": "evictions_held",
    "RegistryChecksLate": "checks_late",
    "RegistryPanics": "panic",
    "RegistryKeysNearlyFull": "keys_nearly_full",
    "RegistryKeysFull": "keys_full",
    "RegistryLocksNearlyFull": "locks_nearly_full",
    "RegistryLocksFull": "locks_full",
    "RegistryLogsNotShipped": "logs_not_shipped",
}
_METRIC = re.compile(r"\b(?:(?:registry|process|hana)_[a-z_]+|up)\b(?=[{\[ ])")


@pytest.mark.parametrize("name", alerts())
def test_an_alert_says_what_happened_and_what_to_do(name: str) -> None:
    rule = alerts()[name]

    assert set(rule) <= {"alert", "expr", "for", "labels", "annotations"}
    assert rule["labels"]["severity"] in {"page", "ticket"}
    of_service = {"service_runbook", "runbook_url"} if "owner" in rule["expr"] else ()
    annotations = set(rule["annotations"]) - {"likely_cause"}
    assert annotations == {"summary", "try", "runbook", *of_service}


@pytest.mark.parametrize(("name", "code"), SAME_ADVICE.items())
def test_an_alert_gives_the_same_advice_as_the_command_line(
    name: str, code: str
) -> None:
    text = alerts()[name]["annotations"]["try"].removesuffix(".")

    assert text[:1].lower() + text[1:] in ADVICE[code]


def test_each_problem_that_a_replica_reports_has_an_alert() -> None:
    """One alert covers all of them, but for those that have their own."""
    expression = alerts()["RegistryReplicaDegraded"]["expr"]
    (others,) = re.findall('code!~"(.*?)"', expression)
    left_out = {code for code in COMPLAINTS if re.fullmatch(others, code)}

    assert left_out == {*SAME_ADVICE.values(), "raft_certificate_ends"} & {*COMPLAINTS}


def test_no_alert_advises_to_start_a_replica_empty() -> None:
    """Two may be down, and the last writes may be on one of their disks."""
    advice = {name: rule["annotations"]["try"] for name, rule in alerts().items()}

    assert [name for name, text in advice.items() if "an empty one will" in text] == []
    assert "doctor" in advice["RegistryReplicaDown"]


def test_every_metric_of_an_alert_exists() -> None:
    """An alert on a renamed metric would never come."""
    used = set(_METRIC.findall(str(yaml.safe_load(RULES.read_text()))))

    assert used - PROMETHEUS - METRICS.keys() == set()
    assert len(used) > len(PROMETHEUS)


def test_the_prometheus_operator_gets_the_same_alerts() -> None:
    """The command of docs/operations/kustomize.md sends them."""
    command = block_with("bash", "PrometheusRule", "docs/operations/kustomize.md")
    script = f"kubectl() {{ cat; }}\n{command}"
    sent = subprocess.run(
        ["bash", "-euc", script], cwd=TOP, capture_output=True, check=True
    ).stdout

    made = yaml.safe_load(sent)
    assert made["kind"] == "PrometheusRule"
    assert made["spec"] == yaml.safe_load(RULES.read_text())
