"""Builds answers about traffic from the few fields that a rollout reads."""

from msgspec.structs import replace

from registry.wire.reading import read
from registry.wire.traffic import ServiceTraffic, Traffic

CALLED = Traffic(10.0, 0.0, None, None, None)
_SHOP = read(
    {"service_name": "shop", "versions": [], "policy_etag": "etag"}, ServiceTraffic
)
_UNUSED = _SHOP.of("")


def version(name, listed, instances, **fields):
    return replace(_UNUSED, version=name, listed=listed, instances=instances, **fields)


def shop(versions, canary=None):
    return replace(_SHOP, versions=list(versions), canary=canary)
