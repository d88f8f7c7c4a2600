"""The fields of Services and EndpointSlices that the sync uses."""

import re

import msgspec

from registry.state.catalog.outages.declarations import EXPECT

PREFIX = "service-registry/"
# Also matches misspellings of the prefix, so that we can warn about them.
LIKE_PREFIX = re.compile(r"service[-_.]?registry(\.io)?[/.](?!.*/)", re.I)
SERVICE_NAME = "kubernetes.io/service-name"
MANAGED_BY, MANAGER = "endpointslice.kubernetes.io/managed-by", "service-registry"

# The namespace and the name of an object.
Key = tuple[str, str]


class _Fields(msgspec.Struct, rename="camel", omit_defaults=True, gc=False):
    pass


class Metadata(_Fields):
    """An object's metadata.

    The labels and annotations of other programs are dropped, as they can be large.
    """

    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    creation_timestamp: str | None = None
    deletion_timestamp: str | None = None
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}

    def __post_init__(self) -> None:
        self.labels, self.annotations = _ours(self.labels), _ours(self.annotations)

    @property
    def key(self) -> Key:
        """Unique among the objects of one kind."""
        return self.namespace, self.name


def _ours(given: dict[str, str]) -> dict[str, str]:
    return {
        key: value
        for key, value in given.items()
        if key in (SERVICE_NAME, MANAGED_BY, EXPECT) or LIKE_PREFIX.match(key)
    }


class Port(_Fields):
    """A port of a Service or of a slice. The two are matched by their ``name``."""

    name: str = ""
    port: int | None = None
    protocol: str = "TCP"
    app_protocol: str = ""
    target_port: int | str = 0


class Spec(_Fields):
    """The specification of a Service. The first address family is the primary one."""

    type: str = ""
    cluster_ip: str = msgspec.field(name="clusterIP", default="")
    selector: dict[str, str] = {}
    ports: tuple[Port, ...] = ()
    ip_families: tuple[str, ...] = ("IPv4",)


class KubernetesService(_Fields):
    """A Service."""

    metadata: Metadata
    spec: Spec = msgspec.field(default_factory=Spec)

    @property
    def title(self) -> str:
        """The Service's name in messages."""
        return f"Service {self.metadata.namespace}/{self.metadata.name}"


class Conditions(_Fields):
    """The state of an endpoint. None means unknown."""

    ready: bool | None = None
    serving: bool | None = None
    terminating: bool | None = None

    @property
    def is_serving(self) -> bool:
        """True if the pod can take requests.

        This uses ``serving`` if it is known, and ``ready`` otherwise. ``ready`` is less
        reliable, because it is always true if the Service sets
        ``publishNotReadyAddresses``.
        """
        return self.ready is not False if self.serving is None else self.serving


class Reference(_Fields):
    """The object behind an endpoint."""

    kind: str = ""
    name: str = ""
    uid: str = ""


class Endpoint(_Fields):
    """One pod or instance. Only the first of its addresses is used."""

    addresses: tuple[str, ...]
    conditions: Conditions = msgspec.field(default_factory=Conditions)
    target_ref: Reference | None = None
    zone: str = ""


class Slice(_Fields):
    """An EndpointSlice."""

    metadata: Metadata
    address_type: str = ""
    endpoints: tuple[Endpoint, ...] | None = None
    ports: tuple[Port, ...] | None = None

    @property
    def service(self) -> Key:
        """The Service to which this slice belongs."""
        return self.metadata.namespace, self.metadata.labels.get(SERVICE_NAME, "")

    @property
    def is_ours(self) -> bool:
        """True if a sync has written this slice."""
        return self.metadata.labels.get(MANAGED_BY) == MANAGER
