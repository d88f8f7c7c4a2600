"""The responses about picks, reports of calls and circuit breakers."""

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from registry.model import BreakerState, MetadataValue
from registry.state.catalog.causes.cause_kinds import CauseKind
from registry.state.catalog.policies.policy import Retry
from registry.wire.reading import Essential
from registry.wire.references import reference
from registry.wire.times import Time


class Breaker(Struct):
    """The circuit breaker of an instance."""

    service: str
    service_id: str
    host: str
    port: int
    state: BreakerState
    cause: str
    cause_kind: CauseKind
    since: Time | None
    ejections: int
    open_ms: int
    limit_ms: int
    until: Time | None
    permits: dict[str, int]
    epoch: int


class Breakers(Struct):
    """Circuit breakers. To get more, pass ``next`` as ``after``."""

    breakers: Essential[list[Breaker]]
    next: str | UnsetType = UNSET
    partial: bool | UnsetType = UNSET


class PickedInstance(Struct, kw_only=True):
    """The instance to call."""

    service_id: str
    host: str
    port: int
    weight: int
    breaker: BreakerState
    zone: str | UnsetType = UNSET
    version: str | UnsetType = UNSET
    tags: list[str] | UnsetType = UNSET
    metadata: dict[str, MetadataValue] | UnsetType = UNSET
    effective_weight: float | UnsetType = UNSET
    inflight: int | UnsetType = UNSET
    datacenter: str | UnsetType = UNSET
    held_back: bool | UnsetType = UNSET
    scheme: str | UnsetType = UNSET


class Candidate(Struct, kw_only=True):
    """An instance that was considered for a pick.

    If the instance could not be picked, `reason` says why. It is the instance's status,
    its breaker's state, or one of `subset`, `filter`, `zone`, `weight`, `excluded` and
    `skipped`. An instance of another datacenter can have three more reasons:

    - `held_back`: its version is retired in that datacenter.
    - `remote`: the call is for the service's leader, and such calls stay in this
      datacenter.
    - `shared_address`: the service uses the same address in this datacenter.
    """

    service_id: str
    host: str
    port: int
    kept: bool
    reason: str | UnsetType = UNSET
    effective_weight: float | UnsetType = UNSET
    datacenter: str | UnsetType = UNSET


class Picked(Struct, kw_only=True):
    """One pick."""

    service: str
    index: int
    policy: str
    panic: bool
    failover_from: str | UnsetType = UNSET
    pick: str | UnsetType = UNSET
    lease_ms: int | UnsetType = UNSET
    trial: bool | UnsetType = UNSET
    report_to: str | UnsetType = UNSET
    instance: Essential[PickedInstance]
    alternates: list[PickedInstance] | UnsetType = UNSET
    retry: Retry
    candidates: list[Candidate] | UnsetType = UNSET


_PICK = {
    "anyOf": [
        reference("Picked"),
        {
            "type": "object",
            "properties": {
                "service": {"type": "string"},
                "problem": reference("Problem"),
            },
            "required": ["problem"],
        },
    ]
}


class Picks(Struct):
    """The result of each pick, or its error, in the order of the request."""

    picks: list[Annotated[object, Meta(extra_json_schema=_PICK)]]


class TrialPermit(Struct):
    """The permit for one trial call.

    Empty if this replica has no permit to give now.
    """

    pick: str | UnsetType = UNSET
    lease_ms: int | UnsetType = UNSET
    host: str | UnsetType = UNSET
    port: int | UnsetType = UNSET


class ReportAnswer(Struct, frozen=True, gc=False):
    """How many reports were accepted, and how many were not, by reason."""

    accepted: int = 0
    # Reports that name a pick or an instance that does not exist, or no longer exists.
    unknown: int = 0
    # Reports that were ignored because the instance is ejected or gone, or because its
    # breaker has changed since the pick.
    ignored: int = 0
    # Reports that were forwarded to the replica that made the pick.
    forwarded: int = 0
    # Reports about picks that have been reported before.
    duplicates: int = 0
    # Maps each service to the time after which a call to it counts as overdue. This is
    # sent only in response to reports that contain call counts.
    overdue_ms: dict[str, int] | UnsetType = UNSET
    # Maps each service to how long the client may delay reporting its fast, successful
    # calls. Only a busy replica sends this. The client must stop delaying when its
    # event stream (opened with `X-Registry-Defers`) ends, or delivers any event of that
    # service.
    defer_ms: dict[str, int] | UnsetType = UNSET

    def __add__(self, other: ReportAnswer) -> ReportAnswer:
        defer_ms = (self.defer_ms or {}) | (other.defer_ms or {})
        return ReportAnswer(
            self.accepted + other.accepted,
            self.unknown + other.unknown,
            self.ignored + other.ignored,
            self.forwarded + other.forwarded,
            self.duplicates + other.duplicates,
            defer_ms=defer_ms or UNSET,
        )
