"""The responses about reported calls, versions, canaries and charts."""

from enum import StrEnum, auto
from typing import Annotated, Literal

from msgspec import Struct

from registry.state.catalog.policies.policy_history import ReleasePhase
from registry.wire.reading import Essential, if_missing, read
from registry.wire.times import Time

# The most instances that `GET /services/NAME/traffic` lists.
MAX_INSTANCES = 5_000
# The range for a canary's share of the calls.
MIN_PCT, MAX_PCT = 0.1, 99.9
# After one crash, a canary's verdict stays `unstable` for at most this long.
MAX_CRASH_WAIT_S = 180

# The protocols whose clients do not follow policies.
Protocol = Literal["consul", "eureka", "dns"]


class Traffic(Struct, frozen=True):
    """Traffic metrics, calculated from the reported calls of the last minute.

    - The latencies are null if no report had a latency.
    - `given_up_ratio` is the share of the calls that their callers abandoned. Those
      calls do not count as errors.
    - `commonest_error` is the most frequent way in which bad calls ended. It is a
      status such as `500` or `5xx`, or one of `refused`, `timeout`, `reset`, `hung` and
      `no_instance`. It is empty if there were no bad calls, and always empty in the
      metrics of a single version or instance.
    """

    calls_per_second: Essential[float]
    error_ratio: Essential[float]
    p50_ms: float | None
    p95_ms: float | None
    p99_ms: float | None
    given_up_ratio: float = 0.0
    commonest_error: str = ""


class InstanceTraffic(Struct):
    """The calls of one instance in the last minute. The instance may be gone."""

    address: Essential[str]
    version: Essential[str]
    calls: Essential[int]
    errors: Essential[int]
    traffic: Essential[Traffic]
    given_up: int = 0


class VersionVerdict(StrEnum):
    """How a version compares with the others. A later release may add verdicts."""

    GOOD = auto()
    WORSE = auto()
    TOO_FEW_CALLS = auto()
    # At least half of the version's calls fail, but the other versions are not proved
    # to be better.
    FAILING = auto()
    # No other version gets calls.
    ALONE = auto()
    # An older version that has enough calls, but is not proved to be either good or
    # worse.
    BASELINE = auto()
    # A canary that is not proved worse, but whose instances crash or are unavailable.
    UNSTABLE = auto()


class VersionTraffic(Struct):
    """The traffic of one version of a service, and the verdict about that version.

    An empty `version` stands for the instances without a version.

    `share_pct` is the share of the ordinary calls that the version really gets. A call
    is ordinary if no route's `match` selects it. `has_only_matched_calls` is true if
    that share is 0, but a route with a `match` leads to the version.

    `traffic` covers the last minute. The verdict is instead based on `calls`, `errors`
    and `p95_ms`, which cover the last `period_seconds`. That is the time since the
    version's release began, or about ten minutes. `calls` includes the calls in
    `given_up` and in `client_errors` (4xx). `compared` names the measurements that the
    verdict is based on, and `not_compared` names those that could not be compared.

    During a failover, `remote` counts the `instances` that are in the other datacenter.
    Those instances never count as `listed`.

    Three counts are 0 unless the service has a canary:

    - `cut_off` counts the instances whose breakers are open or half-open.
    - `on_trial` counts just those whose breakers are half-open.
    - `unhealthy` counts the failing instances.
    """

    version: Essential[str]
    listed: int
    instances: int
    share_pct: float
    traffic: Traffic | None
    calls: int
    errors: int
    p95_ms: float | None
    verdict: Annotated[VersionVerdict, if_missing("too_few_calls")]
    reason: str
    has_only_matched_calls: bool
    remote: int = 0
    given_up: int = 0
    client_errors: int = 0
    period_seconds: int | None = None
    compared: list[str] = []
    not_compared: list[str] = []
    cut_off: int = 0
    on_trial: int = 0
    unhealthy: int = 0


class Canary(Struct):
    """The version that is being released, or whose release has ended lately.

    `pct` is the version's share in the split. `since` is the time of the release's last
    step; it is null if the split was written by hand. `old_instances` is the number of
    instances that took the calls when the running release began, or 0 if that is not
    known.
    """

    version: Essential[str]
    phase: Essential[ReleasePhase]
    pct: Essential[float]
    since: Time | None
    step_age_seconds: float | None
    old_instances: int = 0

    @property
    def step(self) -> tuple[object, ...]:
        """A value that identifies the current step of the release.

        The cluster's leader may adjust the policy's traffic split during a step. That
        does not change this value.
        """
        return self.version, self.phase, self.pct, self.since


class CallerWithoutPolicies(Struct):
    """A caller whose protocol does not follow policies.

    Such a caller ignores traffic splits, so a version gets its calls in proportion to
    the version's number of instances.

    `fetches_everything` is true if the caller fetches all services, as Eureka's clients
    do. It might then not call this service at all.
    """

    name: Essential[str]
    protocol: Essential[Protocol]
    fetches_everything: bool = False


class ServiceTraffic(Struct):
    """A service's calls across the whole cluster, by version and by instance.

    - `instances` has the instances with the most errors first.
    - `policy_etag` is the value to send as `If-Match` when you change the canary.
    - `callers_without_policies` has the first few callers that ignore policies. It has
      only callers that the token may discover.
    - `unlisted` has the versions that were taken off the list, as `registry canary
      --unlist` does. It maps each of them to the number of its instances that are not
      listed.
    - `spared_for` is set if some instances of those versions stay listed because they
      are needed. It names what needs them: the service, a tag or a route.
    """

    service_name: Essential[str]
    traffic: Traffic | None
    versions: Essential[list[VersionTraffic]]
    canary: Canary | None
    policy_etag: Essential[str]
    instances: list[InstanceTraffic]
    instances_left_out: int
    callers_without_policies: list[CallerWithoutPolicies]
    callers_without_policies_count: int
    versions_left_out: int = 0
    can_unlist: bool = False
    unlisted: dict[str, int] = {}
    spared_for: list[str] = []

    def of(self, version: str) -> VersionTraffic:
        """Return a version; an unknown one has no instances and no calls."""
        found = (one for one in self.versions if one.version == version)
        return next(found, None) or read({"version": version}, VersionTraffic)

    @property
    def retired(self) -> list[VersionTraffic]:
        """The versions that are listed, and get no calls."""
        return [one for one in self.versions if one.listed and not one.share_pct]

    @property
    def calls(self) -> int:
        """The number of calls on which all verdicts are based."""
        return sum(one.calls for one in self.versions)


class TrafficSummary(Struct):
    """The calls of one service, and its canary if a release is running."""

    service_name: str
    traffic: Traffic | None
    canary: Canary | None


class TrafficList(Struct):
    """The services that have calls or a running canary.

    Only services that the token may discover are included. `left_out` counts the
    services that did not fit. Services with a canary or with errors are left out last.
    """

    services: list[TrafficSummary]
    left_out: int


class ChartMark(Struct):
    """An event on a chart.

    An outage lasts until `until`, or goes on if that is null.
    """

    at: Time
    kind: Literal["version", "policy", "outage"]
    text: str
    until: Time | None = None


class VersionSeries(Struct):
    """A version's values for each time step of a chart.

    A value is null if it is unknown, or if there was no call. `listed` is the number of
    listed instances at the end of the step.
    """

    version: str
    listed: list[int | None]
    calls_per_second: list[float | None]
    error_ratio: list[float | None]
    p95_ms: list[float | None]
    given_up_ratio: list[float | None] = []


class TrafficHistory(Struct):
    """The last hour of a service's traffic, divided into time steps.

    The first step begins at `since`, and the last step is not over yet. This replica
    knows nothing before `known_since`. The `marks` are sorted by time; an outage may
    have begun before `since`.
    """

    service_name: str
    since: Time
    step_seconds: int
    known_since: Time
    versions: list[VersionSeries]
    marks: list[ChartMark]


class TotalHistory(Struct):
    """The last hour's calls to all services that the token may discover.

    The time steps are the same as in the history of a single service. A value is null
    if it is not known. A ratio is also null if there was no call.
    """

    since: Time
    step_seconds: int
    known_since: Time
    calls_per_second: list[float | None]
    error_ratio: list[float | None]
    given_up_ratio: list[float | None]
