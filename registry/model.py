"""The vocabulary as types: ids, statuses, registrations and instances. No I/O.

A **registration** is one ``service_id`` with its own lease. An **instance** is what
callers see, and has a status. All registrations of a service at one address (host,
port) form one instance. The exception is a registration with ``is_separate``, which is
an instance of its own.
"""

from enum import StrEnum, auto
from operator import attrgetter
from typing import NewType

import msgspec

ServiceId = NewType("ServiceId", str)
ServiceName = NewType("ServiceName", str)

# The service name of a registration that describes a machine instead of an instance;
# see ``instances.machines``.
NO_SERVICE = ServiceName("")

# A metadata item that marks test instances. The leader leaves such instances out when
# it looks for a mass expiry.
TEST_KEY, TEST_VALUE = "registry-test", "true"

# Separates a service's name from its datacenter, as in `shop@west`; see
# ``remote_names``.
MARK = "@"
# Marks an instance of another datacenter whose version was rolled back or retired
# there; see ``is_held_back``. The link that copies the instance appends this text to
# ``Copy.digest``. We use the digest because replicas of version 0.4.0 store any digest
# unchanged. They would drop a new field, and refuse a new annotation.
HELD_BACK_MARK = "+held_back"

MetadataValue = str | int | float | bool
# Two metadata keys that `registry import` sets on the copies that it makes. It copies
# instances in both directions between our cluster and a *source*, such as Consul. A
# copy in our cluster has COPY_MARK, whose value begins with the source's address. A
# copy in the source has EXPORT_MARK, whose value is our cluster's id.
COPY_MARK, EXPORT_MARK = "registry-import", "registry-export"


class Status(StrEnum):
    """The status of an instance. Only ``healthy`` ones are listed by default."""

    STARTING = "starting"
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"
    DRAINING = "draining"


class OtherProbe(msgspec.Struct, frozen=True, gc=False):
    """A probe of another port of the registered host.

    The fields are as in ``Check``.
    """

    kind: str
    port: int
    path: str


class Check(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """How an instance is probed. Fields that are 0 or empty use the defaults.

    ``kind`` selects an entry in the table of probes; the catalog does not interpret it.
    """

    kind: str = "http"
    # For http, a path or a URL with the registered host and port. For grpc, the name of
    # a gRPC service.
    path: str = ""
    interval_seconds: float = 0.0
    timeout_seconds: float = 0.0
    failures: int = 0
    successes: int = 0
    expected_status: int = 0
    # A lenient check is our best guess at a check that the registry cannot run itself.
    # The guess may be wrong, so the check might never pass. Therefore a failure does
    # not make the instance unhealthy as long as the instance sends heartbeats. If the
    # check passes, the instance counts as alive. Schema 8.
    is_lenient: bool = False
    # Schema 8. A second probe for a lenient check. The check passes if either probe
    # passes.
    other: OtherProbe | None = None


class CheckState(StrEnum):
    """The result of a named check. With a warning the instance stays healthy."""

    PASSING = "passing"
    WARNING = "warning"
    FAILING = "failing"


# The kind of a named check that is not probed: the service reports its result.
REPORTED_KIND = "reported"

# Every HTTP probe has this header, so that no replica mistakes the probe for a local
# client. A check can change the value, but cannot remove the header.
PROBE_HEADER = "X-Registry-Probe"
# This header is added to a check that does more than read, such as a POST, if the
# client that registered it is not on the replica's machine. Such a check may not probe
# loopback addresses. We store this fact as a header because a new field of the check
# would need a new schema. A header also works in a cluster whose upgrade is not
# finalized.
FROM_ELSEWHERE = (PROBE_HEADER, "registered from another machine")
# A check's URL may name a host, such as localhost, that we replace with another
# address. The original host name (the check's ``alias``) is then stored in a
# PROBE_HEADER, after this prefix. We use a header because a new field would need a new
# schema. Older replicas simply store the header, and probe the check's address without
# the alias.
WRITTEN_AS = "written as "


class NamedCheck(Check, frozen=True, gc=False, kw_only=True, omit_defaults=True):
    """One of several checks of a registration; all must pass. Schema 7.

    Each check has its own result: see ``named_checks``.
    """

    # Unique within the registration.
    id: str
    # For display only.
    name: str = ""
    notes: str = ""
    # The registration ends once the check has failed for this long. 0 means never.
    remove_after_seconds: float = 0.0

    # For TTL checks: how long a report is valid. 0 means until the next report.
    ttl_seconds: float = 0.0
    # For TTL checks: the state before the first report.
    initial_state: CheckState = CheckState.FAILING

    # For probed checks: the target, if it is not the registered host and port.
    host: str = ""
    port: int = 0
    # http: the request, if it is not a plain GET. Headers may hold secrets.
    method: str = ""
    headers: tuple[tuple[str, str], ...] = ()
    body: str = ""
    # http: a response status with which the check passes, but with a warning.
    warning_status: int = 0
    # tcp, grpc: connect with TLS. For http, the scheme in ``path`` decides.
    uses_tls: bool = False
    # The name in the certificate, if it is not the host.
    server_name: str = ""
    skips_verification: bool = False

    @property
    def is_reported(self) -> bool:
        """True if the service reports this check's result, so it is not probed."""
        return self.kind == REPORTED_KIND

    @property
    def only_reads(self) -> bool:
        """True unless the check sends a body, or a method other than GET or HEAD."""
        return self.method.upper() in ("", "GET", "HEAD") and not self.body

    @property
    def alias(self) -> str:
        """The host name that the client wrote in the check's URL, if we replaced it.

        For example, the client may have written localhost. The result is empty if no
        such name was recorded.
        """
        marks = (value for name, value in self.headers if name == PROBE_HEADER)
        found = next((mark for mark in marks if mark.startswith(WRITTEN_AS)), "")
        return found.removeprefix(WRITTEN_AS)


class CheckFinding(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The outcome of one probe or report of a named check."""

    check_id: str
    state: CheckState
    output: str = ""


class CheckResult(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """The result of a named check's last probe or report, as the catalog stores it."""

    check_id: str
    state: CheckState
    output: str
    # If the check is failing, the log position at which it began to fail. Otherwise the
    # log position of its last ``CheckFinding``.
    position: int
    # The wall time since which the check has had this state. For display only.
    since_ms: int


class Copy(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """Marks a registration that a sync maintains; see ``catalog.syncs``."""

    # The name of the sync.
    sync: str
    # The pod, container or file that was copied. For display only.
    origin: str
    # The sync compares this digest to find out whether the copy is up to date.
    digest: str
    # Why the source considers the instance unhealthy. Empty if it is healthy.
    trouble: str


class Bar(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """A name that a registration may not use, because another service had it first.

    See ``name_claims``.
    """

    # The service name that the registration may not use, and the tag that goes with it.
    # A tag matters because it is part of a DNS name, as in `primary.db`.
    name: ServiceName
    tag: str
    # The service that had the name first.
    senior: ServiceName


class InstanceDescription(msgspec.Struct, frozen=True, gc=False):
    """What a service says of its instance when it registers.

    A new field belongs here. The request, the command in the log
    (``catalog.commands.Register``) and the registration in the catalog inherit it. The
    log and snapshots store maps, so the order of the fields does not matter to them.
    """

    name: ServiceName
    host: str
    port: int
    health_endpoint: str = ""
    metadata: dict[str, MetadataValue] = {}
    tags: tuple[str, ...] = ()
    zone: str = ""
    weight: int = 1
    version: str = ""
    check: Check | None = None
    # The named checks. Schema 7.
    checks: tuple[NamedCheck, ...] = ()
    # Schema 7. Key-value pairs that a protocol must return to its own clients. The
    # catalog does not interpret these pairs. Unlike metadata, they are not shown to
    # other clients.
    annotations: tuple[tuple[str, str], ...] = ()
    # The next four fields were added in schema 9. Until the cluster has switched to
    # that schema, the catalog ignores them, just as older versions do. So it is safe to
    # send a command with these fields before the switch.
    #
    # True if the registration is an instance of its own. Normally, all registrations of
    # a service at one address form one instance.
    is_separate: bool = False
    # True if the registration can coexist with those of other services at its address:
    # it does not end them, and they do not end it.
    shares_address: bool = False
    # The names and addresses of the machine that the instance runs on. If empty,
    # ``host`` is used.
    machine: tuple[str, ...] = ()
    # The address of the client that sent the registration. When an HTTP check fails,
    # the registry may store the response's body if it came from this same address.
    # Empty if that does not apply, for example because there is no HTTP check.
    origin: str = ""
    # Set if a sync maintains this registration. Schema 10.
    copy: Copy | None = None

    @property
    def protocol(self) -> str:
        """The API that wrote the registration: ``consul``, ``eureka``, else empty."""
        prefixes = {key.partition(".")[0] for key, _ in self.annotations}
        return next((name for name in ("eureka", "consul") if name in prefixes), "")

    @property
    def datacenter(self) -> str:
        """The datacenter that a link copied the instance from; empty if local."""
        return "" if self.copy is None else self.copy.sync.partition(MARK)[2]

    @property
    def is_held_back(self) -> bool:
        """True for a copy whose version was rolled back or retired at its source."""
        copy = self.copy
        return copy is not None and HELD_BACK_MARK in copy.digest and MARK in copy.sync

    @property
    def is_machine(self) -> bool:
        """True if this describes a machine rather than an instance of a service."""
        return not self.name

    @property
    def has_single_check(self) -> bool:
        """True if the instance has a ``check`` or a ``health_endpoint``.

        Unlike the named checks in ``checks``, such a check has no stored result.
        """
        return self.check is not None or bool(self.health_endpoint)

    @property
    def has_any_check(self) -> bool:
        """True if it has a check, whether probed or reported."""
        return bool(self.health_endpoint or self.check or self.checks)

    @property
    def is_probed(self) -> bool:
        """True if the registry itself probes at least one of its checks."""
        if self.check is not None or self.health_endpoint:
            return True
        return bool(self.checks) and not all(c.is_reported for c in self.checks)

    @property
    def has_lenient_check(self) -> bool:
        """See ``Check.is_lenient``."""
        return self.check is not None and self.check.is_lenient

    @property
    def has_http_check(self) -> bool:
        """True if any of its probes uses HTTP, and so can get a response body."""
        check = self.check
        probes = (check, check and check.other, *self.checks)
        return bool(self.health_endpoint) or any(p and p.kind == "http" for p in probes)


# Returns the fields of an InstanceDescription in the order of its constructor.
description_of = attrgetter(*InstanceDescription.__struct_fields__)


class RegistrationRequest(InstanceDescription, frozen=True, gc=False, kw_only=True):
    """A registration as a client requests it: validated, but without defaults."""

    # If None, the replica that got the request generates an id.
    service_id: ServiceId | None = None
    # If None, the replica's settings decide.
    ttl_seconds: float | None = None
    initial_status: Status | None = None
    # See ``catalog.commands.Register``.
    expected: int = -1
    keeps_bars: bool = False


class Registration(
    InstanceDescription, frozen=True, gc=False, kw_only=True, omit_defaults=True
):
    """One registration of an instance, as the catalog stores it."""

    service_id: ServiceId
    # The log position of the command that created this registration. A message that
    # names another generation is stale (invariant I5).
    generation: int
    registered_at_ms: int
    # 0 means that the registration never expires.
    ttl_seconds: float
    initial_status: Status = Status.HEALTHY
    # True if this registration ended the registrations of other services at its
    # address.
    exclusive: bool = False
    # The names that this registration may not use, because other services had them
    # first. Schema 12.
    bars: tuple[Bar, ...] = ()
    # The Kubernetes pod that registered the instance; see
    # ``catalog.commands.Register``. Schema 15.
    pod: str = ""

    @property
    def probed(self) -> Check | None:
        """The registration's first check that the registry probes itself, or None."""
        if self.check is not None:
            return self.check
        if self.health_endpoint:
            return Check(path=self.health_endpoint)
        for check in self.checks:
            if not check.is_reported:
                return check
        return None


class Drain(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """Takes an instance off the list on purpose.

    A drain outlives the instance's registrations.
    """

    reason: str
    at_ms: int
    # The log position of the command that began this drain. A later command for this
    # drain carries the position too. If the two differ, that command was meant for
    # another drain, and is stale.
    position: int
    # How long the drain lasts, by the leader's monotonic clock. 0 means until it is
    # ended by an undrain.
    limit_seconds: float = 0.0
    # The log position at which the instance left. 0 if the instance is still present,
    # or if it has not been seen since the drain began.
    left_at: int = 0

    @property
    def idle_since(self) -> int:
        """The log position since which the drained address has had no instance.

        This is meaningful only while there is no instance.
        """
        return max(self.position, self.left_at)


class Transition(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """One line of a service's history: a change of one instance, and its cause."""

    position: int
    at_ms: int
    service_id: ServiceId
    host: str
    port: int
    # The state before the change. It is one of:
    #
    # - a Status, or empty if the instance was not there;
    # - ``breaker:STATE``;
    # - for the whole service and without an address: ``policy:set``,
    #   ``policy:default``, ``leader:elected``, ``leader:none``, ``failover:on`` or
    #   ``failover:off``.
    before: str
    # The state after the change, with the same values as ``before``. Empty if the
    # instance is gone. Equal to ``before`` if only the cause has changed.
    after: str
    cause: str


class LockEnd(StrEnum):
    """Why a holder has lost its lock. The values are stored, so never change them."""

    RELEASED = auto()
    NOT_RENEWED = auto()
    # The holder's instance has failed, was drained or ejected, or has left.
    NOT_LISTED = auto()
    BROKEN = auto()
    RESTORED = auto()


class BreakerState(StrEnum):
    """State of an instance's circuit breaker."""

    CLOSED = "closed"
    # Ejected: the instance is neither listed nor picked.
    OPEN = "open"
    # Ejected, except for a few trial calls that show whether the instance works again.
    HALF_OPEN = "half_open"
    # Ejected by an operator, for ``Breaker.limit_ms``.
    FORCED_OPEN = "forced_open"
    # Switched off by an operator, for ``Breaker.limit_ms``.
    DISABLED = "disabled"
    # The breaker would be open, but the policy's mode is monitor.
    MONITOR = "monitor"


FORCED = (BreakerState.FORCED_OPEN, BreakerState.DISABLED)
CUT_OFF = frozenset(
    (BreakerState.OPEN, BreakerState.HALF_OPEN, BreakerState.FORCED_OPEN)
)


class Breaker(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """An instance's circuit breaker. It is stored only once it has changed state."""

    state: BreakerState
    cause: str
    # The wall time of the transition. For display only.
    since_ms: int
    # The log position of the breaker's last change of state. A command for this breaker
    # carries the epoch that it expects. If the two differ, the breaker has changed
    # meanwhile, and the command is stale.
    epoch: int
    # How many times in a row the breaker has opened, without a quiet period between.
    ejections: int = 0
    # How long the breaker stays open, by the leader's monotonic clock.
    open_ms: int = 0
    # While half open: how many trial calls each replica may hand out in total.
    permits: tuple[tuple[str, int], ...] = ()
    # A duration, whose meaning depends on the state. If the breaker is forced open or
    # disabled, this is how long that state lasts, by the leader's clock; 0 means until
    # it is reset. If the breaker is half open, or has opened again after being half
    # open, this is the time limit for the trial calls.
    limit_ms: int = 0


class Instance(msgspec.Struct, frozen=True, gc=False):
    """What a reader sees of one instance: its newest registration, and its status.

    The breaker and the drain belong to the address, not to a registration.
    """

    registration: Registration
    status: Status
    # Why the instance has this status, for people and `why`; never empty.
    cause: str
    # The wall time at which one of the instance's registrations was last known to be
    # alive, for example by a heartbeat. For display only.
    last_heartbeat_ms: int
    # How many registrations the instance has (1 to 64).
    registrations: int
    # The wall time of the transition to this status and cause. For display only.
    since_ms: int = 0
    # None if the breaker has always been closed.
    breaker: Breaker | None = None
    # One result for each of ``registration.checks``, in the same order.
    results: tuple[CheckResult, ...] = ()
    # True if the instance is its service's elected leader. ``registration`` then has
    # the tag ``leader``, although that tag is not stored; see ``instances.elections``.
    is_elected: bool = False

    @property
    def epoch(self) -> int:
        """The epoch of its breaker; 0 if the breaker never changed."""
        return 0 if self.breaker is None else self.breaker.epoch

    @property
    def is_ejected(self) -> bool:
        """True if the instance's circuit breaker has ejected the instance."""
        return self.breaker is not None and self.breaker.state in CUT_OFF
