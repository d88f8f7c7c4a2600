"""Basic xDS definitions: resource types, resource names, kinds of clients. No I/O.

Documents are plain Python values in protobuf's JSON form, so the REST server needs no
protobuf library.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum, StrEnum
from hashlib import sha256
from itertools import chain
from typing import Any, NamedTuple

import orjson

Document = dict[str, Any]

TYPE_PREFIX = "type.googleapis.com/"
# The name of the route configuration for all services. It cannot clash with a service,
# because service names have no slash.
ALL_ROUTES = "registry/all"
# A key in ``node.metadata``: the Envoy wants stable cluster names (see ``subsets``). An
# Envoy must opt in, because its own configuration may define clusters such as
# ``shop/0``, and routes with stable names would no longer use those clusters.
STABLE_NAMES_KEY = "registry_stable_names"
# A key in ``node.metadata``: wildcards and ALL_ROUTES also include the services of
# other datacenters.
REMOTE_SERVICES_KEY = "registry_remote_services"
# A key in ``node.metadata``, used only over gRPC: this Envoy's configuration comes from
# ``registry envoy-config``. Such an Envoy reports its calls, verifies https instances,
# and retries as our library does. All other clients must keep getting the routes and
# clusters that version 0.4.0 sent.
OPT_IN_KEY = "registry_envoy_config"
# A key in ``node.metadata``: it lists the only services that this Envoy's wildcard
# covers. The list is needed because Envoy cannot subscribe to clusters by name.
SERVICES_KEY = "registry_services"
# A key in ``node.metadata``: for this Envoy, the header ``SPLIT_HEADER`` chooses the
# share of a traffic split. Such an Envoy sets that header itself, and does not accept
# it from its own clients.
STICKY_SPLITS_KEY = "registry_sticky_splits"
# A key in ``node.metadata``. If it is set, a call that arrives by HTTP/2 may be
# forwarded by HTTP/2 to a port that serves gRPC. This is off by default because it
# could break browsers' requests: many such ports refuse any HTTP/2 request that is not
# gRPC.
PASSES_HTTP2_KEY = "registry_passes_http2"
# The name of the runtime layer (settings that Envoy gets by xDS) with which we suspend
# Envoy's own ejections. See ``grpc.ejection_lease``.
EJECTION_LAYER = "registry/ejections"
VERSION_CHARS = 16
# The closing bytes of a JSON document whose last field is a list.
END = b"]}"


class ResourceType(StrEnum):
    """A type of xDS resource. The enum's value is its type URL."""

    LISTENER = f"{TYPE_PREFIX}envoy.config.listener.v3.Listener"
    ROUTE = f"{TYPE_PREFIX}envoy.config.route.v3.RouteConfiguration"
    CLUSTER = f"{TYPE_PREFIX}envoy.config.cluster.v3.Cluster"
    ENDPOINTS = f"{TYPE_PREFIX}envoy.config.endpoint.v3.ClusterLoadAssignment"

    @property
    def label(self) -> str:
        """The type's name in logs and metrics."""
        return self.name.lower()


class Client(Enum):
    """The kind of xDS client. gRPC and Envoy support different settings."""

    ENVOY = "envoy"
    GRPC = "grpc"

    @classmethod
    def of(cls, user_agent_name: str) -> Client:
        """Recognize the client by its node's user agent, such as ``gRPC Go``."""
        return cls.GRPC if "grpc" in user_agent_name.lower() else cls.ENVOY


@dataclass(frozen=True, slots=True)
class ClientContext:
    """The properties of a client, besides its kind, that affect its resources."""

    # The client's ``node.locality.zone``. Affects endpoints.
    zone: str = ""
    # For REST clients: the name of the cluster through which the client reaches the
    # registry. Empty with ADS. Affects clusters.
    rest_cluster: str = ""
    # Whether an Envoy has set STABLE_NAMES_KEY. Affects routes and wildcards.
    wants_stable_names: bool = False
    # Whether the client has set REMOTE_SERVICES_KEY. Affects routes and wildcards.
    wants_remote_services: bool = False
    # Whether the client has set OPT_IN_KEY. Affects everything except listeners.
    has_opted_in: bool = False
    # Whether the client has named services in SERVICES_KEY. Affects clusters.
    is_gateway: bool = False
    # Whether the client has set PASSES_HTTP2_KEY. Affects clusters.
    passes_http2: bool = False
    # Whether the client has set STICKY_SPLITS_KEY. Affects routes.
    wants_sticky_splits: bool = False


ANY_CALLER = ClientContext()


class Listing(NamedTuple):
    """The properties of a client that affect its routes and wildcards."""

    has_stable_names: bool
    has_remote_services: bool = False
    has_opted_in: bool = False
    has_sticky_splits: bool = False


@dataclass(frozen=True, slots=True)
class Resource:
    """One xDS resource, kept as JSON bytes to reduce the garbage collector's work."""

    name: str
    # A hash of the content: the same on every replica, and after a restart.
    version: str
    # The resource's JSON, which is the concatenation of these pieces. Usually there is
    # one piece. A document that ends with a long list is split between the items of
    # that list. The first piece then ends with an item, each further piece has a comma
    # and more items, and the last piece is END.
    pieces: tuple[bytes, ...] = field(compare=False, repr=False)
    # Only for routes: the clusters that a client's wildcard must include for as long as
    # the client has these routes.
    clusters: frozenset[str] = field(default=frozenset(), compare=False, repr=False)

    @classmethod
    def of(cls, name: str, document: Document) -> Resource:
        """Encode a document as a resource.

        The document must have the field ``@type``.
        """
        pieces = (encoded(document),)
        return cls(name, version_of(pieces), pieces)

    @property
    def document(self) -> Document:
        """The resource as a newly decoded dict.

        If the resource is stored in several pieces, the last list in the dict is a lazy
        iterator.
        """
        first, *others = self.pieces
        document: Document = orjson.loads(first + END if others else first)
        if others:
            last = next(reversed(document))
            lists = (orjson.loads(b"[%b]" % piece[1:]) for piece in others[:-1])
            document[last] = chain(document[last], chain.from_iterable(lists))
        return document


def encoded(value: object) -> bytes:
    """Encode JSON for caching.

    The bytes are copied, because orjson's result occupies at least 4 KiB of memory.
    """
    return bytes(memoryview(orjson.dumps(value)))


def version_of(pieces: Iterable[bytes]) -> str:
    """Return a hash of the content, for use as its version."""
    digest = sha256()
    for piece in pieces:
        digest.update(piece)
    return digest.hexdigest()[:VERSION_CHARS]


def duration(ms: int) -> str:
    """Format a duration in protobuf's JSON notation."""
    return f"{ms // 1000}.{ms % 1000:03}s"


def extension(name: str, message: str, **fields: object) -> Document:
    """Return a named extension; ``message`` is its type below ``envoy.extensions``."""
    return {"name": name, "typed_config": typed(message, **fields)}


def typed(message: str, **fields: object) -> Document:
    """Return an ``Any``; ``message`` is its type below ``envoy.extensions``."""
    return {"@type": f"{TYPE_PREFIX}envoy.extensions.{message}", **fields}
