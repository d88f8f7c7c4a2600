"""The fields ``check`` and ``initial_status``."""

import orjson
import pytest

from registry.api.messages import registration
from registry.errors import InvalidField
from registry.model import Check, RegistrationRequest, Status

MINIMAL = {"name": "web", "host": "10.0.0.1", "port": 80}


def _parse(**changes: object) -> RegistrationRequest:
    return registration.parse(orjson.dumps({**MINIMAL, **changes}))


def test_a_complete_check_is_accepted_unchanged() -> None:
    wanted = {
        "kind": "http",
        "path": "http://10.0.0.1:80/ready",
        "interval_seconds": 5,
        "timeout_seconds": 0.5,
        "failures": 2,
        "successes": 3,
        "expected_status": 204,
        "a later version's": {},
    }

    check = _parse(check=wanted).check

    assert check == Check("http", "http://10.0.0.1:80/ready", 5.0, 0.5, 2, 3, 204)


@pytest.mark.parametrize(
    ("changes", "check"),
    [
        ({}, None),
        ({"check": None}, None),
        ({"check": {}}, Check("http", "/health")),
        ({"check": {}, "health_endpoint": "/live"}, Check("http", "/live")),
        ({"check": {"kind": "tcp"}, "health_endpoint": "/live"}, Check("tcp")),
        ({"check": {"kind": "grpc", "path": "a.B"}}, Check("grpc", "a.B")),
    ],
)
def test_missing_fields_come_from_the_registration_or_the_settings(
    changes: dict[str, object], check: Check | None
) -> None:
    assert _parse(**changes).check == check


@pytest.mark.parametrize(
    ("check", "field"),
    [
        ("ping", "check"),
        ([], "check"),
        ({"kind": 1}, "check.kind"),
        ({"kind": "x" * 33}, "check.kind"),
        ({"path": "no slash"}, "check.path"),
        ({"path": "http://10.0.0.2/"}, "check.path"),
        ({"kind": "grpc", "path": "x" * 2049}, "check.path"),
        ({"interval_seconds": True}, "check.interval_seconds"),
        ({"interval_seconds": 86_401}, "check.interval_seconds"),
        ({"timeout_seconds": 0.01}, "check.timeout_seconds"),
        ({"timeout_seconds": "5 apples"}, "check.timeout_seconds"),
        ({"failures": 1.5}, "check.failures"),
        ({"successes": 1_001}, "check.successes"),
        ({"expected_status": 99}, "check.expected_status"),
    ],
)
def test_every_field_of_a_check_is_bounded(check: object, field: str) -> None:
    with pytest.raises(InvalidField, match=field) as caught:
        _parse(check=check)

    assert caught.value.field == field


CONSUL = {"DeregisterCriticalServiceAfter": "90m", "Interval": "10s", "Timeout": "5s"}
KUBERNETES = {"initialDelaySeconds": 3, "periodSeconds": 10, "failureThreshold": 2}


@pytest.mark.parametrize(
    ("given", "meant"),
    [
        ("tcp", Check("tcp")),
        ("/ping", Check("http", "/ping")),
        ("tcp://10.0.0.1:80", Check("tcp")),
        ({"type": "tcp"}, Check("tcp")),
        ({"type": "HTTP", "path": "/ping"}, Check("http", "/ping")),
        ({"Type": "grpc", "path": "a.B", "interval": 5}, Check("grpc", "a.B", 5.0)),
        ({"kind": "https"}, Check("http", "https://10.0.0.1:80/health")),
        ({"url": "http://10.0.0.1/ping"}, Check("http", "/ping")),
        ({"http": "/a b"}, Check("http", "/health")),
        # The registered address may have this name.
        ({"http": "http://web-1.example.com:80/ping"}, Check("http", "/ping")),
        (
            {**CONSUL, "HTTP": "http://localhost:80/ping?a=1"},
            Check("http", "/ping?a=1", 10.0, 5.0),
        ),
        ({**CONSUL, "TCP": "10.0.0.1:80"}, Check("tcp", "", 10.0, 5.0)),
        ({**CONSUL, "GRPC": "127.0.0.1:80/a.B"}, Check("grpc", "a.B", 10.0, 5.0)),
        (
            {**KUBERNETES, "httpGet": {"path": "/healthz", "port": "http"}},
            Check("http", "/healthz", 10.0, 0.0, 2),
        ),
        ({**KUBERNETES, "tcpSocket": {"port": 80}}, Check("tcp", "", 10.0, 0.0, 2)),
        ({"grpc": {"port": 80, "service": "a.B"}}, Check("grpc", "a.B")),
        # Nomad's.
        (
            {
                "type": "http",
                "path": "/a",
                "port": "web",
                "success_before_passing": "3",
            },
            Check("http", "/a", successes=3),
        ),
        ({"type": "grpc", "port": "80", "grpc_service": "a.B"}, Check("grpc", "a.B")),
        ({"interval": "1m30s", "retries": 5}, Check("http", "/health", 90.0, 0.0, 5)),
        # Released versions ignored a wrong interval under this name.
        ({"type": "tcp", "interval": "-"}, Check("tcp")),
    ],
)
def test_checks_of_other_software_are_translated(given: object, meant: Check) -> None:
    noted: list[str] = []
    body = orjson.dumps({**MINIMAL, "check": given})

    assert registration.parse(body, noted.append).check == meant
    assert noted[-1].startswith(f'check was read as {{"kind":"{meant.kind}"')


@pytest.mark.parametrize(
    "given",
    [
        {"http": "http://10.0.0.2:80/ping"},
        {"http": "http://localhost:9000/ping", "interval": "10s"},
        {"httpGet": {"path": "/healthz", "port": 8081}},
        {"kind": "tcp", "port": 8081},
        {"kind": "http", "host": "10.0.0.2"},
        {"args": ["/check.sh"], "interval": "10s"},
        {"test": ["CMD", "curl", "-f", "http://localhost"], "interval": "1m30s"},
        {"type": "script"},
    ],
)
def test_no_check_is_made_that_nobody_asked_for(given: object) -> None:
    noted: list[str] = []
    body = orjson.dumps({**MINIMAL, "check": given})

    assert registration.parse(body, noted.append).check is None
    assert "is not possible, so send heartbeats" in noted[0]


def test_a_ttl_is_no_check() -> None:
    noted: list[str] = []
    body = orjson.dumps({**MINIMAL, "check": {"TTL": "30s"}})

    assert registration.parse(body, noted.append).check is None
    assert "send heartbeats, and ttl_seconds beside the check" in noted[0]


@pytest.mark.parametrize(
    "check",
    [
        {"intervalSeconds": "10s", "Kind": "TCP"},
        {"kind": "tcp", "path": "", "interval_seconds": "PT10S", "failures": 0},
        {"kind": "tcp", "interval_seconds": 10, "expected_status": None},
    ],
)
def test_other_spellings_need_no_warning(check: object) -> None:
    noted: list[str] = []
    body = orjson.dumps({**MINIMAL, "check": check})

    assert registration.parse(body, noted.append).check == Check("tcp", "", 10.0)
    assert noted == []


def test_the_initial_status_is_healthy_or_starting() -> None:
    assert _parse().initial_status is None
    assert _parse(initial_status="starting").initial_status is Status.STARTING
    assert _parse(initial_status="healthy").initial_status is Status.HEALTHY
    assert _parse(initial_status="UP").initial_status is Status.HEALTHY
    for value in ("unhealthy", "draining", 1, ["healthy"]):
        with pytest.raises(InvalidField, match="initial_status"):
            _parse(initial_status=value)
