"""The vocabulary of xDS: kinds of resources, their names, and who asks for them. Pure.

Documents are plain values in protobuf's JSON form, so REST needs no protobuf.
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
# The route configuration for all services. No service has a slash in its name.
ALL_ROUTES = "registry/all"
# In ``node.metadata``. An Envoy must ask for stable names, as its own configuration may
# define clusters such as ``shop/0``, which the routes would then no longer use.
STABLE_NAMES_KEY = "registry_stable_names"
# In ``node.metadata``: wildcards and ALL_ROUTES also have other datacenters' services.
REMOTE_SERVICES_KEY = "registry_remote_services"
# In ``node.metadata``, over gRPC: Envoy's file is from ``registry envoy-config``. It
# reports, verifies https instances, and retries as the library does. All other clients
# must keep the routes and clusters of 0.4.0.
OPT_IN_KEY = "registry_envoy_config"
# Also there: the services that its wildcard stands for, as Envoy cannot name clusters.
SERVICES_KEY = "registry_services"
# Also there: splits follow ``SPLIT_HEADER``, which this Envoy lets no client set.
STICKY_SPLITS_KEY = "registry_sticky_splits"
# Also there: a call that arrives by HTTP/2 may go on by HTTP/2 to a port with gRPC.
# That would be wrong for browsers, as many such ports take only gRPC by HTTP/2.
PASSES_HTTP2_KEY = "registry_passes_http2"
# The runtime layer of ``grpc.ejection_lease``.
EJECTION_LAYER = "registry/ejections"
VERSION_CHARS = 16
# The end of a document whose last field is a list.
END = b"]}"


class ResourceType(StrEnum):
    """The value is the type URL."""

    LISTENER = f"{TYPE_PREFIX}envoy.config.listener.v3.Listener"
    ROUTE = f"{TYPE_PREFIX}envoy.config.route.v3.RouteConfiguration"
    CLUSTER = f"{TYPE_PREFIX}envoy.config.cluster.v3.Cluster"
    ENDPOINTS = f"{TYPE_PREFIX}envoy.config.endpoint.v3.ClusterLoadAssignment"

    @property
    def label(self) -> str:
        """Its name in logs and metrics."""
        return self.name.lower()


class Client(Enum):
    """gRPC rejects or ignores other settings than Envoy does."""

    ENVOY = "envoy"
    GRPC = "grpc"

    @classmethod
    def of(cls, user_agent_name: str) -> Client:
        """Tell them apart by that field of the node, such as ``gRPC Go``."""
        return cls.GRPC if "grpc" in user_agent_name.lower() else cls.ENVOY


@dataclass(frozen=True, slots=True)
class ClientContext:
    """What else of a client decides its resources."""

    # Its ``node.locality.zone``. It matters for endpoints.
    zone: str = ""
    # Over REST: its own cluster for the registry. Empty: ADS. It matters for clusters.
    rest_cluster: str = ""
    # Whether an Envoy has set STABLE_NAMES_KEY. It matters for routes and wildcards.
    wants_stable_names: bool = False
    # Whether it has set REMOTE_SERVICES_KEY. It matters for the same.
    wants_remote_services: bool = False
    # Whether it has set OPT_IN_KEY. It matters for all but listeners.
    has_opted_in: bool = False
    # Whether it has named services in SERVICES_KEY. It matters for clusters.
    is_gateway: bool = False
    # Whether it has set PASSES_HTTP2_KEY. It matters for clusters.
    passes_http2: bool = False
    # Whether it has set STICKY_SPLITS_KEY. It matters for routes.
    wants_sticky_splits: bool = False


ANY_CALLER = ClientContext()


class Listing(NamedTuple):
    """What of a client decides its routes and wildcards."""

    has_stable_names: bool
    has_remote_services: bool = False
    has_opted_in: bool = False
    has_sticky_splits: bool = False


@dataclass(frozen=True, slots=True)
class Resource:
    """One resource. It is kept as JSON, which the garbage collector need not visit."""

    name: str
    # A hash of the content: the same on every replica, and after a restart.
    version: str
    # If there are several, the document ends with a long list. The first piece ends
    # with an item of it, the next ones have a comma and more items, the last is END.
    pieces: tuple[bytes, ...] = field(compare=False, repr=False)
    # For routes: the clusters that a wildcard must include while a client has them.
    clusters: frozenset[str] = field(default=frozenset(), compare=False, repr=False)

    @classmethod
    def of(cls, name: str, document: Document) -> Resource:
        """Return the resource for a document with ``@type``."""
        pieces = (encoded(document),)
        return cls(name, version_of(pieces), pieces)

    @property
    def document(self) -> Document:
        """A new copy. A list in several pieces is an iterator that decodes them."""
        first, *others = self.pieces
        document: Document = orjson.loads(first + END if others else first)
        if others:
            last = next(reversed(document))
            lists = (orjson.loads(b"[%b]" % piece[1:]) for piece in others[:-1])
            document[last] = chain(document[last], chain.from_iterable(lists))
        return document


def encoded(value: object) -> bytes:
    """Return JSON to keep. It is a copy, as orjson's own result occupies 4 KiB."""
    return bytes(memoryview(orjson.dumps(value)))


def version_of(pieces: Iterable[bytes]) -> str:
    """Return the version of a content."""
    digest = sha256()
    for piece in pieces:
        digest.update(piece)
    return digest.hexdigest()[:VERSION_CHARS]


def duration(ms: int) -> str:
    """Return a time as protobuf's JSON writes it."""
    return f"{ms // 1000}.{ms % 1000:03}s"


def extension(name: str, message: str, **fields: object) -> Document:
    """Return a named extension; ``message`` is its type below ``envoy.extensions``."""
    return {"name": name, "typed_config": typed(message, **fields)}


def typed(message: str, **fields: object) -> Document:
    """Return an ``Any``; ``message`` is its type below ``envoy.extensions``."""
    return {"@type": f"{TYPE_PREFIX}envoy.extensions.{message}", **fields}
