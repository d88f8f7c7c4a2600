"""How Envoy calls https instances, if its node has set OPT_IN_KEY. No I/O.

Each endpoint chooses TLS by its metadata, so a service may mix both schemes. The CA
certificates come from a static secret in Envoy's own configuration file.

Envoy compares a certificate with an endpoint's host name, but not with its IP address.
For instances that are registered by IP address, the cluster therefore lists all their
addresses, and accepts a certificate for any of them.
"""

import re
from collections.abc import AsyncIterable

from registry.model import Instance, Registration
from registry.protocols.schemes import scheme_of
from registry.protocols.xds.resources import Document, extension
from registry.support.names.addresses import canonical_host

TLS = "transport_sockets.tls.v3"
CA_SECRET = "registry/instance-ca"

_IP = re.compile(r"[0-9.]+|[0-9a-f]*:[0-9a-f:.]+")


def tls_host(one: Registration) -> str:
    """Return the host that an instance's certificate must have; empty without TLS."""
    is_https = scheme_of(one) == "https"
    return canonical_host(one.host).removesuffix(".") if is_https else ""


def require_tls(endpoint: Document, host: str) -> None:
    """Make an endpoint use one of the TLS settings from ``tls_options``.

    The endpoint must already have its metadata.
    """
    endpoint["endpoint"]["hostname"] = host
    match = {"tls": "ip" if _IP.fullmatch(host) else "name"}
    endpoint["metadata"]["filter_metadata"]["envoy.transport_socket_match"] = match


async def tls_options(instances: AsyncIterable[Instance]) -> Document:
    """Return the fields of a cluster that make Envoy call https instances with TLS.

    The instances share at most two TLS configurations (socket matches): one for those
    with a host name, and one for those with an IP address. We keep the number low
    because Envoy holds a copy of the CA certificates for each configuration.
    """
    has_names, ips = False, set()
    async for instance in instances:
        if _IP.fullmatch(host := tls_host(instance.registration)):
            ips.add(host)
        elif host:
            has_names = True
    matches = []
    if has_names:
        matches.append(
            _match("name", [], auto_host_sni=True, auto_sni_san_validation=True)
        )
    if ips:
        # Use one regex, because encoding thousands of separate matchers would block the
        # event loop.
        regex = "|".join(sorted(ips)).replace(".", r"\.")
        any_ip = {"san_type": "IP_ADDRESS", "matcher": {"safe_regex": {"regex": regex}}}
        matches.append(_match("ip", [any_ip]))
    return {"transport_socket_matches": matches}


def _match(kind: str, names: list[Document], **fields: object) -> Document:
    common = {
        "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
        "combined_validation_context": {
            "default_validation_context": {"match_typed_subject_alt_names": names},
            "validation_context_sds_secret_config": {"name": CA_SECRET},
        },
    }
    # Turn off session resumption, which would skip the check of the certificate's name.
    fields |= {"common_tls_context": common, "max_session_keys": 0}
    socket = extension("tls", f"{TLS}.UpstreamTlsContext", **fields)
    return {"name": kind, "match": {"tls": kind}, "transport_socket": socket}
