"""What real clients register, and what is refused."""

from typing import Any

import pytest

from registry.discovery.registration.registrar import RegistrationDefaults
from registry.errors import UpgradePending
from registry.model import PROBE_HEADER, CheckState, NamedCheck
from registry.protocols.consul import annotations
from registry.protocols.consul.writing import checks
from registry.protocols.consul.writing.document import Document
from registry.protocols.probe_urls import Address
from registry.state.catalog import limits
from tests.integration.registry.protocols.consul.writing.machines import (
    TTL,
    A,
    consul_api,
)
from tests.support.api.use_cases import DENIED_HOST

pytestmark = pytest.mark.usefixtures("both_schemas")

REGISTER = "agent/service/register"
HOST = "10.0.0.7"


async def test_spring_registers_an_http_check_that_must_pass_first() -> None:
    url = "http://shop-7.local:8080/actuator/health"
    body = {
        "ID": "shop-8080",
        "Name": "shop",
        "Tags": [],
        "Address": "shop-7.local",
        "Meta": {"secure": "false"},
        "Port": 8080,
        "Check": {"Interval": "10s", "HTTP": url, "Header": {}},
    }
    async with consul_api() as consul:
        plain = {"Content-Type": "text/plain; charset=UTF-8"}
        answer = await consul.ok(f"{REGISTER}?token=", body, headers=plain)

        assert answer.body == b""
        assert consul.statuses("shop") == {"shop-7.local": "starting"}
        found = consul.only("shop")
        assert (found.service_id, found.ttl_seconds) == ("shop-8080", 0)
        assert found.annotations == ((annotations.ORIGIN, A),)
        assert found.checks == (
            NamedCheck(
                id="service:shop-8080",
                path=url,
                interval_seconds=10,
                timeout_seconds=10,
                failures=1,
                successes=1,
                warning_status=429,
            ),
        )


async def test_go_registers_several_checks_and_all_fields() -> None:
    async with consul_api() as consul:
        await consul.register(
            ID="web-1",
            Address=HOST,
            Tags=["a", "", "a", "b"],
            Meta={"zone": "eu-1", "version": "2"},
            Weights={"Passing": 10, "Warning": 3},
            TaggedAddresses={"wan": {"address": "10.1.0.7", "port": 443}},
            EnableTagOverride=True,
            Connect={"Native": False},
            Proxy=None,
            Locality={"Region": "eu"},
            Check=None,
            Checks=[
                {"TTL": "1m30s", "Status": "passing", "Notes": "two\nlines"},
                {"TCP": "db:5432", "Interval": 5_000_000_000, "Status": "passing"},
                {"CheckID": "own", "TTL": "1h", "Status": "warning"},
            ],
        )

        found = consul.only()
        assert consul.statuses() == {HOST: "healthy"}
        assert (found.tags, found.weight) == (("a", "b"), 10)
        assert (found.zone, found.version) == ("eu-1", "2")
        assert dict(found.annotations) == {
            annotations.TAGGED_ADDRESSES: '{"wan":{"Address":"10.1.0.7","Port":443}}',
            annotations.WARNING_WEIGHT: "3",
            annotations.TAG_OVERRIDE: "true",
            annotations.ORIGIN: A,
        }
        ttl, tcp, own = found.checks
        assert consul.check_ids() == ["service:web-1:1", "service:web-1:2", "own"]
        assert (ttl.ttl_seconds, ttl.notes) == (90, "two lines")
        assert (tcp.host, tcp.port, tcp.interval_seconds) == ("db", 5432, 5)
        assert own.initial_state is CheckState.WARNING


async def test_python_sends_other_spellings_and_gets_consuls_shortest_times() -> None:
    check = {"ttl": "100ms", "deregister_critical_service_after": "5s"}
    async with consul_api() as consul:
        await consul.ok(REGISTER, {"name": "web", "check": check, "tags": None})

        found = consul.only()
        assert (found.service_id, found.host, found.port) == ("web", A, 0)
        (stored,) = found.checks
        assert (stored.ttl_seconds, stored.remove_after_seconds) == (1, 60)


async def test_an_empty_check_is_none_and_a_wildcard_is_the_clients_address() -> None:
    async with consul_api() as consul:
        await consul.register(Address="0.0.0.0", Check={}, Checks=[None, {"TTL": ""}])

        assert consul.only().checks == ()
        assert consul.statuses() == {A: "healthy"}


def probe(**fields: object) -> dict[str, object]:
    return {"Check": {"Interval": "1s", **fields}}


def http(**fields: object) -> dict[str, object]:
    return probe(HTTP="http://localhost/", **fields)


AS_LOCALHOST = (PROBE_HEADER, "written as localhost")
TRANSLATED: list[tuple[dict[str, object], dict[str, object]]] = [
    (http(), {"path": f"http://{HOST}/", "host": "", "port": 0, "alias": "localhost"}),
    (probe(HTTP="http://127.0.0.1/"), {"alias": "127.0.0.1"}),
    (probe(HTTP=f"http://{HOST}/"), {"headers": ()}),
    (probe(HTTP="http://other/"), {"headers": ()}),
    (http(Header={"host": ["shop"]}), {"alias": ""}),
    (
        probe(HTTP="HTTP://[::1]:81/a b/\u00e4?c=%20#d"),
        {"path": f"http://{HOST}:81/a%20b/%C3%A4?c=%20", "host": "", "port": 81},
    ),
    (
        probe(HTTP="https://me:p%40ss@other", TLSSkipVerify=True, TLSServerName="x.y"),
        {
            "path": "https://other/",
            "host": "other",
            "port": 443,
            "headers": (("Authorization", "Basic bWU6cEBzcw=="),),
            "skips_verification": True,
            "server_name": "x.y",
        },
    ),
    (
        http(
            Method="post", Body="{\n}", Header={"A": ["1", "2"], "Content-Length": "9"}
        ),
        {
            "method": "POST",
            "body": "{\n}",
            "headers": (("A", "1"), ("A", "2"), AS_LOCALHOST),
        },
    ),
    (
        probe(TCP=":81", TCPUseTLS=True, FailuresBeforeCritical=3, Timeout="500ms"),
        {
            "host": "",
            "port": 81,
            "uses_tls": True,
            "failures": 3,
            "timeout_seconds": 0.5,
        },
    ),
    (probe(TCP="[fd00::a]:80"), {"kind": "tcp", "host": "fd00::a", "port": 0}),
]


async def test_probes_are_translated_and_localhost_is_the_services_host() -> None:
    async with consul_api() as consul:
        for sent, expected in TRANSLATED:
            await consul.register(Address=HOST, **sent)  # type: ignore[arg-type]

            (check,) = consul.only().checks
            assert {name: getattr(check, name) for name in expected} == expected


def test_a_grpc_check_names_its_service_behind_a_slash() -> None:
    # Not by HTTP: the test's replica has no library for gRPC.
    sent = {"GRPC": "127.0.0.1:9/shop.V1", "GRPCUseTLS": True, "Interval": "1s"}
    check = checks.translated(Document(dict(sent)), "id", Address(HOST, 80))

    assert (check.kind, check.host, check.port) == ("grpc", "", 9)
    assert (check.path, check.uses_tls) == ("shop.V1", True)


# What is sent beside a name, and how the answer begins.
REFUSED: list[tuple[dict[str, Any], str]] = [
    ({"Name": ""}, "Name is missing"),
    ({"Name": "a/b"}, "Name must have 1 to"),
    ({"id": "x" * 300}, "id may have at most"),
    ({"ID": "a\nb"}, "ID may hold printable"),
    ({"address": "a b"}, "address must be a name"),
    ({"Port": 70_000}, "Port must be from 0 to 65535"),
    ({"tags": ["x" * (limits.MAX_TAG_LENGTH + 1)]}, "tags may have at most"),
    ({"Tags": [str(n) for n in range(limits.MAX_TAGS + 1)]}, "Tags may hold at most"),
    ({"Meta": {"a": []}}, "Meta.a must be a string"),
    ({"Weights": {"passing": -1}}, "Weights.passing must be from"),
    ({"Kind": "connect-proxy"}, "Kind is not supported"),
    ({"Connect": {"sidecar_service": {}}}, "Connect.sidecar_service is not supported"),
    (probe(args=["true"]), "Check.args is not supported, as no agent"),
    (probe(DockerContainerID="c", Args=["a"]), "Check.DockerContainerID is not"),
    (probe(UDP="a:1"), "Check.UDP is not supported"),
    (probe(H2PING="a:1"), "Check.H2PING is not supported"),
    ({"checks": [TTL, {"alias_service": "a"}]}, "checks[1].alias_service is not"),
    (probe(), "Check.TTL must be > 0"),
    (probe(TTL="1s"), "Check.Interval and TTL cannot both"),
    ({"Check": {"TCP": "a:1"}}, "Check.Interval must be > 0"),
    ({"Check": {"ttl": "10"}}, "Check.ttl must be a duration"),
    ({"Check": {"TTL": "9999h"}}, "Check.TTL may be at most"),
    ({"Check": {**TTL, "Status": "up"}}, "Check.Status must be"),
    (probe(HTTP="/health"), "Check.HTTP must be a URL"),
    (probe(HTTP="ftp://a:21/"), "Check.HTTP must be a URL"),
    (probe(HTTP="http://a/\r\nB: c"), "Check.HTTP may hold printable"),
    (probe(TCP="a"), "Check.TCP must be host:port"),
    (probe(TCP="a..b:1"), "Check.TCP has a host that must be"),
    (http(Header={"A": ["b\r\nC: d"]}), "Check.Header must hold"),
    (http(Header={"A B": ["c"]}), "Check.Header has an invalid header name"),
    (http(Method="GET /"), "Check.Method must be"),
    (http(Body="x" * limits.MAX_CHECKS_BYTES), "Checks of one service may have"),
    ({"Checks": [{**TTL, "CheckID": "a"}] * 2}, "Checks[1].CheckID is already used"),
    ({"Checks": [TTL] * limits.MAX_CHECKS, "Check": TTL}, "Checks of one service"),
    (
        {"TaggedAddresses": {str(n): {"Port": 1} for n in range(500)}},
        "TaggedAddresses and NodeMeta may have",
    ),
    # Refused by the fake's rules, before anything could connect.
    (probe(TCP=f"{DENIED_HOST}:80"), f"{DENIED_HOST} may not be checked"),
]


async def test_a_refusal_names_the_field_as_it_was_sent_and_writes_nothing() -> None:
    async with consul_api() as consul:
        for sent, beginning in REFUSED:
            answer = await consul.put(REGISTER, {"Name": "web", **sent})

            assert (answer.status, answer.body.decode()[: len(beginning)]) == (
                400,
                beginning,
            )
        for raw in (b"", b"[]", rb'{"Name": "web", "ID": "\ud800"}'):
            assert (await consul.put(REGISTER, raw)).status == 400
        assert (await consul.put(REGISTER, b" " * 70_000)).status == 413
        assert consul.api.consensus.proposed == []


@pytest.mark.parametrize("consul_id", ["web", "eu/web@1 %", "\u00e4" * 200])
async def test_any_id_is_found_by_maintenance_and_deregistration(
    consul_id: str,
) -> None:
    in_path = consul_id.replace("%", "%25")
    maintenance = f"agent/service/maintenance/{in_path}"
    async with consul_api() as consul:
        await consul.register(ID=consul_id, Check=TTL)
        await consul.ok(f"agent/check/pass/service%3A{in_path.replace('/', '%2F')}")
        assert annotations.consul_id(consul.only()) == consul_id
        own_id = consul.only().service_id
        assert (await consul.api.get(f"/instances/{own_id}")).status == 200

        await consul.ok(f"{maintenance}?enable=True&reason=new+disk")
        await consul.register(ID=consul_id, Check=TTL)
        assert consul.instances()[0].cause == "drained: maintenance: new disk"
        await consul.ok(f"{maintenance}?enable=false")
        assert consul.statuses() == {A: "healthy"}
        assert (await consul.put(maintenance)).status == 400

        await consul.ok(f"agent/service/deregister/{in_path}")
        assert consul.statuses() == {}


async def test_an_unknown_id_gets_consuls_words_once_the_replica_has_caught_up() -> (
    None
):
    async with consul_api() as consul:
        for path, words in {
            "service/deregister/a": b'Unknown service ID "a". Ensure that',
            "service/maintenance/a?enable=1": b'Unknown service ID "a". Ensure that',
            "check/pass/a": b'Unknown check ID "a". Ensure that',
            "check/deregister/a": b'Unknown check ID "a". Ensure that',
        }.items():
            barriers = consul.api.consensus.barriers
            answer = await consul.put(f"agent/{path}")

            assert (answer.status, answer.body[: len(words)]) == (404, words)
            assert consul.api.consensus.barriers == barriers + 1


async def test_the_operator_is_told_to_finalize_the_upgrade() -> None:
    async with consul_api() as consul:
        consul.api.consensus.refuses = lambda: UpgradePending("upgrade finalize")
        answer = await consul.put(REGISTER, {"Name": "web"})

        assert (answer.status, answer.body) == (503, b"upgrade finalize")


async def test_an_exclusive_address_ends_others_but_not_without_a_port() -> None:
    async with consul_api(
        settings=RegistrationDefaults(300.0, exclusive=True)
    ) as consul:
        for name, port in (("old", 80), ("new", 80), ("job", 0), ("cron", 0)):
            await consul.register(Name=name, Port=port)

        assert consul.catalog.names() == ("cron", "job", "new")
