"""The settings from which Envoy's bootstrap file is built."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from registry.commands.failures import WrongSetting
from registry.config.settings import Address
from registry.state.catalog.limits import NAME_PATTERN
from registry.support.names.remote_names import SUFFIX_PATTERN

# Matches a path in --route. No segment may be empty, "." or "..". Envoy removes such
# segments from a request's path before it compares paths, so they could never match.
_PATH = r"(?:/(?!\.\.?(?:[/=]|$))[\w.~:@+,-]+)*/?"
_ROUTE = re.compile(
    rf"(?P<host>\*?|(?:\*\.)?[\w.-]+)(?P<path>{_PATH})"
    rf"=(?P<service>{NAME_PATTERN}{SUFFIX_PATTERN})(?P<new_path>{_PATH})"
    r"(?:;key=(?P<key>address|cookie(?::[\w.-]+)?))?",
    re.ASCII,
)


class GatewayRoute(NamedTuple):
    """One --route. Neither ``path`` nor ``new_path`` ends with a slash."""

    host: str
    path: str
    service: str
    # The prefix that replaces ``path`` in the request to the service.
    new_path: str
    # The source of the routing key, if any: "address", "cookie" or "cookie:NAME".
    key: str


class Replicas(NamedTuple):
    addresses: list[Address]
    # A replica's certificate must name one of these hosts. An empty list turns TLS off.
    tls_names: list[str]


class KeyPair(NamedTuple):
    cert_file: str
    key_file: str


@dataclass(frozen=True, kw_only=True)
class EnvoySettings:
    caller: str
    zone: str
    listen: Address
    admin_port: int | None
    # A gateway's routes. If the list is empty, Envoy offers all services, and the Host
    # header selects the service.
    routes: list[GatewayRoute]
    trusted_proxies: int
    removed_headers: tuple[str, ...]
    max_memory_mb: int
    # A path on Envoy's machine, "-" for its stdout, or empty for no access log.
    access_log: str
    certificate: KeyPair | None
    sds_file: str | None
    replicas: Replicas
    authorization: str = field(repr=False)
    # CA certificates for the replicas and for instances. If a field is empty, the
    # system's CA certificates are used.
    ca_pem: str
    instance_ca_pem: str
    client_certificate: KeyPair | None


def parse_routes(texts: Iterable[str]) -> list[GatewayRoute]:
    """Read the values of --route. Raises WrongSetting."""
    routes: dict[tuple[str, str], GatewayRoute] = {}
    for text in texts:
        found = _ROUTE.fullmatch(text)
        if found is None or text.startswith("="):
            raise WrongSetting(
                f"--route {text!r} must be HOST/PATH=SERVICE, such as"
                " shop.example.com/api=shop, without a scheme, a port or a path"
                " pattern. It can end in ;key=cookie, ;key=cookie:NAME or ;key=address"
            )
        host, path = found["host"].lower() or "*", found["path"].rstrip("/")
        if (host, path) in routes:
            raise WrongSetting(f"--route names {host}{path} twice")
        new_path = (found["new_path"] or path).rstrip("/")
        key = found["key"] or ""
        routes[host, path] = GatewayRoute(host, path, found["service"], new_path, key)
    return list(routes.values())
