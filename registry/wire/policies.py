"""The responses about a policy, its history and its preview."""

from typing import Annotated, Any

from msgspec import UNSET, Meta, Struct, UnsetType

from registry.wire.reading import Essential
from registry.wire.times import Time

_IF_SENT_BACK = "If sent back: 412 if the policy has changed since"
_DATE_TIME = Meta(extra_json_schema={"format": "date-time"})


class PolicyHeader(Struct):
    """The fields of a response that come before the fields of the policy itself."""

    service_name: str
    default: Annotated[bool, Meta(description="The service has no policy of its own")]
    position: Annotated[int, Meta(ge=0, description=_IF_SENT_BACK)]
    updated_at: Annotated[Time, _DATE_TIME] | UnsetType = UNSET


class OwnPolicy(Struct):
    """A `policy` with default values omitted, and its `etag` for `If-Match`.

    If its last route is the split of a release, `release` has the released version.
    `applied` is the default route (the one without a `match`) that `registry apply`
    last accepted, in the form of a policy. It is absent if no such route is recorded.
    """

    service_name: Essential[str]
    policy: Essential[dict[str, Any]]
    etag: Essential[str]
    release: Essential[str | None]
    applied: dict[str, Any] | UnsetType = UNSET


class OwnPolicies(Struct):
    """The policies of the services that the client may discover, by name.

    `records_applied` is true once the cluster can record the routes that `registry
    apply` has accepted.
    """

    policies: Essential[list[OwnPolicy]]
    next: str | UnsetType = UNSET
    records_applied: bool = False


class AppliedRoute(Struct):
    """The route that `registry apply` recorded. `applied` wraps it in a policy."""

    applied: Essential[dict[str, Any]]


class ChangeOfPolicy(Struct):
    """One change, and the resulting `policy`. A null policy means the defaults.

    `by` is the name of a token or an address, or empty if it is not known. The reader
    sees the real name only if it may discover a service of that name, or may set the
    policy. Otherwise `by` is `another client`. `is_automatic` means that the leader has
    adapted the split of a release. For an undo, `restores` is the position of the
    policy that was restored. The oldest item in the list is the state before the other
    changes. If that state is the defaults, its `position` may be 0, and `at` null.
    """

    position: Essential[int]
    at: Essential[Time | None]
    by: Essential[str]
    is_automatic: Essential[bool]
    summary: Essential[list[str]]
    policy: Essential[dict[str, Any] | None]
    restores: Essential[int | None]


class PolicyChanges(Struct):
    """The last changes of a policy, newest first.

    If `is_recorded` is false, only the present policy is known.
    """

    service_name: Essential[str]
    changes: Essential[list[ChangeOfPolicy]]
    is_recorded: Essential[bool]


class VersionShare(Struct):
    """A version's share of a route's calls.

    An empty `version` stands for the instances without a version. `present_pct` is the
    current share, or null if the present policy has no such route.
    """

    version: Essential[str]
    share_pct: Essential[float]
    present_pct: Essential[float | None]


class RoutePreview(Struct):
    """Where the calls of one route go, for callers without a zone or a filter.

    If the route finds no instance, either its calls go to the service named in
    `failover`, or `fails` is true. The `versions` are those of this service, in any
    datacenter.
    """

    match: Essential[dict[str, str]]
    versions: Essential[list[VersionShare]]
    fails: Essential[bool]
    failover: Essential[str | None]


class PolicyPreview(Struct):
    """What a policy would do. `changes` says what differs from the present one.

    The last of the `routes` takes the calls that match no condition.
    """

    service_name: Essential[str]
    changes: Essential[list[str]]
    routes: Essential[list[RoutePreview]]
    warnings: Essential[list[str]]
