"""Each field of a write is given back as it was sent, or named in a warning."""

from typing import Any

import msgspec
import pytest

from registry.http.warnings import HEADER
from registry.model import COPY_MARK
from registry.protocols.eureka.stored import as_annotation
from registry.state.catalog.limits import MAX_ANNOTATIONS_BYTES
from tests.integration.registry.protocols.eureka.reading.asking import read, read_xml
from tests.integration.registry.protocols.eureka.writing.client import (
    APP,
    INSTANCE,
    eureka_api,
)
from tests.integration.registry.protocols.eureka.writing.fields import (
    AMAZON,
    GIVEN_BACK,
    MANY_KEYS,
    OWN_CENTER,
    TOLERATED,
    port,
)
from tests.programs.fuzz.eureka import SPRING, XML

WARNED: list[tuple[dict[str, Any], str]] = [
    *TOLERATED,
    ({"port": port(-1, "true")}, "port has no valid number, so it is disabled"),
    ({"port": port("none", "true"), "securePort": 8443}, "so it is disabled"),
    ({"securePort": port(70_000, "true")}, "so it is disabled"),
    ({"metadata": "none"}, "metadata is ignored"),
    ({"colour": "red", "size": 1}, 'unknown fields are ignored: "colour", "size"'),
    ({"sid": {"a": 1}}, "sid must be"),
    ({"sid": "x" * 600}, "sid may have at most 512 characters, so it is ignored"),
    ({"overriddenStatus": "UP"}, "overriddenStatus is ignored"),
    ({"isCoordinatingDiscoveryServer": True}, "isCoordinatingDiscoveryServer is"),
    ({"countryId": "DE"}, "countryId is no integer of 32 bits: 1 is used"),
    ({"lastDirtyTimestamp": "today"}, "lastDirtyTimestamp is ignored"),
    ({"port": port(-1, "false")}, "port must be from 0 to 65535: 0 is used"),
    ({"port": port(80, "true") | {"name": "web"}}, '"port.name"'),
    ({"securePort": port(0, "true")}, "securePort is enabled, but 0: 443 is used"),
    ({"securePort": port("none", "false")}, "securePort.$ is no integer"),
    ({"dataCenterInfo": {"name": "cloud"}}, "dataCenterInfo.name must be"),
    ({"dataCenterInfo": OWN_CENTER | {"@class": "a.B"}}, "dataCenterInfo.@class is"),
    ({"dataCenterInfo": OWN_CENTER | {"rack": 1}}, '"dataCenterInfo.rack"'),
    ({"dataCenterInfo": OWN_CENTER | {"metadata": {"a": "b"}}}, "Info.metadata reach"),
    ({"leaseInfo": {"durationInSecs": 2**31 - 1}}, "the lease lasts 2592000 s"),
    ({"leaseInfo": {"renewalIntervalInSecs": 30_000}}, "the lease lasts 60000 s"),
    ({"leaseInfo": {"durationInSecs": 2.5}}, "leaseInfo.durationInSecs must"),
    ({"leaseInfo": {"renewalIntervalInSecs": 0.5}}, "IntervalInSecs must be whole"),
    ({"leaseInfo": {"evictionDurationInSecs": 9}}, "leaseInfo.evictionDurationInSecs"),
    ({"metadata": {"a": None}}, 'metadata loses the keys whose value is null: "a"'),
    ({"metadata": {"weight": "70000"}}, "the registry uses the weight 1"),
    ({"metadata": {"weight": "-1"}}, "the registry uses the weight 1"),
    ({"metadata": {"zone": "z" * 200}}, "metadata.zone is not used"),
    ({"metadata": {"version": "1\n2"}}, "metadata.version is not used"),
    ({"metadata": {"registry.exclusive": "never"}}, "registry.exclusive is ignored"),
]


@pytest.mark.slow
@pytest.mark.parametrize("sent", GIVEN_BACK, ids="+".join)
async def test_a_field_is_given_back_without_a_warning(sent: dict[str, Any]) -> None:
    async with eureka_api() as eureka:
        answer = await eureka.post(None, **sent)
        assert (answer.status, answer.headers.get(HEADER)) == (204, None)

        found = await read(eureka.api, "instances/shop-1")
        lease = found["leaseInfo"]
        found["leaseInfo"] = {key: lease[key] for key in sent.get("leaseInfo", ())}
        assert {key: found[key] for key in sent} == sent


@pytest.mark.slow
@pytest.mark.parametrize(("sent", "warning"), WARNED)
async def test_what_is_ignored_or_changed_is_named(
    sent: dict[str, Any], warning: str
) -> None:
    async with eureka_api() as eureka:
        answer = await eureka.post(None, **sent)

        assert answer.status == 204
        assert warning in answer.headers[HEADER]
        assert len(eureka.api.cases.refusals.warnings(["shop"], 10)) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "path", "warning"),
    [
        ("PUT", "?status=UP&lastDirtyTimestamp=1&overriddenstatus=UNKNOWN", ""),
        ("PUT", "/status?value=DOWN&lastDirtyTimestamp=1", ""),
        ("DELETE", "/status?lastDirtyTimestamp=1", ""),
        ("PUT", "/metadata?a=1&weight=2", ""),
        ("PUT", "?lastDirtyTimestamp=null", "lastDirtyTimestamp is ignored"),
        ("PUT", "?ttl=5", 'unknown options are ignored: "ttl"'),
        ("PUT", "/status?value=DOWN&reason=x", '"reason"'),
        ("DELETE", "/status?force=1", '"force"'),
        ("DELETE", "?force=1", '"force"'),
        ("PUT", "/metadata?a=1&a=2", "only the first value"),
        ("PUT", "/metadata?weight=heavy", "metadata.weight"),
    ],
)
async def test_options_of_a_query(method: str, path: str, warning: str) -> None:
    async with eureka_api() as eureka:
        await eureka.register()
        answer = await eureka.api.request(method, INSTANCE + path)

        assert (answer.status, HEADER in answer.headers) == (200, bool(warning))
        assert warning in answer.headers.get(HEADER, "")


async def test_what_clients_send_or_send_back_causes_no_warning() -> None:
    async with eureka_api() as eureka:
        send = eureka.api.request
        await eureka.register()
        forms = ({"Accept": "application/xml"}, {"Accept": "application/json"})
        own = [(await eureka.api.get(INSTANCE, form)).body for form in forms]
        for body in (SPRING, XML, *own):
            answer = await send("POST", APP, raw=body)
            assert (answer.status, answer.headers.get(HEADER)) == (204, None)


async def test_xml_has_the_same_fields_and_warnings() -> None:
    body = XML.replace(b"<asgName/>", b"<sid>s-1</sid><colour>red</colour>")
    async with eureka_api() as eureka:
        answer = await eureka.api.request("POST", APP, raw=body)

        assert answer.headers[HEADER] == 'unknown fields are ignored: "colour"'
        assert (await read_xml(eureka.api, "apps/SHOP")).findtext("*/sid") == "s-1"


async def test_an_override_that_loses_against_the_present_one_is_named() -> None:
    async with eureka_api() as eureka:
        await eureka.register(overriddenStatus="OUT_OF_SERVICE")
        answer = await eureka.post(overriddenStatus="DOWN")

        assert "the override OUT_OF_SERVICE lasts" in answer.headers[HEADER]


async def test_a_sid_does_not_make_an_instance_too_large() -> None:
    center = AMAZON | {"metadata": {"a": "x" * (MAX_ANNOTATIONS_BYTES - 400)}}
    async with eureka_api() as eureka:
        answer = await eureka.post(dataCenterInfo=center, sid="s" * 500)

        assert (answer.status, answer.headers[HEADER][:14]) == (204, "sid is ignored")


async def test_a_version_without_sid_reads_the_annotation() -> None:
    class Former(msgspec.Struct):
        instance_id: str

    async with eureka_api() as eureka:
        await eureka.register()
        assert "sid" not in as_annotation(eureka.original)[1]
        await eureka.register(sid="s-1")
        text = as_annotation(eureka.original)[1]
        assert msgspec.json.decode(text, type=Former) == Former("shop-1")


@pytest.mark.parametrize(
    "metadata",
    [MANY_KEYS, {"": "a", "k" * 200: "b"}, dict.fromkeys("abcdefghij", "x" * 1_000)],
)
async def test_callers_get_metadata_beyond_our_limits(metadata: dict[str, str]) -> None:
    async with eureka_api() as eureka:
        await eureka.register(metadata=metadata)
        assert await eureka.put(f"/metadata?{COPY_MARK}=a") == 200

        shown = await read(eureka.api, "instances/shop-1")
        assert shown["metadata"] == metadata | {COPY_MARK: "a"}
        assert COPY_MARK in eureka.instance.registration.metadata
