"""Instances of services, as the registry describes them."""

import re
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import msgspec

from registry.support.names.addresses import canonical_host, host_port, scheme_at

MetadataValue = str | int | float | bool

# The characters that stay unquoted in a URL. They include %, so that quoted characters
# are not quoted twice.
_URL_SIGNS = "/?#%:@!$&'()*+,;=[]~"
_BARE_PERCENT = re.compile("%(?![0-9A-Fa-f]{2})")
# Matches placeholders that a caller fills in later with ``format`` or ``%``.
_PLACEHOLDER = re.compile(r"(\{\w*\}|(?<![^/=])%(?:\(\w+\))?[sd](?![^/?&]))")

if TYPE_CHECKING or hasattr(msgspec, "StructMeta"):

    class _AcceptsScheme(msgspec.StructMeta):
        """Lets ``Instance(scheme=...)`` set the private field ``_scheme``.

        This needs a metaclass, because the two simpler ways do not work. A msgspec
        struct cannot define ``__init__``. And if we added a field ``scheme`` next to
        ``_scheme``, that extra field would appear in the JSON.
        """

        def __call__(self, *args: Any, **fields: Any) -> Any:
            if "scheme" in fields:
                fields["_scheme"] = fields.pop("scheme")
            return super().__call__(*args, **fields)

else:  # msgspec 0.19 allows no subclass of its metaclass.
    _AcceptsScheme = type(msgspec.Struct)


class Instance(msgspec.Struct, frozen=True, kw_only=True, metaclass=_AcceptsScheme):
    """One instance of a service.

    >>> billing = Instance(service_id="x", host="fd00::7", port=8080)
    >>> billing.url("/invoices")
    'http://[fd00::7]:8080/invoices'
    >>> billing.url("find?text=two words")
    'http://[fd00::7]:8080/find?text=two%20words'
    """

    service_id: str
    host: str
    # Port 0 means that the instance has no port. Other protocols, such as Consul's,
    # allow that.
    port: int
    status: str = "healthy"
    weight: int = 1
    zone: str = ""
    version: str = ""
    tags: tuple[str, ...] = ()
    metadata: dict[str, MetadataValue] = {}
    health_endpoint: str = ""
    registered_at: str = ""
    # The time of the last heartbeat. It is empty if the instance comes from a view (see
    # ``watch``), because the registry sends no event for a heartbeat.
    last_heartbeat: str = ""
    # Why the instance has this status; empty for instances from a view (``watch``).
    cause: str = ""
    # The linked (federated) datacenter in which the instance runs; empty if it is
    # local.
    datacenter: str = ""
    # True if the instance runs a version that its own datacenter has taken out of use,
    # by rolling that version back or by retiring it.
    held_back: bool = False
    # The URL scheme that the replica has sent for this instance. It is empty if the
    # port, metadata and health endpoint already imply that scheme. So do not read this
    # field; read the property ``scheme``, which always has a value.
    _scheme: str = msgspec.field(default="", name="scheme")

    def __post_init__(self) -> None:
        # Keep ``_scheme`` empty if the other fields imply the same scheme. This has two
        # reasons. Two equal instances must compare as equal, even if only one was given
        # its scheme. And a copy of the instance with another port must not keep the
        # scheme of the old port.
        said = self._scheme
        if said and said == scheme_at(self.port, self.metadata, self.health_endpoint):
            msgspec.structs.force_setattr(self, "_scheme", "")

    @property
    def address(self) -> str:
        """``host:port``. It is unique within the service."""
        return host_port(canonical_host(self.host), self.port)

    @property
    def netloc(self) -> str:
        """The address for use in a URL. Port 0 is left out, so the default applies.

        >>> Instance(service_id="x", host="pay", port=0).url("/invoices")
        'http://pay/invoices'
        """
        return self.address.removesuffix(":0")

    # For type checkers, ``scheme`` is declared as a field, so that they accept it in
    # the constructor.
    if TYPE_CHECKING:
        scheme: str = ""
    else:

        @property
        def scheme(self) -> str:
            """``https`` if the instance uses TLS, else ``http``.

            Its metadata decides: ``scheme`` or ``protocol`` (``https``), or ``secure``
            (``true``). Without these keys, the scheme is https if the registry's health
            check uses TLS on the instance's port, or if that port is Eureka's secure
            port or 443.

            >>> Instance(service_id="x", host="pay", port=443).scheme
            'https'
            >>> mine = {"scheme": "https"}
            >>> Instance(service_id="x", host="pay", port=8443, metadata=mine).scheme
            'https'
            """
            known_url = f"{self._scheme}://" if self._scheme else self.health_endpoint
            return scheme_at(self.port, self.metadata, known_url)

    def url(self, path: str = "/", *, scheme: str = "") -> str:
        """Return the URL of a path on this instance; a query may follow the path.

        ``scheme``, such as ``ws``, overrides the instance's own scheme. Placeholders
        such as ``{id}`` and ``%s`` are not quoted.
        """
        parts = _PLACEHOLDER.split(path.removeprefix("/"))
        parts[::2] = [
            quote(_BARE_PERCENT.sub("%25", text), safe=_URL_SIGNS)
            for text in parts[::2]
        ]
        return f"{scheme or self.scheme}://{self.netloc}/{''.join(parts)}"


class Pick(msgspec.Struct, frozen=True, kw_only=True):
    """An instance that the registry chose for a call."""

    # The service of the instance. After a failover, it differs from the requested
    # service.
    service: str
    instance: Instance
    policy: str = ""
    # Other instances to try, in this order.
    alternates: tuple[Instance, ...] = ()
    # True in panic mode: circuit breakers have ejected nearly all instances, so ejected
    # instances are picked as well.
    panic: bool = False
    # The id that identifies this call in its report. It is empty unless the pick was
    # requested with ``lease=True``.
    pick: str = ""
    lease_ms: int = 0
    # The replica that made the pick. It counts the call as in progress until the call
    # is reported.
    report_to: str = ""


class ServiceSummary(msgspec.Struct, frozen=True, kw_only=True):
    """A service, and how many instances it has."""

    service_name: str
    instances: int
    healthy: int
    # If this service is blocked, the name of the service that callers get instead;
    # otherwise empty. A service is blocked if another service with a conflicting name
    # was registered first, with a different token. For example, `shop` blocks a later
    # `Shop` or `shop:80`.
    barred_by: str = ""
