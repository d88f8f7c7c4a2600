"""Suspends Envoy's ejection by failure rate while the breakers get its reports.

At a quiet service, one outside client's failures can be all the calls of an interval,
and would get a healthy instance ejected. But while the registry is down, only the
failure rate finds a failing instance. So a runtime layer (RTDS) turns that ejection
off, and Envoy drops the layer unless a replica renews it.
"""

from functools import cache

from envoy.service.discovery.v3.discovery_pb2 import DeltaDiscoveryResponse
from envoy.service.runtime.v3.rtds_pb2 import Runtime

from registry.protocols.xds.resources import EJECTION_LAYER, TYPE_PREFIX

TYPE_URL = f"{TYPE_PREFIX}envoy.service.runtime.v3.Runtime"
RENEW_S, TTL_S = 5, 15
_RATE = "outlier_detection.enforcing_failure_percentage"


@cache
def response(*, suspends: bool) -> bytes:
    """Return a message of delta ADS that renews the lease, or ends it."""
    runtime = Runtime(name=EJECTION_LAYER)
    if suspends:
        runtime.layer.update({_RATE: 0, f"{_RATE}_local_origin": 0})
    message = DeltaDiscoveryResponse(type_url=TYPE_URL, nonce="lease")
    message.resources.add(
        name=EJECTION_LAYER, version=str(int(suspends)), ttl={"seconds": TTL_S}
    ).resource.Pack(runtime)
    return bytes(message.SerializeToString())
