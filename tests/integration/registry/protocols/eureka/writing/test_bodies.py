"""Bodies as the clients write them, and what they become in the catalog."""

import gzip
from typing import Any

import orjson
import pytest

from registry.errors import RegistryError
from registry.model import RegistrationRequest
from registry.protocols.eureka.stored import original_of, service_id_of
from registry.protocols.eureka.writing.bodies import document_of
from registry.protocols.eureka.writing.instances import sent_instance
from registry.protocols.eureka.writing.translation import request_of
from tests.integration.registry.protocols.eureka.writing.client import (
    APP,
    PROBED,
    eureka_api,
)
from tests.programs.fuzz.eureka import JAVASCRIPT, SPRING, XML
from tests.support.api.eureka import instance_body

AMAZON = {
    "name": "Amazon",
    "metadata": {"instance-id": "i-1", "availability-zone": "eu-1a"},
}
SECURE = {
    "port": {"$": "80", "@enabled": False},
    "securePort": {"$": 8443, "@enabled": "true"},
}


def read(body: bytes) -> RegistrationRequest:
    return request_of(sent_instance(document_of(body), "shop"))


def translated(**fields: Any) -> RegistrationRequest:
    return read(orjson.dumps(instance_body(**fields)))


def test_json_and_xml_give_the_same_registration() -> None:
    request = read(SPRING)

    assert (request.name, request.host, request.port) == ("shop", "web-1", 8080)
    assert request.service_id == "shop~web-1:shop:8080"
    assert request.metadata == {"management.port": "8081", "a_/": "grün & <b>"}
    assert (request.ttl_seconds, request.checks) == (15, ())
    text = XML.decode()
    latin = text.replace("UTF-8", "ISO-8859-1").encode("latin-1")
    wide = text.replace("UTF-8", "UTF-16").encode("utf-16")
    for body in (XML, b"\xef\xbb\xbf\n" + XML, latin, wide):
        assert read(body) == request


@pytest.mark.parametrize(
    "body",
    [
        SPRING + b"}",
        SPRING + b"\0",
        XML.replace(b"instance>", b"com.netflix.appinfo.InstanceInfo>"),
        XML.replace(b"<app>", b'<app class="string">'),
    ],
    ids=["bracket", "zero", "root", "class"],
)
def test_odd_bodies_that_eureka_reads_give_the_same_registration(body: bytes) -> None:
    assert read(body) == read(SPRING)


def test_a_client_without_an_id_is_known_by_its_machine() -> None:
    request = read(JAVASCRIPT)

    assert (request.service_id, request.port) == ("shop~localhost", 8080)
    assert translated(instanceId=None, dataCenterInfo=AMAZON).service_id == "shop~i-1"


@pytest.mark.parametrize(
    ("sent", "field", "expected"),
    [
        ({"vipAddress": " Cart ,shop"}, "name", "cart"),
        ({"vipAddress": "shop.example.com:8080"}, "name", "shop.example.com:8080"),
        ({"vipAddress": ",", "secureVipAddress": "other"}, "name", "shop"),
        ({"hostName": "Anna's laptop"}, "host", "10.0.0.1"),
        ({"hostName": "0.0.0.0"}, "host", "10.0.0.1"),
        ({"hostName": "fd00::a", "ipAddr": None}, "host", "fd00::a"),
        ({"port": "81", "securePort": 443}, "port", 81),
        (SECURE, "port", 8443),
        (SECURE | {"port": {"@enabled": "false"}}, "port", 8443),
        ({"securePort": {"$": None, "@enabled": "false"}}, "port", 8080),
        ({"port": None, "securePort": 8443}, "port", 8443),
        ({"securePort": {"$": -1, "@enabled": "false"}}, "port", 8080),
        ({"metadata": {"@class": "java.util.Collections$EmptyMap"}}, "metadata", {}),
        ({"metadata": {"a": [1], "b": None}}, "metadata", {"a": "[1]"}),
        ({"dataCenterInfo": AMAZON}, "zone", "eu-1a"),
        ({"dataCenterInfo": AMAZON, "metadata": {"zone": "b"}}, "zone", "b"),
        ({"metadata": {"zone": "a\nb"}}, "zone", ""),
        ({"metadata": {"version": 1.5}}, "version", "1.5"),
        ({"metadata": {"weight": "20"}}, "weight", 20),
        ({"metadata": {"weight": "heavy"}}, "weight", 1),
        ({"metadata": {"weight": 70_000}}, "weight", 1),
        ({"healthCheckUrl": "http://10.0.0.1:8080/health"}, "checks", ()),
    ],
)
def test_fields_are_mapped(sent: dict[str, Any], field: str, expected: object) -> None:
    assert getattr(translated(**sent), field) == expected


def test_odd_names_and_ids_stay_apart() -> None:
    vips = ("商店", "書店", "a b", "a/b", "a-b", "a" * 300, "a" * 301)
    pairs = [("a~b", "c"), ("a", "b~c"), ("a", "b c"), ("a b", "c"), ("a", "b/c")]
    pairs += [("a", "x"), ("a", "X"), ("b", "x"), ("a", "x" * 200), ("a", "x" * 201)]

    assert len({translated(vipAddress=vip).name for vip in vips}) == len(vips)
    assert len({service_id_of(*pair) for pair in pairs}) == len(pairs)
    # These are stored, so they never change.
    assert translated(vipAddress="My Shop").name == "my-shop-21e02318"
    assert service_id_of("Shop", "eu/1") == "shop-eu-1-f4a595b05c6dd30ff6b6"


def test_a_class_that_callers_could_not_load_is_not_kept() -> None:
    center = {"@class": "org.example.Cloud", "name": "cloud"}
    original = original_of(translated(dataCenterInfo=center))

    assert original is not None
    assert original.data_center_name == "MyOwn"
    assert "org.example.Cloud" not in repr(original)


def test_a_probe_goes_to_the_machine_of_the_instance() -> None:
    urls = {
        "healthCheckUrl": "http://localhost:8081/health",
        "secureHealthCheckUrl": "https://10.0.0.1:8443/health",
    }
    (plain,) = translated(**PROBED | urls).checks
    (secure,) = translated(**PROBED | urls | SECURE).checks

    assert (plain.path, plain.port) == ("http://10.0.0.1:8081/health", 8081)
    assert secure.path == "https://10.0.0.1:8443/health"


@pytest.mark.parametrize(
    ("sent", "cause"),
    [
        ({"hostName": " "}, "hostName is missing"),
        ({"hostName": "a b", "ipAddr": "?"}, "hostName or ipAddr must"),
        ({"app": None}, "app is missing"),
        ({"app": "cafe"}, 'app is "CAFE", but the path has "shop"'),
        ({"dataCenterInfo": None}, "dataCenterInfo.name is missing"),
        ({"port": {"$": "${PORT}"}}, "placeholder"),
        ({"port": {"value": 80}}, "port must be a number, or"),
        ({"metadata": {"a": "x" * 9_000}}, "8192 bytes"),
        ({"metadata": PROBED["metadata"]}, "healthCheckUrl is missing"),
        (PROBED | {"healthCheckUrl": "health"}, "healthCheckUrl must be a URL"),
        ({"dataCenterInfo": AMAZON | {"metadata": {"a": "x" * 9_000}}}, "8192 bytes"),
    ],
)
def test_a_wrong_field_is_named(sent: dict[str, Any], cause: str) -> None:
    with pytest.raises(RegistryError, match=cause):
        translated(**sent)


@pytest.mark.parametrize(
    ("body", "cause"),
    [
        (b'<!DOCTYPE a [<!ENTITY b "c">]><instance>&b;</instance>', "no DOCTYPE"),
        (b"<instance>&b;</instance>", "not valid XML: undefined entity"),
        (b"<instance>\n<app></instance>", "not valid XML: mismatched tag: line 2"),
        (b"<a>" * 20, "8 levels"),
        (b"<a>" + b"<b/>" * 1_000 + b"</a>", "at most 1000 elements"),
        (b'<?xml version="1.0" encoding="Shift_JIS"?><a/>', "use UTF-8"),
        (b'<?xml version="1.0" encoding="none"?><a/>', "use UTF-8"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_xml_is_bounded_and_its_mistakes_are_named(body: bytes, cause: str) -> None:
    with pytest.raises(RegistryError, match=cause):
        read(body)


async def test_gzip_is_unpacked_up_to_the_bound_of_a_body() -> None:
    async with eureka_api() as eureka:
        for raw, encoding, status in (
            (gzip.compress(SPRING), "gzip", 204),
            (gzip.compress(XML), "GZIP", 204),
            (gzip.compress(b" " * 1_000_000 + SPRING), "gzip", 413),
            (gzip.compress(SPRING)[:-9], "gzip", 400),
            (SPRING, "gzip", 400),
            (SPRING, "br", 415),
        ):
            headers = {"Content-Encoding": encoding, "Content-Type": "text/plain"}
            answer = await eureka.api.request("POST", APP, raw=raw, headers=headers)
            assert answer.status == status
