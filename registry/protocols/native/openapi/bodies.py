"""The types of request bodies, for the OpenAPI document only.

Their bounds come from the modules that parse the bodies. For a registration, everything
comes from the table that reads it (`messages/registration.py`).
"""

from typing import Annotated, Any, Literal

from msgspec import Meta, Struct, defstruct

from registry.balancing import POLICIES
from registry.catalog import limits
from registry.model import MetadataValue
from registry.protocols.native.messages import orders, report_rules, route_options
from registry.protocols.registrations import checks, registration
from registry.routing.outcomes.counting import CallOutcome
from registry.routing.picks.request import MAX_PICKED


def _text(longest: int, about: str = "", *, least: int = 0) -> Meta:
    return Meta(max_length=longest, min_length=least or None, description=about or None)


def _from(low: float, high: float, about: str = "") -> Meta:
    return Meta(ge=low, le=high, description=about or None)


_Reason = Annotated[
    str, _text(limits.MAX_REASON_LENGTH, "The reason, for other people")
]
_Times = Annotated[int, _from(1, checks.MAX_TIMES, "The number in a row")]
_Count = Annotated[int, _from(0, report_rules.MAX_CALLS)]
_Service = Annotated[str, _text(limits.MAX_NAME_LENGTH, least=1)]
_Instance = Annotated[
    str,
    _text(
        report_rules.MAX_INSTANCE_LENGTH, "The `service_id` or the `host:port`", least=1
    ),
]


class Check(Struct, kw_only=True):
    """How an instance is checked. Defaults come from the registry's settings."""

    kind: Annotated[
        str, _text(checks.MAX_KIND_LENGTH, "`http`, `tcp` or `grpc`", least=1)
    ] = "http"
    path: (
        Annotated[
            str,
            _text(
                limits.MAX_HEALTH_ENDPOINT_LENGTH,
                "For http the same as `health_endpoint`, for grpc the service",
            ),
        ]
        | None
    ) = None
    interval_seconds: Annotated[float, _from(*checks.INTERVAL_S)] | None = None
    timeout_seconds: Annotated[float, _from(*checks.TIMEOUT_S)] | None = None
    failures: _Times | None = None
    successes: _Times | None = None
    expected_status: (
        Annotated[int, _from(*checks.HTTP_STATUS, "Default: any 2xx")] | None
    ) = None
    lenient: (
        Annotated[
            bool, Meta(description="A pass proves life; heartbeats outrank a failure")
        ]
        | None
    ) = None


def _registration_field(
    field: registration.Field,
) -> tuple[str, Any] | tuple[str, Any, None]:
    annotated: Any = Annotated  # mypy does not accept the schema as a type.
    described = annotated[field.schema, Meta(description=field.about or None)]
    if field.is_required:
        return field.name, described
    return field.name, described | None, None


Registration = defstruct(
    "Registration",
    map(_registration_field, registration.FIELDS),
    kw_only=True,
    namespace={
        "__doc__": "An instance of a service. The same name, host and port again renews"
        " it."
    },
)


class Heartbeat(Struct):
    """The service's own status."""

    status: Literal["healthy", "unhealthy"] | None = None
    note: (
        Annotated[str, _text(limits.MAX_CAUSE_LENGTH, "Shown as the cause")] | None
    ) = None


class DrainOrder(Struct):
    """The reason, and a time limit."""

    reason: _Reason | None = None
    seconds: (
        Annotated[float, _from(orders.MIN_SECONDS, orders.MAX_DRAIN_SECONDS)] | None
    ) = None
    limit_seconds: (
        Annotated[
            float,
            _from(
                orders.MIN_SECONDS,
                orders.MAX_DRAIN_SECONDS,
                "The same as `seconds`",
            ),
        ]
        | None
    ) = None


class BreakerOrder(Struct):
    """The reason, and a time limit. A reset needs no reason."""

    reason: _Reason | None = None
    limit_seconds: (
        Annotated[float, _from(orders.MIN_SECONDS, orders.MAX_BREAKER_SECONDS)] | None
    ) = None
    seconds: (
        Annotated[
            float,
            _from(
                orders.MIN_SECONDS,
                orders.MAX_BREAKER_SECONDS,
                "The same as `limit_seconds`",
            ),
        ]
        | None
    ) = None


_Text = Annotated[str, _text(limits.MAX_METADATA_STRING_LENGTH)]
_Key = Annotated[str, _text(limits.MAX_METADATA_KEY_LENGTH)]


class Pick(Struct, kw_only=True):
    """One pick, with the options of `GET /route/{service_name}` as fields."""

    service: Annotated[
        str,
        Meta(extra_json_schema={"pattern": f"^{limits.NAME_PATTERN}$"}),
    ]
    policy: Annotated[str, Meta(extra_json_schema={"enum": list(POLICIES)})] | None = (
        None
    )
    key: Annotated[str, _text(route_options.MAX_KEY_LENGTH)] | None = None
    zone: Annotated[str, _text(limits.MAX_ZONE_LENGTH)] | None = None
    version: Annotated[str, _text(limits.MAX_VERSION_LENGTH)] | None = None
    tags: (
        Annotated[
            list[Annotated[str, _text(limits.MAX_TAG_LENGTH)]],
            Meta(max_length=limits.MAX_TAGS),
        ]
        | None
    ) = None
    metadata: (
        Annotated[dict[_Key, MetadataValue], Meta(max_length=limits.MAX_METADATA_KEYS)]
        | None
    ) = None
    attrs: (
        Annotated[dict[_Key, _Text], Meta(max_length=route_options.MAX_ATTRIBUTES)]
        | None
    ) = None
    exclude: (
        Annotated[
            list[Annotated[str, _text(route_options.MAX_EXCLUDED_LENGTH)]],
            Meta(max_length=route_options.MAX_EXCLUDED),
        ]
        | None
    ) = None
    n: Annotated[int, _from(1, MAX_PICKED)] | None = None
    lease: bool | None = None
    lease_ms: (
        Annotated[int, _from(route_options.MIN_LEASE_MS, route_options.MAX_LEASE_MS)]
        | None
    ) = None


class PickOrder(Struct):
    """Several picks. Each succeeds or fails by itself."""

    picks: Annotated[list[Pick], Meta(min_length=1, max_length=route_options.MAX_PICKS)]


class CallReport(Struct, kw_only=True):
    """The outcome of one call. It names the pick, or the service and the instance."""

    pick: Annotated[str, _text(report_rules.MAX_PICK_LENGTH, least=1)] | None = None
    service: _Service | None = None
    instance: _Instance | None = None
    outcome: CallOutcome
    status: (
        Annotated[
            int, _from(100, 599, "The HTTP status, which counts more than `outcome`")
        ]
        | None
    ) = None
    latency_ms: Annotated[float, _from(0, report_rules.MAX_LATENCY_MS)] | None = None


class CallsReport(Struct, kw_only=True):
    """The outcomes of several calls."""

    service: _Service
    instance: _Instance
    ok: _Count | None = None
    error: _Count | None = None
    timeout: _Count | None = None
    connect_error: _Count | None = None
    slow: (
        Annotated[
            int, _from(0, report_rules.MAX_CALLS, "How many of those in `ok` were slow")
        ]
        | None
    ) = None
    window_ms: Annotated[int, _from(1, report_rules.MAX_WINDOW_MS)] | None = None
