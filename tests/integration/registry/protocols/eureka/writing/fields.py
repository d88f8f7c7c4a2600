"""Fields of an instance that the tests also send to Netflix's server."""

from typing import Any

DEFAULT_CLASS = "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo"
OWN_CENTER = {"@class": DEFAULT_CLASS, "name": "MyOwn"}
AMAZON = {"@class": "com.netflix.appinfo.AmazonInfo", "name": "Amazon"}


def port(number: object, enabled: str) -> dict[str, object]:
    return {"$": number, "@enabled": enabled}


# These must be given back as they were sent.
GIVEN_BACK: list[dict[str, Any]] = [
    {"instanceId": "shop-1", "app": "SHOP"},
    {"hostName": "shop.example", "ipAddr": "10.0.0.2"},
    {"appGroupName": "SALES", "asgName": "shop-v1"},
    {"sid": "s-1"},
    {"status": "STARTING"},
    {"overriddenStatus": "DOWN"},
    {"port": port(81, "true"), "securePort": port(8443, "true")},
    {"port": port(-1, "false"), "securePort": port(8443, "true")},
    {"securePort": port(0, "false")},
    {"securePort": port(-1, "false")},
    {"countryId": 0},
    {"countryId": 49},
    {"homePageUrl": "http://a/", "statusPageUrl": "http://a/info"},
    {"healthCheckUrl": "http://a/health", "secureHealthCheckUrl": "https://a/health"},
    {"vipAddress": "Shop,all", "secureVipAddress": "safe"},
    {"vipAddress": "shop,\n" + "other," * 100, "asgName": "a\tb"},
    {"dataCenterInfo": OWN_CENTER},
    {"dataCenterInfo": OWN_CENTER | {"name": "Netflix"}},
    {"dataCenterInfo": AMAZON | {"metadata": {"instance-id": "i-1"}}},
    {"leaseInfo": {"renewalIntervalInSecs": 7, "durationInSecs": 21}},
    {"leaseInfo": {"renewalIntervalInSecs": 60, "durationInSecs": 60}},
    {"metadata": {"weight": "0", "zone": "a", "empty": "", "registry.exclusive": "on"}},
    {"isCoordinatingDiscoveryServer": "false"},
    {"lastDirtyTimestamp": "1700000000000"},
]

NO_ID: dict[str, Any] = {"instanceId": None, "hostName": "web"}
MACHINE = {"metadata": {"instance-id": "i-1"}}
# What a client sends beside ``NO_ID``, and the id in its paths.
IDS: list[tuple[dict[str, Any], str]] = [
    ({"metadata": {"instanceId": "shop:1"}}, "web:shop:1"),
    ({"metadata": {"instanceId": "web-1"}}, "web-1"),
    ({"metadata": {"instanceId": 1}, "dataCenterInfo": AMAZON | MACHINE}, "web:1"),
    ({"dataCenterInfo": AMAZON | MACHINE | {"name": "MyOwn"}}, "i-1"),
    ({"dataCenterInfo": {"@class": AMAZON["@class"], **MACHINE}}, "i-1"),
    ({"instanceID": "other"}, "web"),
    ({"instanceId": "shop-1 "}, "shop-1%20"),
]

MANY_KEYS = {f"key{number}": "v" for number in range(70)}
# Both servers accept these, and give callers the same. We add this warning.
TOLERATED: list[tuple[dict[str, Any], str]] = [
    ({"status": "FINE"}, "UNKNOWN is used"),
    ({"overriddenStatus": "NONE"}, "UNKNOWN is used"),
    ({"securePort": port(8443, "maybe")}, "securePort.@enabled is ignored"),
    ({"leaseInfo": {"durationInSecs": "long"}}, "leaseInfo.durationInSecs is ignored"),
    ({"metadata": {"a": "x" * 2_000}}, 'only Eureka\'s callers get "a"'),
    ({"metadata": MANY_KEYS}, 'only Eureka\'s callers get "key64"'),
]
