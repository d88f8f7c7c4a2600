"""Registrations as people and serializers write them: what is meant, or the remedy."""

import re

import orjson
import pytest

from registry.errors import InvalidField
from registry.http.warnings import bounded
from registry.model import RegistrationRequest, Status
from registry.protocols.registrations import registration

MINIMAL = {"name": "web", "host": "10.0.0.1", "port": 80}
CLEAN = registration.parse(orjson.dumps(MINIMAL))


def _parse(peer: str = "10.0.0.7", /, **fields: object) -> RegistrationRequest:
    return registration.parse(orjson.dumps({**MINIMAL, **fields}), peer=peer)


def _warnings(peer: str = "10.0.0.7", /, **fields: object) -> list[str]:
    noted: list[str] = []
    registration.parse(orjson.dumps({**MINIMAL, **fields}), noted.append, peer)
    return noted


@pytest.mark.parametrize(
    "fields",
    [
        {"port": "80"},
        {"port": 80.0},
        {"host": " 10.0.0.1 "},
        {"host": "http://10.0.0.1:80/"},
        {"host": "10.0.0.1:80"},
        {"host": "10.0.0.1/"},
        {"service_id": ""},
        {"initial_status": ""},
        {"ttl_seconds": "", "weight": ""},
        {"check": ""},
        {"tags": {}},
        {"tags": [None, ""]},
        {"tags": None, "metadata": []},
        {"metadata": {"owner": None}},
        {"Name": "web"},
        {"name": "web "},
    ],
)
def test_other_forms_mean_the_same(fields: dict[str, object]) -> None:
    assert _parse(**fields) == CLEAN
    assert _warnings(**fields) == []


def test_fields_may_be_spelled_as_in_java_and_dot_net() -> None:
    body = (
        b'{"Name": "web", "Host": "web-1", "Port": 80, "ServiceId": "a", '
        b'"ttlSeconds": "1m", "health-endpoint": "/ping", "INITIAL_STATUS": "Starting",'
        b' "metadata": {"someKey": 1}}'
    )
    wanted = registration.parse(body)

    assert (wanted.name, wanted.host, wanted.port) == ("web", "web-1", 80)
    assert (wanted.service_id, wanted.ttl_seconds) == ("a", 60.0)
    assert wanted.health_endpoint == "/ping"
    assert wanted.initial_status is Status.STARTING
    assert wanted.metadata == {"someKey": 1}


def test_a_form_registers() -> None:
    form = b"name=web&host=10.0.0.1&port=80"

    assert registration.parse(form) == CLEAN
    assert registration.parse(form + b"&tags=a").tags == ("a",)
    assert registration.parse(form + b"&tags=a&tags=b").tags == ("a", "b")


def test_a_list_in_a_string_is_no_tag() -> None:
    for tags in ('["a"]', "a,b", "a b"):
        with pytest.raises(InvalidField, match="list of strings"):
            _parse(tags=tags)


def test_the_documented_name_counts_if_both_are_there() -> None:
    fields = {"zone": "a", "Zone": "b"}

    assert _parse(**fields).zone == "a"
    assert _warnings(**fields) == ["zone was sent twice: Zone does not count"]
    assert _parse(zone=None, Zone="b").zone == "b"
    assert _warnings(zone="a", Zone="a") == []


def test_fields_of_the_clients_own_cause_no_warning() -> None:
    own = {"address": "10.0.0.1", "ports": [80], "owner": "web", "hostname": "node-7"}

    assert _warnings(**own) == []
    assert _warnings(ttl=9) == ["ttl is unknown: did you mean ttl_seconds?"]
    assert _warnings(ttl=9, ttl_seconds=9) == []


def test_a_wrong_value_that_released_versions_ignored_is_no_reason_to_refuse() -> None:
    fields = {"Weight": "heavy", "healthEndpoint": "ping"}

    assert _parse(**fields) == CLEAN
    assert [text.split(":")[0] for text in _warnings(**fields)] == [
        "healthEndpoint does not count",
        "Weight does not count",
    ]


@pytest.mark.parametrize(
    ("fields", "remedy"),
    [
        ({"host": "http://web-1:9000"}, 'send "host": "web-1", "port": 9000'),
        ({"host": "web-1:9000", "port": None}, 'send "host": "web-1", "port": 9000'),
        ({"host": "http://web-1/api"}, "must be a name"),
        ({"host": "http://me:secret@web-1"}, "must be a name"),
        ({"name": 7}, "write it in quotes"),
        ({"host": ""}, "host is empty"),
        ({"host": "${POD_IP}"}, "a placeholder that was not replaced"),
        ({"port": "{{ port }}"}, "a placeholder that was not replaced"),
        ({"name": "%NAME%"}, "a placeholder that was not replaced"),
        ({"health_endpoint": "http://x\\@10.0.0.1:80/"}, "must be a path"),
        ({"tags": "a b"}, 'such as ["a", "b"]'),
    ],
)
def test_a_refusal_names_the_remedy(fields: dict[str, object], remedy: str) -> None:
    with pytest.raises(InvalidField, match=re.escape(remedy)) as caught:
        _parse(**fields)

    assert "secret" not in str(caught.value.detail)


@pytest.mark.parametrize("host", ["0.0.0.0", "[::]", "0:0::0"])
def test_a_wildcard_from_another_machine_gets_a_warning_with_the_address_to_send(
    host: str,
) -> None:
    assert _warnings("::ffff:10.0.0.7", host=host)[0].endswith("such as 10.0.0.7")


@pytest.mark.parametrize("peer", ["", "127.0.0.1", "::1", "::ffff:127.0.0.1"])
def test_near_hosts_are_accepted_from_the_same_machine(peer: str) -> None:
    assert _parse(peer, host="0.0.0.0").host == "0.0.0.0"
    assert "all addresses" in _warnings(peer, host="0.0.0.0")[0]
    assert _warnings(peer, host="localhost") == []


@pytest.mark.parametrize("host", ["localhost", "127.0.0.2", "::1", "[0::1]"])
def test_a_loopback_host_from_another_machine_gets_a_warning(host: str) -> None:
    assert _warnings(host=host) == [
        f"host {host} can only be reached from its own machine"
    ]


@pytest.mark.parametrize(
    ("host", "endpoint"),
    [
        ("fd00::a", "http://[FD00:0::A]:80/ping"),
        ("[FD00::A]", "http://[fd00::a]/ping"),
        ("Web-1", "HTTP://web-1:80/ping"),
    ],
)
def test_a_health_endpoint_may_spell_the_host_in_another_way(
    host: str, endpoint: str
) -> None:
    assert _parse(host=host, health_endpoint=endpoint).health_endpoint == endpoint


def test_localhost_in_a_health_endpoint_is_the_instance() -> None:
    assert _parse(health_endpoint="http://localhost:80/a?b").health_endpoint == "/a?b"
    with pytest.raises(InvalidField):
        _parse(health_endpoint="http://localhost:81/")


def test_fields_in_a_wrapper_are_refused_with_the_remedy() -> None:
    with pytest.raises(InvalidField, match="directly into the body"):
        registration.parse(orjson.dumps({"instance": MINIMAL}))


def test_warnings_hide_secrets() -> None:
    noted = _warnings(check={"url": "http://10.0.0.1:80/ping?token=hunter2"})

    assert "ping" in bounded(noted)[0]
    assert "hunter2" not in bounded(noted)[0]


def test_a_zero_beside_fields_that_are_not_set_is_doubted() -> None:
    in_go = {"service_id": "", "ttl_seconds": 0, "weight": 0, "metadata": None}

    assert [text[:14] for text in _warnings(**in_go)] == [
        "ttl_seconds 0 ",
        "weight 0 means",
    ]
    assert _warnings(ttl_seconds=0, weight=0) == []


@pytest.mark.parametrize(
    "fields",
    [
        {"initialStatus": "starting"},
        {"initial_status": "starting", "check": {"args": ["/check.sh"]}},
    ],
)
def test_an_instance_that_nothing_would_list_does_not_begin_as_starting(
    fields: dict[str, object],
) -> None:
    assert _parse(**fields).initial_status is None
    assert "starting does not count" in _warnings(**fields)[-1]


@pytest.mark.parametrize(
    "fields", [{}, {"check": {"kind": "tcp"}}, {"health_endpoint": "/ping"}]
)
def test_starting_counts_if_a_check_or_the_service_can_end_it(
    fields: dict[str, object],
) -> None:
    parsed = _parse(initial_status="starting", **fields)

    assert parsed.initial_status is Status.STARTING
    assert _warnings(initial_status="starting", **fields) == []


@pytest.mark.parametrize(
    "fields", [{"serviceId": "web"}, {"ttlSeconds": 0}, {"Weight": 0}]
)
def test_a_field_that_was_ignored_takes_no_instance_off_the_list(
    fields: dict[str, object],
) -> None:
    """Spring's serviceId is the service's name, and 0 may mean that it is not set."""
    assert _parse(**fields) == CLEAN
    assert "does not count" in _warnings(**fields)[0]


def test_an_id_in_camel_case_makes_retries_safe() -> None:
    assert _parse(serviceId="web-7").service_id == "web-7"
    assert _warnings(serviceId="web-7") == []
