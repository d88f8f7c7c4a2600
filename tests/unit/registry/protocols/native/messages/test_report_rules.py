"""Rules for reports of calls, and the field that each error names."""

import orjson
import pytest

from registry.errors import InvalidField
from registry.protocols.native.messages import report_rules
from registry.protocols.native.messages.report_rules import reporter_of
from registry.routing.outcomes.reports import Report

CALL: dict[str, object] = {"service": "web", "instance": "id-1", "outcome": "error"}
SUMS: dict[str, object] = {"service": "web", "instance": "id-1", "ok": 5}


def _report(fields: dict[str, object], where: str = "") -> Report:
    return report_rules.report(where, orjson.loads(orjson.dumps(fields)))


@pytest.mark.parametrize(
    ("fields", "report"),
    [
        (CALL, Report(service="web", instance="id-1", outcome="error")),
        (
            {"pick": "a.1.1", "outcome": "success", "status": 200, "latency_ms": 3},
            Report(pick="a.1.1", outcome="success", status=200, latency_ms=3.0),
        ),
        (
            {"pick": "a.1.1", "service": "web", "instance": "i", "outcome": "reset"},
            Report(pick="a.1.1", service="web", instance="i", outcome="reset"),
        ),
        (
            # As the page of the API shows it: what is not known is ignored.
            {
                "service": "web",
                "instance": "web-2",
                "window_ms": 1000,
                "sample_ms": [0, 2.5],
                "ok": 950,
                "error": 40,
                "timeout": 10,
                "slow": 3,
                "latency_ms": {"p50": 4, "p99": 80},
                "load": {"cpu": 0.7},
            },
            Report(
                service="web",
                instance="web-2",
                ok=950,
                error=40,
                timeout=10,
                slow=3,
                window_ms=1_000,
                sample_ms=(0, 2.5),
            ),
        ),
        (
            {**CALL, "pick": None, "status": None, "ok": None, "origin": "local"},
            Report(service="web", instance="id-1", outcome="error"),
        ),
        ({**SUMS, "ok": 0}, Report(service="web", instance="id-1")),
        # As Go writes fields that are not set.
        (
            {**CALL, "pick": "", "status": 0, "ok": 0, "error": 0, "window_ms": 0},
            Report(service="web", instance="id-1", outcome="error"),
        ),
        (
            {
                "Service": "web",
                "Instance": "id-1",
                "Outcome": "ERROR",
                "latencyMs": "3",
            },
            Report(service="web", instance="id-1", outcome="error", latency_ms=3.0),
        ),
    ],
)
def test_a_valid_report(fields: dict[str, object], report: Report) -> None:
    assert _report(fields) == report


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({}, "service"),
        ({"service": "web"}, "instance"),
        ({"service": "web", "instance": "id-1"}, "outcome"),
        ({"pick": "a.1.1"}, "outcome"),
        ({**CALL, "service": 7}, "service"),
        ({**CALL, "service": ""}, "service"),
        ({**CALL, "service": "x" * 320}, "service"),
        ({**CALL, "instance": "x" * 260}, "instance"),
        ({**CALL, "instance": "a\nb"}, "instance"),
        ({**CALL, "outcome": "fine"}, "outcome"),
        ({**CALL, "outcome": True}, "outcome"),
        ({**CALL, "status": 99}, "status"),
        ({**CALL, "status": 600}, "status"),
        ({**CALL, "status": "5xx"}, "status"),
        ({**CALL, "status": True}, "status"),
        ({**CALL, "latency_ms": -1}, "latency_ms"),
        ({**CALL, "latency_ms": 1e12}, "latency_ms"),
        ({**CALL, "latency_ms": "3 ms"}, "latency_ms"),
        ({**CALL, "ok": 1}, "ok"),
        ({"pick": "a.1.1", "error": 1}, "error"),
        ({"pick": "", "outcome": "error"}, "service"),
        ({"pick": "x" * 513, "outcome": "error"}, "pick"),
        ({"pick": 7, "outcome": "error"}, "pick"),
        ({"pick": "a.1.1", "service": 7, "outcome": "error"}, "service"),
        ({**SUMS, "ok": -1}, "ok"),
        ({**SUMS, "ok": 1_000_001}, "ok"),
        ({**SUMS, "ok": 1.5}, "ok"),
        ({**SUMS, "timeout": True}, "timeout"),
        ({**SUMS, "slow": 6}, "slow"),
        ({**SUMS, "window_ms": 3_600_001}, "window_ms"),
        ({**SUMS, "sample_ms": 5}, "sample_ms"),
        ({**SUMS, "sample_ms": [-1]}, "sample_ms"),
        ({**SUMS, "sample_ms": [1] * 101}, "sample_ms"),
    ],
)
def test_an_error_names_the_field(fields: dict[str, object], field: str) -> None:
    with pytest.raises(InvalidField) as alone:
        _report(fields)
    with pytest.raises(InvalidField) as among:
        _report(fields, "reports[3]")

    assert alone.value.field == field
    assert alone.value.detail.startswith(f"{field} ")
    assert among.value.field == f"reports[3].{field}"
    assert among.value.detail == f"reports[3].{alone.value.detail}"


@pytest.mark.parametrize(
    ("remote", "reporter"),
    [
        ("10.0.0.7", "10.0.0.7"),
        ("::ffff:10.0.0.7", "10.0.0.7"),
        ("2001:db8::1", "2001:db8::1"),
        (None, "unknown"),
        ("", "unknown"),
    ],
)
def test_a_reporter_has_one_name_over_ipv4_and_ipv6(
    remote: str | None, reporter: str
) -> None:
    assert reporter_of(remote) == reporter


@pytest.mark.parametrize(
    ("first_tries", "error"),
    [
        ([{"calls": 1, "failed": 1, "given_up": 1}], r"\[0\].calls must be at least"),
        ([{"calls": 1}, {"failed": 1}], r"\[1\].calls is missing"),
        ([{"calls": 1, "key_hash": 33}], r"\[0\].key_hash must be from 1 to 32"),
        ([7], r"\[0\] must be an object"),
        ([{"calls": 1}] * 34, " must be a list of at most 33"),
    ],
)
def test_wrong_first_tries_are_refused(first_tries: object, error: str) -> None:
    with pytest.raises(InvalidField, match=f"^first_tries{error}"):
        _report(SUMS | {"first_tries": first_tries})


def test_unset_fields_of_serializers_mean_neither_retries_nor_one_key() -> None:
    assert _report(SUMS | {"first_tries": []}) == _report(SUMS)
    assert _report(CALL | {"key_hash": 0, "retry": False}) == _report(CALL)
