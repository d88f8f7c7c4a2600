"""The same requests go to Netflix's server and to the registry, and we compare."""

import json
from collections.abc import Iterator
from xml.etree import ElementTree

import pytest

from bench.launchers.eureka_server import SERVER, eureka_server
from bench.launchers.http import ask
from tests.clients.running import installed
from tests.clients.site import Site
from tests.integration.registry.protocols.eureka.reading.replicas import instances_of
from tests.integration.registry.protocols.eureka.writing.fields import (
    GIVEN_BACK,
    IDS,
    NO_ID,
    TOLERATED,
)

pytestmark = pytest.mark.clients

ID = "localhost:shop:9000"
INSTANCE = f"/apps/SHOP/{ID}"
JSON = "application/json"
XML = "application/xml"
# As Spring Cloud Netflix sends it.
REGISTRATION = {
    "instanceId": ID,
    "app": "SHOP",
    "appGroupName": None,
    "ipAddr": "127.0.0.1",
    "sid": "na",
    "homePageUrl": "http://127.0.0.1:9000/",
    "statusPageUrl": "http://127.0.0.1:9000/actuator/info",
    "healthCheckUrl": "http://127.0.0.1:9000/actuator/health",
    "secureHealthCheckUrl": None,
    "vipAddress": "shop",
    "secureVipAddress": "shop",
    "countryId": 1,
    "dataCenterInfo": {
        "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
        "name": "MyOwn",
    },
    "hostName": "127.0.0.1",
    "status": "UP",
    "overriddenStatus": "UNKNOWN",
    "leaseInfo": {"renewalIntervalInSecs": 30, "durationInSecs": 90},
    "isCoordinatingDiscoveryServer": False,
    "lastUpdatedTimestamp": 1798250426274,
    "lastDirtyTimestamp": 1798250426929,
    "actionType": None,
    "asgName": None,
    "port": {"$": 9000, "@enabled": "true"},
    "securePort": {"$": 443, "@enabled": "false"},
    "metadata": {"management.port": "9000", "note": "<a & b>"},
}
WRITES = (
    ("PUT", f"{INSTANCE}?status=UP", None),
    ("POST", "/apps/SHOP", {"instance": REGISTRATION}),
    ("PUT", f"{INSTANCE}?status=UP", None),
    ("PUT", f"{INSTANCE}/metadata?version=2", None),
    ("PUT", f"{INSTANCE}/status?value=OUT_OF_SERVICE", None),
    ("DELETE", f"{INSTANCE}/status?value=UP", None),
    ("DELETE", INSTANCE, None),
    ("DELETE", INSTANCE, None),
)
# Neither server gives these back.
NOT_GIVEN_BACK: tuple[dict[str, object], ...] = (
    {"colour": "red", "sid": "unknown", "actionType": "DELETED"},
    {"isCoordinatingDiscoveryServer": True},
    {"leaseInfo": {"renewalIntervalInSecs": 0, "durationInSecs": -1}},
    {
        "dataCenterInfo": {
            "@class": "com.netflix.appinfo.MyDataCenterInfo",
            "name": "MyOwn",
        }
    },
)
READS: tuple[str, ...] = (
    "/apps/",
    "/apps/delta",
    "/apps/shop",
    INSTANCE,
    f"/instances/{ID}",
)
READS += ("/vips/shop", "/svips/shop")
# Only their types are compared. Clients treat ADDED and MODIFIED alike.
OWN_VALUES = ("Timestamp", "versions__delta", "actionType")

Fields = Iterator[tuple[str, object]]


def json_fields(value: object, path: str = "") -> Fields:
    if isinstance(value, list):
        value = dict(enumerate(value))
    if isinstance(value, dict) and value:
        for name, inner in value.items():
            yield from json_fields(inner, f"{path}/{name}")
    else:
        yield path, value


def xml_fields(element: ElementTree.Element, path: str = "") -> Fields:
    path += f"/{element.tag}"
    yield path, (element.text or "").strip()
    for name, value in element.attrib.items():
        yield f"{path}@{name}", value
    for child in element:
        yield from xml_fields(child, path)


def answers(url: str, reads: tuple[str, ...] = READS) -> dict[str, object]:
    """Return each field of each read, in both formats."""
    found: dict[str, object] = {}
    for path in reads:
        for accepted in (JSON, XML):
            # Without a User-Agent we would get the delta for eureka-js-client.
            headers = {"Accept": accepted, "User-Agent": "Java"}
            reply = ask(url, f"/eureka{path}", headers=headers)
            body = reply.body
            found[f"{accepted} {path}"] = reply.status
            if reply.status != 200:
                continue
            if accepted == JSON:
                fields = json_fields(json.loads(body))
            else:
                fields = xml_fields(ElementTree.fromstring(body))
            for name, value in fields:
                compared = type(value) if name.endswith(OWN_VALUES) else value
                # In the XML of one instance, Eureka's server writes the statuses of its
                # first version, which had no OUT_OF_SERVICE.
                if (accepted, name, value) == (
                    XML,
                    "/instance/status",
                    "OUT_OF_SERVICE",
                ):
                    compared = "DOWN"
                found[f"{accepted} {path} {name}"] = compared
    return found


def write(urls: tuple[str, str], method: str, path: str, body: object = None) -> None:
    headers = {"Content-Type": JSON}
    our_status, their_status = (
        ask(url, f"/eureka{path}", method=method, body=body, headers=headers).status
        for url in urls
    )
    assert our_status == their_status, (method, path, body)


def route(url: str) -> object:
    """Return the hash code and the statuses of a list, which has no fixed order."""
    reply = ask(url, "/eureka/vips/shop", headers={"Accept": JSON})
    listed = json.loads(reply.body)["applications"]
    return listed["apps__hashcode"], {
        each["instanceId"]: (each["status"], each["overriddenStatus"])
        for each in instances_of(listed)
    }


def compare_one_instance(urls: tuple[str, str]) -> None:
    for method, path, body in WRITES:
        write(urls, method, path, body)
        assert answers(urls[0]) == answers(urls[1]), (method, path)


def compare_fields(urls: tuple[str, str]) -> None:
    for sent in (*GIVEN_BACK, *NOT_GIVEN_BACK, *(row[0] for row in TOLERATED)):
        instance = REGISTRATION | sent | {"instanceId": ID}
        write(urls, "POST", "/apps/SHOP", {"instance": instance})
        ours, theirs = (answers(url, ("/apps/shop",)) for url in urls)
        assert ours == theirs, sent
        write(urls, "DELETE", INSTANCE)


def compare_ids(urls: tuple[str, str]) -> None:
    for sent, its_id in IDS:
        write(urls, "POST", "/apps/SHOP", {"instance": REGISTRATION | NO_ID | sent})
        for method in ("PUT", "DELETE"):
            write(urls, method, f"/apps/SHOP/{its_id}")


def compare_three_instances_at_one_route(site: Site, urls: tuple[str, str]) -> None:
    for own, status in (("a", "UP"), ("b", "UP"), ("c", "STARTING"), ("c", "DOWN")):
        instance = REGISTRATION | {"instanceId": own, "status": status}
        write(urls, "POST", "/apps/SHOP", {"instance": instance})
        assert route(urls[0]) == route(urls[1])
        assert site.listed() == {9000}
    for method, path in (("PUT", "b/status?value=OUT_OF_SERVICE"), ("DELETE", "c")):
        write(urls, method, f"/apps/SHOP/{path}")
        assert route(urls[0]) == route(urls[1])
        assert site.listed() == {9000}


def test_our_answers_have_the_fields_and_values_of_eurekas(site: Site) -> None:
    installed(SERVER)
    site.start()
    # One test for all, as the start of the server takes most of the time.
    with eureka_server(site.folder) as theirs:
        urls = site.replica.url, theirs
        compare_one_instance(urls)
        compare_fields(urls)
        compare_ids(urls)
        compare_three_instances_at_one_route(site, urls)
