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
    """The policy that is set for a service, without the default values.

    - `etag` can be sent as `If-Match` when you change the policy.
    - `release` is the version that is being released, if the policy's last route splits
      the calls for a canary release.
    - `applied` is the default route (the route without a `match`) that `registry apply`
      last accepted. It has the form of a policy with just that route, and is absent if
      no such route is recorded.
    """

    service_name: Essential[str]
    policy: Essential[dict[str, Any]]
    etag: Essential[str]
    release: Essential[str | None]
    applied: dict[str, Any] | UnsetType = UNSET


class OwnPolicies(Struct):
    """The policies of the services that the client may discover, by service name.

    `records_applied` is true once the cluster is able to remember which routes
    `registry apply` has accepted. Such a route is in a policy's field `applied`.
    """

    policies: Essential[list[OwnPolicy]]
    next: str | UnsetType = UNSET
    records_applied: bool = False


class AppliedRoute(Struct):
    """The default route that `registry apply` has recorded for a service.

    `applied` has the form of a policy with just that route.
    """

    applied: Essential[dict[str, Any]]


class ChangeOfPolicy(Struct):
    """One change in the history of a policy.

    - `policy` is the policy after the change. Null means that the defaults apply.
    - `by` says who made the change: a token's name or an address. It is empty if that
      is not known. You see the real name only if you may discover a service of that
      name, or may set the policy. Otherwise `by` is `another client`.
    - `is_automatic` is true if the cluster's leader made the change, to adjust the
      traffic split of a canary release.
    - `restores` is set for an undo. It is the `position` of the policy that was
      restored.

    The oldest item of a history shows the policy as it was before the other changes. If
    the defaults applied then, its `position` may be 0, and its `at` null.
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
    """Where the calls of one route would go, if the caller has no zone or filter.

    `versions` shows how the calls are divided among this service's versions, including
    versions that run in other datacenters. If the route finds no instance, then either
    its calls go to the service named in `failover`, or `fails` is true.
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
