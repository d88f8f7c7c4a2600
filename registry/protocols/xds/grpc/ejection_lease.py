"""Suspends Envoy's own ejection by failure rate while Envoy reports calls to us.

If a service has little traffic, one external client's failed calls can be all the calls
in an interval, and Envoy would eject a healthy instance. Our circuit breakers do not
make that mistake. While the registry is down, however, only Envoy's failure rate can
detect a failing instance.

We therefore turn that ejection off with a runtime layer (RTDS) that has a TTL, like a
lease. If no replica renews the layer, Envoy drops it, and the ejection is on again.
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
    """Return a delta ADS message that suspends the ejection, or turns it back on."""
    runtime = Runtime(name=EJECTION_LAYER)
    if suspends:
        runtime.layer.update({_RATE: 0, f"{_RATE}_local_origin": 0})
    message = DeltaDiscoveryResponse(type_url=TYPE_URL, nonce="lease")
    message.resources.add(
        name=EJECTION_LAYER, version=str(int(suspends)), ttl={"seconds": TTL_S}
    ).resource.Pack(runtime)
    return bytes(message.SerializeToString())
