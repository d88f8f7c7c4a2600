"""The fields ``check`` and ``initial_status``."""

import orjson
import pytest

from registry.errors import InvalidField
from registry.model import Check, OtherProbe, RegistrationRequest, Status
from registry.protocols.registrations import registration
from registry.protocols.registrations.checks import fields_of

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


def _lenient(kind="http", path="/health", other=None, **more):
    other = other and OtherProbe(*other)
    return Check(kind, path, is_lenient=True, other=other, **more)


@pytest.mark.parametrize(
    ("given", "meant"),
    [
        (
            {"kind": "http", "path": "/up", "port": 9090},
            _lenient(path="/up", other=("http", 9090, "/up")),
        ),
        ({"port": "9090"}, _lenient(other=("http", 9090, "/health"))),
        ({"port": 99_999, "failures": 2}, _lenient(failures=2)),
        (
            {"http": "http://localhost:9000/ping?a=b", "interval": "10s"},
            _lenient(other=("http", 9000, "/ping?a=b"), interval_seconds=10),
        ),
        (
            {"url": "https://10.0.0.1:8443/ping"},
            _lenient(other=("http", 8443, "https://10.0.0.1:8443/ping")),
        ),
        (
            {"httpGet": {"path": "/healthz", "port": 8081}},
            _lenient(other=("http", 8081, "/healthz")),
        ),
        ({"kind": "tcp", "port": 8081}, _lenient("tcp", "", ("tcp", 8081, ""))),
        ({"grpc": "localhost:81/shop"}, _lenient(other=("grpc", 81, "shop"))),
        (
            {"kind": "grpc", "path": "shop", "port": 81},
            _lenient("grpc", "shop", ("grpc", 81, "shop")),
        ),
        ({"http": "http://10.0.0.2:81/ping"}, _lenient()),
        ({"kind": "http", "host": "10.0.0.2", "path": "no path"}, _lenient()),
        ({"args": ["/check.sh"], "interval": "never"}, _lenient()),
        ({"test": ["CMD", "true"], "interval": "1m30s"}, _lenient(interval_seconds=90)),
        ({"type": "script"}, _lenient()),
    ],
)
def test_a_check_that_cannot_be_made_is_lenient(given: object, meant: Check) -> None:
    noted: list[str] = []
    body = orjson.dumps({**MINIMAL, "check": given})

    assert registration.parse(body, noted.append).check == meant
    assert "is not possible, so send heartbeats" in noted[0]
    # `registry import` sends what an answer shows.
    assert _parse(check=fields_of(meant, "10.0.0.1")).check == meant


@pytest.mark.parametrize("check", [{"port": 9090}, {"lenient": True}])
def test_a_health_endpoint_outranks_a_lenient_check(check: object) -> None:
    noted: list[str] = []
    body = orjson.dumps({**MINIMAL, "check": check, "health_endpoint": "/up"})

    assert registration.parse(body, noted.append).check is None
    assert noted[-1] == "check does not count: health_endpoint is checked instead"
    assert not any("proves life" in text for text in noted)


def test_a_check_that_asks_to_be_lenient_probes_what_it_names() -> None:
    noted: list[str] = []
    check = {"lenient": True, "http": "http://10.0.0.1:80/up", "failures": -1}
    body = orjson.dumps({**MINIMAL, "check": check})

    parsed = registration.parse(body, noted.append).check
    assert parsed == _lenient(other=("http", 80, "/up"))
    assert noted[0].startswith("check.failures does not count")


def test_a_ttl_is_no_check() -> None:
    noted: list[str] = []
    body = orjson.dumps({**MINIMAL, "check": {"TTL": "30s"}})

    assert registration.parse(body, noted.append).check == _lenient()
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
