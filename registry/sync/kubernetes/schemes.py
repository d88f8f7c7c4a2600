"""Works out whether the pods behind a Service's port speak https or gRPC. No I/O."""

from collections.abc import Mapping

from registry.support.names.addresses import HTTPS_PORT, scheme_at
from registry.sync.kubernetes.objects import Port

# The usual https ports of a pod. A pod that does not run as root uses 8443.
_POD_PORTS = (HTTPS_PORT, 8443)
# The scheme for each value of appProtocol. Other values, such as tcp or grpc, do not
# determine the scheme.
_PROTOCOLS = {
    **dict.fromkeys(("https", "wss"), "https"),
    **dict.fromkeys(("http", "h2c", "ws"), "http"),
}


def scheme_of(port: Port, pod_port: int, metadata: Mapping[str, str]) -> str:
    """Return the ``scheme`` for the metadata of a copy; empty if it needs none."""
    protocol = port.app_protocol.lower().removeprefix("kubernetes.io/")
    scheme = _PROTOCOLS.get(protocol) or _guess(port, pod_port)
    if not scheme or (scheme == "http" and pod_port != HTTPS_PORT):
        return ""
    # If the user's own metadata implies a different scheme, add no ``scheme``. Callers
    # read ``scheme`` before any other metadata, so it would override the user's choice.
    other = HTTPS_PORT if scheme == "https" else 0
    return scheme if scheme_at(other, metadata, "") == scheme else ""


def serves_grpc(port: Port) -> bool:
    """Return True if the port's ``appProtocol`` allows gRPC."""
    return port.app_protocol.lower().removeprefix("kubernetes.io/") in ("grpc", "h2c")


def _guess(port: Port, pod_port: int) -> str:
    if named := _named(port.name):
        is_https = named == "https"
    else:
        has_numbers = port.port == HTTPS_PORT and pod_port in _POD_PORTS
        is_https = has_numbers or _named(str(port.target_port)) == "https"
    return "https" if is_https else ""


def _named(name: str) -> str:
    return next((word for word in name.split("-") if word in ("http", "https")), "")
