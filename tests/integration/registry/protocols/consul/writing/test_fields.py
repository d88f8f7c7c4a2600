"""Each field of a write is given back as it was sent, or named in a warning."""

from typing import Any

import pytest

from registry.protocols.consul.writing import spelling
from tests.integration.registry.protocols.consul.writing.machines import (
    REPLICAS,
    TTL,
    Consul,
    consul_api,
)
from tests.support.api.tokens import by, gate_of
from tests.support.api.use_cases import KINDS

REGISTER, ADD = "agent/service/register", "agent/check/register"
HTTP = {"HTTP": "http://10.0.0.1:81/health", "Interval": "10s"}
TCP = {"TCP": "10.0.0.1:81", "Interval": "10s"}
GRPC = {"GRPC": "10.0.0.1:81/api", "Interval": "10s"}
WEB = {"Name": "web", "Address": "10.0.0.1", "Port": 80}
NODE = {"Node": "n", "Address": "10.0.0.1"}
GIVEN_BACK, WARNED, REFUSED = "given back", "warned", "refused"

# A field, a value, what becomes of it, and the fields that it needs beside it.
Row = tuple[str, object, str] | tuple[str, object, str, dict[str, str]]

OF_SERVICE: list[Row] = [
    ("ID", "web/1", GIVEN_BACK),
    ("Address", "db.example.com", GIVEN_BACK),
    ("Address", "0.0.0.0", WARNED),
    ("Port", 8080, GIVEN_BACK),
    ("Tags", ["b", "a"], GIVEN_BACK),
    ("Tags", ["a", "a", ""], WARNED),
    ("Meta", {"zone": "z", "k": "v"}, GIVEN_BACK),
    ("Meta", {"registry-exclusive": "never"}, WARNED),
    ("Weights", {"Passing": 5, "Warning": 0}, GIVEN_BACK),
    ("Weights", {"Passing": 0, "Warning": 2}, WARNED),
    ("TaggedAddresses", {"wan": {"Address": "192.0.2.1", "Port": 1}}, GIVEN_BACK),
    ("EnableTagOverride", True, GIVEN_BACK),
    ("Kind", "connect-proxy", REFUSED),
    ("Connect", {"Native": True}, WARNED),
    ("Connect", {"SidecarService": {}}, REFUSED),
    ("Proxy", {"DestinationServiceName": "db"}, WARNED),
    ("Ports", [{"Name": "a", "Port": 80, "Default": True}], GIVEN_BACK),
    ("Ports", [{"Name": "a", "Port": 1}], WARNED, {"Port": "80"}),
    ("Ports", [{"Name": "a", "Port": 1}], REFUSED, {"Port": ""}),
    ("Locality", {"Zone": "z"}, WARNED),
    ("AI", {"Role": "agent"}, WARNED),
    ("LocallyRegisteredAsSidecar", True, WARNED),
    *[
        (key, "other", WARNED)
        for key in (
            "Datacenter",
            "Namespace",
            "Partition",
            "PeerName",
            "ProxyDestination",
            "SocketPath",
            "Token",
        )
    ],
    ("WriteRequest", {"Token": "t"}, WARNED),
]
OF_CHECK: list[Row] = [
    ("CheckID", "own", GIVEN_BACK),
    ("Name", "Is it up?", GIVEN_BACK),
    ("Notes", "See the runbook", GIVEN_BACK),
    ("Notes", "x" * 513, WARNED),
    ("Notes", "two\nlines", WARNED),
    ("Status", "warning", GIVEN_BACK),
    ("Status", "warning", GIVEN_BACK, HTTP),
    ("Output", "fine", WARNED),
    ("TTL", "1m30s", GIVEN_BACK),
    ("TTL", "100ms", WARNED),
    ("DeregisterCriticalServiceAfter", "1m30s", GIVEN_BACK),
    ("DeregisterCriticalServiceAfter", "10s", WARNED),
    ("DeregisterCriticalServiceAfter", "-1s", WARNED),
    ("HTTP", "https://10.0.0.2:444/up", GIVEN_BACK, HTTP),
    ("TCP", "10.0.0.2:82", GIVEN_BACK, TCP),
    ("TCP", "10.0.0.2:82", WARNED, HTTP),
    ("GRPC", "10.0.0.2:82/pay", GIVEN_BACK, GRPC),
    ("Interval", "1.5s", GIVEN_BACK, HTTP),
    ("Interval", "100ms", WARNED, HTTP),
    ("Timeout", "30s", GIVEN_BACK, HTTP),
    ("Timeout", "500ms", GIVEN_BACK, HTTP),
    ("Timeout", "1ms", WARNED, HTTP),
    ("Timeout", "1h", WARNED, HTTP),
    ("Timeout", "30s", WARNED),
    ("Method", "POST", GIVEN_BACK, HTTP),
    ("Method", "POST", WARNED, TCP),
    ("Header", {"Content-Length": ["1"]}, WARNED, HTTP),
    ("Header", {"A": ["b"]}, WARNED, TCP),
    ("Body", "b", WARNED, TCP),
    ("FailuresBeforeCritical", 10, GIVEN_BACK, HTTP),
    ("FailuresBeforeCritical", 10, WARNED),
    ("SuccessBeforePassing", 4, GIVEN_BACK, HTTP),
    ("TLSServerName", "example.com", GIVEN_BACK, HTTP),
    ("TLSSkipVerify", True, GIVEN_BACK, HTTP),
    ("TCPUseTLS", True, GIVEN_BACK, TCP),
    ("TCPUseTLS", True, WARNED, HTTP),
    ("GRPCUseTLS", True, GIVEN_BACK, GRPC),
    ("FailuresBeforeWarning", 2, WARNED, HTTP),
    ("DisableRedirects", True, WARNED, HTTP),
    ("H2PingUseTLS", True, WARNED),
    ("OutputMaxSize", 9, WARNED),
    ("ExposedPort", 9, WARNED),
    ("Definition", HTTP, WARNED),
    *[
        (key, "other", WARNED)
        for key in (
            "ID",
            "Node",
            "ProxyGRPC",
            "ProxyHTTP",
            "ServiceID",
            "Shell",
            "Type",
        )
    ],
    *[
        (key, "other", REFUSED)
        for key in (
            "AliasNode",
            "AliasService",
            "Args",
            "DockerContainerID",
            "H2PING",
            "OSService",
            "Script",
            "ScriptArgs",
            "UDP",
        )
    ],
]
OF_NODE: list[Row] = [
    ("Node", "Rack-1", GIVEN_BACK),
    ("Address", "db.example.com", GIVEN_BACK),
    ("ID", "40e4a748-2192-161a-0510-9bf59fe950b5", GIVEN_BACK),
    ("ID", 7, WARNED),
    ("TaggedAddresses", {"wan": "192.0.2.1"}, GIVEN_BACK),
    ("TaggedAddresses", {"wan": {"Address": "192.0.2.1"}}, WARNED),
    ("NodeMeta", {"rack": "7"}, GIVEN_BACK),
    ("Meta", {"rack": "7"}, WARNED),
    ("Datacenter", "other", REFUSED),
]
OF_CATALOG_CHECK: list[Row] = [
    ("CheckID", "own", GIVEN_BACK),
    ("Notes", "See the runbook", GIVEN_BACK),
    ("Status", "warning", GIVEN_BACK),
    ("Output", "fine", GIVEN_BACK),
    ("Output", "x" * 513, WARNED),
    ("Definition", HTTP, WARNED),
    ("TTL", "10s", WARNED),
]


async def write_service(consul: Consul, fields: Any) -> Any:
    answer = await consul.put(REGISTER, WEB | fields)
    return answer, next(iter((await consul.get("agent/services")).values()), {})


async def write_catalog_service(consul: Consul, fields: Any) -> Any:
    entry = {**NODE, "Service": {"Service": "web"} | fields}
    answer = await consul.put("catalog/register", entry)
    found = await consul.get("health/service/web")
    return answer, found and found[0]["Service"]


async def write_check(consul: Consul, fields: Any) -> Any:
    check = fields if "Interval" in fields else TTL | fields
    answer = await consul.put(REGISTER, WEB | {"Check": check})
    found = list((await consul.get("agent/checks")).values())
    return answer, found and found[0] | found[0]["Definition"]


async def write_node(consul: Consul, fields: Any) -> Any:
    answer = await consul.put("catalog/register", NODE | fields)
    found = [n for n in await consul.get("catalog/nodes") if n["Node"] not in REPLICAS]
    return answer, found and found[0] | {"NodeMeta": found[0]["Meta"]}


async def write_catalog_check(consul: Consul, fields: Any) -> Any:
    entry = {**NODE, "Check": {"Name": "c"} | fields}
    answer = await consul.put("catalog/register", entry)
    return answer, (await consul.get("health/node/n"))[0]


TABLES = [
    (write_service, [*OF_SERVICE, ("Service", "other", WARNED)]),
    (
        write_catalog_service,
        [*OF_SERVICE, ("Name", "other", WARNED), ("Check", TTL, WARNED)],
    ),
    (write_check, OF_CHECK),
    (write_node, OF_NODE),
    (write_catalog_check, OF_CATALOG_CHECK),
]


@pytest.mark.slow
@pytest.mark.parametrize(("write", "rows"), TABLES)
async def test_a_field_is_given_back_or_named(
    write: Any, rows: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(KINDS, "grpc", True)
    for key, value, wanted, *beside in rows:
        async with consul_api() as consul:
            answer, read = await write(consul, {**dict(*beside), key: value})

        warning = answer.headers.get("X-Registry-Warning", "")
        if wanted == REFUSED:
            assert (answer.status, key in answer.body.decode()) == (400, True), key
        elif wanted == WARNED:
            assert (answer.status, key in warning) == (200, True), key
        else:
            assert (read[key], warning) == (value, ""), key


def test_the_tables_have_every_field_that_is_accepted() -> None:
    tested = {row[0] for _, rows in TABLES for row in rows}
    # The registry fills in the first five. Other tests are about the rest.
    others = "ContentHash CreateIndex ModifyIndex ServiceName ServiceTags"
    others += " Checks SkipNodeUpdate"

    assert spelling.known_fields() - tested == set(others.split())


async def test_options_and_reports_warn_of_what_they_lose() -> None:
    async with consul_api() as consul:
        await consul.register(Check=TTL)
        removed = {"Name": "c", "DeregisterCriticalServiceAfter": "2m", **TTL}
        for path, body, named in (
            (f"{REGISTER}?relay-factor=1", WEB, "relay-factor"),
            (f"{REGISTER}?replace-existing-checks=all", WEB, "replace-existing-checks"),
            ("agent/check/pass/service:web?note=a%0Ab", None, "note"),
            ("agent/check/pass/service:web?notes=a", None, "notes"),
            ("agent/check/update/service:web", {"Status": "passing", **TTL}, "TTL"),
            (f"agent/maintenance?enable=true&reason={'x' * 201}", None, "reason"),
            (ADD, removed, "DeregisterCriticalServiceAfter"),
            (ADD, {"Name": "d", "ServiceID": "web", "Shell": "sh", **TTL}, "Shell"),
            ("catalog/deregister", NODE, "Address"),
        ):
            answer = await consul.ok(path, body)
            assert named in answer.headers["X-Registry-Warning"]


async def test_only_a_client_that_may_register_a_check_reads_its_definition() -> None:
    check = {**HTTP, "Header": {"Key": ["secret"]}, "Method": "POST", "Body": "secret"}
    async with consul_api(gate=gate_of("shop", "ops")) as consul:
        await consul.ok(REGISTER, WEB | {"Check": check}, headers=by("ops"))
        await consul.ok(ADD, {"Name": "of-node", **check}, headers=by("ops"))

        for token, is_shown in (("ops", True), ("shop", False)):
            checks = await consul.get("agent/checks", by(token))
            assert [bool(c["Definition"]) for c in checks.values()] == [is_shown] * 2
            assert "secret" not in str(checks)
