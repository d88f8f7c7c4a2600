"""Reads a ``DiscoveryRequest`` in JSON, with its fields in snake_case or camelCase.

Most of Envoy's request is the list of its extensions, which is skipped unparsed.
"""

from dataclasses import dataclass, replace
from typing import Any

import msgspec

from registry.errors import InvalidField, InvalidJson
from registry.protocols.xds.resources import (
    REMOTE_SERVICES_KEY,
    STABLE_NAMES_KEY,
    Client,
    ClientContext,
    ResourceType,
)
from registry.protocols.xds.subsets import MAX_CLUSTER_CHARS
from registry.state.catalog import limits

MAX_NAMES = 2_000
MAX_NAME_CHARS = 256
# A key in ``node.metadata``: the name of the cluster through which this Envoy reaches
# the registry.
CLUSTER_KEY = "registry_cluster"


class _Locality(msgspec.Struct):
    zone: str | None = None


class _Node(msgspec.Struct):
    id: str | None = None
    cluster: str | None = None
    locality: _Locality | None = None
    metadata: dict[str, Any] | None = None
    user_agent_name: str | None = None
    camel_user_agent_name: str | None = msgspec.field(
        default=None, name="userAgentName"
    )


class _Status(msgspec.Struct):
    message: str | None = None


class _Body(msgspec.Struct):
    version_info: str | None = None
    resource_names: list[str] | None = None
    type_url: str | None = None
    response_nonce: str | None = None
    error_detail: _Status | None = None


class _CamelBody(_Body, rename="camel"):
    version_info: str | None = None
    resource_names: list[str] | None = None
    type_url: str | None = None
    response_nonce: str | None = None
    error_detail: _Status | None = None


class _SnakeBody(_Body):
    node: _Node | None = None


@dataclass(frozen=True, slots=True)
class DiscoveryRequest:
    """The fields of a discovery request that the registry uses."""

    node_id: str
    node_cluster: str
    is_envoy: bool
    client: Client
    caller: ClientContext
    names: frozenset[str]
    is_wildcard: bool
    # The version that the client has accepted last.
    version: str
    # The nonce of the response that the client rejects, and the client's reason.
    # ``rejection`` is None if the client rejects nothing.
    nonce: str
    rejection: str | None


def read(body: bytes, kind: ResourceType, host: str) -> DiscoveryRequest:
    """Parse a request for resources of ``kind``. Raises InvalidJson or InvalidField.

    ``host`` is the Host header. Envoy sets it to the name of the cluster through which
    it reaches the registry.
    """
    try:
        snake = msgspec.json.decode(body.strip() or b"{}", type=_SnakeBody)
        camel = msgspec.json.decode(body.strip() or b"{}", type=_CamelBody)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidJson(
            f"the body is no DiscoveryRequest in JSON: {error}"
        ) from error
    if (snake.type_url or camel.type_url or kind) != kind:
        raise InvalidField(f"type_url must be {kind} at this path", field="type_url")
    names = snake.resource_names or camel.resource_names or ["*"]
    if len(names) > MAX_NAMES or max(map(len, names)) > MAX_CLUSTER_CHARS:
        raise InvalidField(
            f"resource_names may hold {MAX_NAMES} names of {MAX_CLUSTER_CHARS}"
            " characters",
            field="resource_names",
        )
    node = snake.node or _Node()
    agent = node.user_agent_name or node.camel_user_agent_name or ""
    status = snake.error_detail or camel.error_detail
    return DiscoveryRequest(
        node_id=node.id or "",
        node_cluster=node.cluster or "",
        is_envoy=agent == "envoy",
        client=Client.of(agent),
        caller=_caller(node, kind, host),
        names=frozenset(names) - {"*"},
        is_wildcard="*" in names,
        version=snake.version_info or camel.version_info or "",
        nonce=snake.response_nonce or camel.response_nonce or "",
        rejection=None if status is None else status.message or "no reason was given",
    )


def _caller(node: _Node, kind: ResourceType, host: str) -> ClientContext:
    """Return the client's properties that affect this resource type.

    Other properties are left out, so that more clients can share a response.
    """
    if kind is ResourceType.ENDPOINTS:
        zone = (node.locality or _Locality()).zone or ""
        # Truncate to one character more than a valid zone can have, so that an overlong
        # zone still matches no instance.
        return ClientContext(zone=zone[: limits.MAX_LABEL_LENGTH + 1])
    metadata = node.metadata or {}
    caller = ClientContext(
        wants_stable_names=metadata.get(STABLE_NAMES_KEY) is True,
        wants_remote_services=metadata.get(REMOTE_SERVICES_KEY) is True,
    )
    if kind is not ResourceType.CLUSTER:
        return caller
    cluster = metadata.get(CLUSTER_KEY) or host or "registry"
    is_text = isinstance(cluster, str) and cluster.isprintable()
    if not is_text or len(cluster) > MAX_NAME_CHARS:
        field = f"node.metadata.{CLUSTER_KEY}"
        raise InvalidField(
            f"{field}, or else the header Host, must name Envoy's cluster for the"
            f" registry in at most {MAX_NAME_CHARS} characters",
            field=field,
        )
    return replace(caller, rest_cluster=cluster)
