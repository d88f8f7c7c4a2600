"""The fields of a registration, and the body of ``POST /register``."""

from collections.abc import Mapping, Sequence
from typing import Literal, TypedDict

import msgspec

from registry.client.instance import MetadataValue
from registry.client.options import number


class Details(TypedDict, total=False):
    """Optional fields of a registration. The registry supplies the defaults."""

    # The registration's id. By default a new id is generated.
    service_id: str
    # How long the instance stays listed without a heartbeat or a passing check; 0 means
    # forever.
    ttl_s: float
    # A path that the registry checks, such as ``/health``.
    health_endpoint: str
    # Details of the check, such as ``{"kind": "tcp", "interval_seconds": 5}``.
    check: Mapping[str, object]
    # Several checks, such as ``[{"id": "db", "kind": "reported", "ttl_seconds": 60}]``.
    checks: Sequence[Mapping[str, object]]
    metadata: Mapping[str, MetadataValue]
    tags: Sequence[str]
    zone: str
    # The instance's share of the calls. With 0, it gets calls only if no other instance
    # is left.
    weight: int
    version: str
    # With ``starting``, the instance is not listed until its check has passed once.
    initial_status: Literal["healthy", "starting"]
    # Registrations of a service at one host and port normally form one instance. If
    # True, this registration is an instance of its own, with its own status and checks.
    separate: bool
    # When a service registers at an address, it can replace the registrations of other
    # services at that address. With False, this registration replaces none of them, and
    # none of them replaces it.
    exclusive: bool


class Claim(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The body of ``POST /register``."""

    name: str
    host: str
    port: int
    service_id: str
    ttl_seconds: float | None = None
    health_endpoint: str = ""
    check: Mapping[str, object] | None = None
    metadata: Mapping[str, MetadataValue] = {}
    tags: Sequence[str] = ()
    zone: str = ""
    weight: int = 1
    version: str = ""
    # None means the default from the registry's settings.
    initial_status: str | None = None
    checks: Sequence[Mapping[str, object]] = ()
    separate: bool = False
    exclusive: bool | None = None


def claim_of(
    name: str, host: str, port: int, details: Details, *, new_id: str
) -> Claim:
    """Build the body of a registration request.

    ``new_id`` is used if ``details`` has no ``service_id``. A value of None selects the
    default. Numbers may be given as strings, as they often come from environment
    variables. Raises InvalidRequest.

    >>> claim_of("billing", "10.0.0.7", 8080, {"ttl_s": 15}, new_id="x").ttl_seconds
    15.0
    """
    fields: dict[str, object] = {k: v for k, v in details.items() if v is not None}
    if "ttl_s" in fields:
        fields["ttl_seconds"] = fields.pop("ttl_s")
    if "ttl_seconds" in fields:
        fields["ttl_seconds"] = number(fields["ttl_seconds"], float, "ttl_s")
    return Claim(
        name=name,
        host=host,
        port=number(port, int, "port"),
        service_id=str(fields.pop("service_id", "") or new_id),
        **fields,  # type: ignore[arg-type]
    )
