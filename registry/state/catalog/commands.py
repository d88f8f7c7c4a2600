"""The commands that change the catalog, as they are stored in the Raft log.

Each command is a msgpack map that includes its ``type`` and the ``schema`` that it
needs. An older version would silently ignore a new field. Therefore a command that uses
a new field must declare a newer schema; see ``SchemaOf`` and ``needing``. The exception
is a field that the handler ignores until the cluster has agreed on the field's schema.

The wall-clock times in commands (``at_ms``) are mostly for display. Only a few
decisions depend on them: which instances count as lost or crashed (``setbacks``,
``replacements``), which link a failover prefers (``failovers``), and whether a sync's
hidden copy may be shown again (``SyncRecord.vouches``).
"""

from collections.abc import Callable, Collection, Sequence
from enum import StrEnum
from functools import reduce
from operator import or_
from typing import Any, get_args

import msgspec

from registry.model import (
    BreakerState,
    CheckFinding,
    InstanceDescription,
    ServiceId,
    ServiceName,
    Status,
)
from registry.state.catalog.policies.policy import Policy, Route, newer_fields
from registry.state.catalog.policies.policy_history import Release
from registry.state.catalog.rules import BRINGS, SchemaOf
from registry.state.catalog.tokens.entries import StoredToken
from registry.support.names.remote_names import is_remote

# The newest schema that this version writes and understands.
SCHEMA = max(BRINGS)

# A value of ``Register.expected`` since schema 9: the command succeeds only if neither
# a registration nor a tombstone has the id.
UNUSED_ID = -2
# An alias for speed: looking up an enum member is slow.
_HEALTHY = Status.HEALTHY

# An address of a service: name, host, port.
Key = tuple[ServiceName, str, int]
# Some registrations are marked ``is_separate``: each is an instance of its own, even if
# other registrations have the same address. This is the key of such an instance:
# service name, host, port and registration id.
SeparateKey = tuple[ServiceName, str, int, ServiceId]
# The key of any instance. Registrations without ``is_separate`` share one instance per
# address, and that instance has a ``Key``. For both kinds of key, ``key[:3]`` is the
# address.
InstanceKey = Key | SeparateKey
# A sync's fencing token. The first number is the sync's term, which changes when
# another process takes over the sync. The second is the sequence number of that
# process's request.
Fence = tuple[int, int]
# Identifies one caller of one service: the called service, how the caller is identified
# (such as "token" or "address"), and the caller's name; see ``callers``.
DependencyKey = tuple[str, str, str]


class Command(msgspec.Struct, frozen=True, gc=False, tag_field="type", kw_only=True):
    """The base of all commands except ``Register``, which has its own ``schema``."""

    schema: int = 1


class Register(
    InstanceDescription,
    frozen=True,
    gc=False,
    kw_only=True,
    omit_defaults=True,
    tag_field="type",
    tag="register",
):
    """Create or replace the registration ``service_id``.

    The proposer chooses the id, because applying the log must be deterministic. If the
    id is already registered, that registration is replaced and gets a new generation.
    The command is refused if the id belongs to another service.
    """

    schema: int = 1
    service_id: ServiceId
    at_ms: int
    ttl_seconds: float
    # Stored since schema 2: the status with which the registration starts, also when a
    # heartbeat brings it back after it has expired.
    initial_status: Status = Status.HEALTHY
    # Schema 2: if True, the command ends the registrations of other services at this
    # host and port, up to ``limits.cleared`` of them. Since schema 9, a heartbeat can
    # revive a registration that ended this way.
    exclusive: bool = False
    # Schema 7, for compare-and-set: this command must replace the registration with
    # this generation. A generation is the log position of a Register command. 0 means
    # that the id must be free, and -1 accepts any generation. A proposer sets this
    # field when it has read the registration and changes only a part of it.
    expected: int = -1
    # Schema 10, for a copy that a sync registers: the sync's fencing token. With it,
    # the catalog refuses commands that arrive late, or that come from a process that no
    # longer holds the sync.
    fence: Fence = (0, 0)
    # The other services that the client's token may register, as names or as prefixes
    # with `*`. None means all services. The list is limited to the services whose names
    # could clash with this registration's names (see ``name_claims``). Ignored before
    # schema 12.
    rights: tuple[str, ...] | None = None
    # True if the command changes only a part of an existing registration. In that case,
    # a registration that is blocked from a name stays blocked, even if this command's
    # token has more permissions. Blocks exist since schema 12.
    keeps_bars: bool = False
    # Each cluster-wide limit has a small extra reserve, which is for clients that have
    # used little of the limit. If True, this command may use that reserve. Ignored
    # before schema 14.
    uses_reserve: bool = False
    # The uid of a Kubernetes pod, set only if ``host`` is proven to be the pod's own
    # address. The proof is that the token names the pod, and that the request came from
    # ``host``. If this field is set, the command works like ``exclusive``: it ends the
    # registrations at this host and port that belong to both another pod and another
    # service. Ignored before schema 15.
    pod: str = ""


class Deregister(Command, frozen=True, gc=False, tag="deregister", kw_only=True):
    """End one registration."""

    service_id: ServiceId
    at_ms: int
    # Schema 5: the service for which the client's permission was checked. The command
    # is refused if the registration now belongs to another service. Empty accepts any.
    name: ServiceName = ServiceName("")
    # How the program crashed. Empty for an orderly shutdown. Ignored before schema 11.
    crashed: str = ""


class Renew(Command, frozen=True, gc=False, tag="renew", kw_only=True):
    """Renew the leases of several registrations. Each gets its own outcome."""

    service_ids: tuple[ServiceId, ...]
    at_ms: int
    # Schema 2: True if a passing check, not a heartbeat, renews the leases. Such a
    # renewal does not revive an expired registration; the check's SetStatus does that.
    by_check: bool = False


class SetStatus(Command, frozen=True, gc=False, tag="set_status", kw_only=True):
    """Change the status of a registration's instance, or only its cause."""

    service_id: ServiceId
    generation: int
    status: Status
    cause: str
    at_ms: int
    # Schema 2: True if the status comes from the leader's health monitor, which checks
    # only the instance's newest registration. If True, the status ``healthy`` also
    # revives an expired lease.
    by_check: bool = False
    # Schema 2: the service itself reports the status. Its cause replaces the cause from
    # a check, even if the status stays the same.
    by_service: bool = False
    # Schema 7, only with ``by_check``: the probe results of the registration's named
    # checks.
    findings: tuple[CheckFinding, ...] = ()
    # Ignored before schema 9. With ``by_check``: the id of each failing check, and the
    # start of its response body. These replace the stored bodies.
    bodies: tuple[tuple[str, str], ...] = ()
    # Set only if a check has failed: the wall time of the last probe that passed, or 0
    # if unknown. The catalog needs this time because the instance may have died at any
    # moment since then, and its replacement may already have started. Ignored before
    # schema 15.
    alive_ms: int = 0


class ReportCheck(Command, frozen=True, gc=False, tag="report_check", kw_only=True):
    """Store a result that the service has sent for a named check.

    This also renews the lease.
    """

    schema: int = SchemaOf.named_checks
    service_id: ServiceId
    # The service for which the client's permission was checked. The command is refused
    # if the registration now belongs to another service. Empty accepts any.
    name: ServiceName = ServiceName("")
    finding: CheckFinding
    at_ms: int


class CheckExpiry(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One named check whose timeout has run out, as the leader has found.

    See ``ExpireChecks`` for the two kinds of timeouts.
    """

    service_id: ServiceId
    check_id: str
    # The log position of the check's last result, as the leader saw it. If the stored
    # result now has another position, it is newer, and the expiry is refused.
    # Registering again gives each result a new position, so the expiry is also refused
    # if the registration was replaced.
    position: int


class ExpireChecks(Command, frozen=True, gc=False, tag="expire_checks", kw_only=True):
    """Act on named checks whose timeout has run out.

    There are two kinds of timeouts. If no result was sent for a TTL check in time, the
    check becomes failing. If a check has been failing for too long, its registration is
    removed. An item is refused if its check has got a newer result in the meantime.
    """

    schema: int = SchemaOf.named_checks
    items: tuple[CheckExpiry, ...]
    at_ms: int


class SetMaintenance(
    Command, frozen=True, gc=False, tag="set_maintenance", kw_only=True
):
    """Begin or end the maintenance of one registration.

    A maintenance works like a drain, but it ends when the registration ends.
    """

    schema: int = SchemaOf.named_checks
    service_id: ServiceId
    # The service that the registration must belong to, as in ``ReportCheck``.
    name: ServiceName = ServiceName("")
    is_on: bool
    reason: str = ""
    at_ms: int


class Expiry(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One lease that the leader has found to be expired."""

    service_id: ServiceId
    generation: int
    # The log position of the lease's last change, as the leader saw it when it noticed
    # the expiry. The expiry is refused if the lease has changed since then, for example
    # by a heartbeat.
    renewed_at: int
    # How many seconds passed without a heartbeat or a passing check. The stored cause
    # quotes this number.
    after_s: float = 0.0


class Expire(Command, frozen=True, gc=False, tag="expire", kw_only=True):
    """Expire the leases that the leader saw run out, unless they were renewed since."""

    schema: int = SchemaOf.own_checks
    items: tuple[Expiry, ...]
    at_ms: int


class Suspicion(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A check that fails on the leader, and that other replicas should probe too.

    The check belongs to the instance's newest registration.
    """

    service_id: ServiceId
    generation: int
    # The check to probe. None means all checks of the instance together, which is the
    # only form that version 0.2.0 supports.
    check_id: str | None = None


class Suspect(Command, frozen=True, gc=False, tag="suspect", kw_only=True):
    """The leader asks the other replicas to probe checks that fail on the leader.

    The command does not change the catalog.
    """

    schema: int = SchemaOf.own_checks
    items: tuple[Suspicion, ...]
    # The replica that asks.
    replica: str
    at_ms: int


class ProbeOpinion(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The result of one replica's probe of a suspected instance."""

    service_id: ServiceId
    generation: int
    passed: bool
    cause: str
    # The probed check; None means all checks together, as in ``Suspicion``.
    check_id: str | None = None


class Opinion(Command, frozen=True, gc=False, tag="opinion", kw_only=True):
    """A replica's probe results for a ``Suspect``. The catalog does not change."""

    schema: int = SchemaOf.own_checks
    items: tuple[ProbeOpinion, ...]
    # The replica that answers.
    replica: str
    # The log position of the Suspect command that this command answers.
    suspect: int
    at_ms: int
    # How many suspected checks this replica can probe at once. This field was added
    # without a new schema. That is safe, because an older leader ignores the field and
    # asks only for as many probes as every version can run.
    max_open: int | msgspec.UnsetType = msgspec.UNSET


class Drain(Command, frozen=True, gc=False, tag="drain", kw_only=True):
    """Stop listing instances, but keep them registered. Each key gets an outcome."""

    schema: int = SchemaOf.own_checks
    keys: tuple[Key, ...]
    reason: str
    at_ms: int
    # The drain's time limit. With 0, the drain lasts until it is undrained.
    limit_seconds: float = 0.0
    # If True, the command may use the reserve above the limit on drains. That reserve
    # is for clients that have few drains.
    uses_reserve: bool = False


class Undrain(Command, frozen=True, gc=False, tag="undrain", kw_only=True):
    """End the drains of these addresses. Each key gets its own outcome."""

    schema: int = SchemaOf.own_checks
    keys: tuple[Key, ...]
    cause: str
    at_ms: int
    # Set when a drain ends because of its time limit: the log position of that Drain
    # command, so that a newer drain is not ended by mistake. 0 ends any drain.
    drained_at: int = 0
    # Undrain also ends the maintenance of all instances at the address. If this id is
    # set, Undrain ends only the maintenance of the instance with this registration.
    # Ignored before schema 9, when an address had only one instance.
    service_id: ServiceId = ServiceId("")


class Forget(Command, frozen=True, gc=False, tag="forget", kw_only=True):
    """Remove a batch of old records that the catalog no longer needs.

    A record is old if it dates from before the log position ``before``. This covers
    ended registrations, and drains whose address has no instance. Since schema 11 it
    also covers the records of callers and outages. ``handlers.forget`` has the full
    list.
    """

    schema: int = SchemaOf.own_checks
    before: int
    at_ms: int


class Past(StrEnum):
    """The kinds of historical records. ``Trim`` stores these values in the log."""

    GONE = "gone"
    ENDED = "ended"
    HISTORY = "history"
    CLAIMS = "claims"
    VACATED = "vacated"
    OUTAGES = "outages"
    SETBACKS = "setbacks"
    CALLERS = "callers"
    POLICIES = "policies"


class Trim(Command, frozen=True, gc=False, tag="trim", kw_only=True):
    """Remove some of the oldest records of one kind, to free memory."""

    schema: int = SchemaOf.trimming
    records: Past
    # The command never reduces the number of records below this. So it does no harm if
    # the same command is applied twice.
    keep: int
    at_ms: int


class Counts(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The outcomes of one reporter's calls to an instance since its last report."""

    ok: int = 0
    # Failed calls, including timeouts, but not failures to connect.
    errors: int = 0
    connect_errors: int = 0
    # The calls among ``ok`` that were slower than the policy's ``slow_ms``.
    slow: int = 0
    # Tracked picks whose result was not reported in time. They count as neither
    # successes nor failures.
    expired: int = 0
    # Failures of any kind since the last success.
    trailing: int = 0
    # Failures to connect since the last call that connected.
    trailing_connect: int = 0
    # True if the caller reported the successes late, so they are several seconds old.
    # Version 0.6.0 ignores this field.
    are_old: bool = False


class Heard(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One reporter's counts for one instance."""

    key: Key
    # The version (epoch) that the instance's breaker had when the calls were picked:
    # the log position of its last transition, or 0 if it had none.
    epoch: int
    reporter: str
    counts: Counts


class PickReport(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The outcome of a call, forwarded to the replica that made the pick."""

    pick: str
    outcome: str
    latency_ms: float = 0.0
    status: int = 0


class Outcomes(Command, frozen=True, gc=False, tag="outcomes", kw_only=True):
    """Call outcomes that one replica has received, as input for circuit breakers.

    The catalog does not change.
    """

    schema: int = SchemaOf.breakers_and_policies
    replica: str
    items: tuple[Heard, ...] = ()
    picks: tuple[PickReport, ...] = ()
    at_ms: int


class SetBreaker(Command, frozen=True, gc=False, tag="set_breaker", kw_only=True):
    """A transition of an instance's breaker.

    ``generation`` is the log position of the instance's newest registration, and
    ``epoch`` is the log position of the breaker's last transition (0 if none). The
    command is refused as stale if either has changed. Opening the breaker is refused if
    that would violate the policy's ``max_ejection_pct`` or ``min_healthy``.
    """

    schema: int = SchemaOf.breakers_and_policies
    key: Key
    generation: int
    epoch: int
    state: BreakerState
    cause: str
    ejections: int = 0
    open_ms: int = 0
    permits: tuple[tuple[str, int], ...] = ()
    limit_ms: int = 0
    at_ms: int


class SetPolicy(Command, frozen=True, gc=False, tag="set_policy", kw_only=True):
    """Give a service a policy, or take it away. The service need not exist."""

    schema: int = SchemaOf.breakers_and_policies
    name: ServiceName
    # None removes the policy, so that the defaults apply again.
    policy: Policy | None
    # The position of the policy that this command must replace. 0 means that there must
    # be no policy, and -1 accepts any.
    expected: int = -1
    at_ms: int
    # The next four fields go into the policy's history. ``by`` is the author.
    # ``is_automatic`` is True if the leader made the change by itself. ``release`` is
    # the canary release that the change belongs to. If the command is an undo,
    # ``restores`` identifies the earlier change that is restored. All four fields are
    # ignored before schema 12.
    by: str = ""
    is_automatic: bool = False
    release: Release | None = None
    restores: int | None = None
    # If True, the command may use the reserve above the limit on policies. That reserve
    # is for clients that have few policies.
    uses_reserve: bool = False


class NoteApplied(Command, frozen=True, gc=False, tag="note_applied", kw_only=True):
    """Record the default route of a file that `registry apply` has accepted.

    The routing of calls does not change.
    """

    schema: int = SchemaOf.applied_routes
    name: ServiceName
    # The file's default route, which takes all calls that no other route matches. None
    # if the file has no such route.
    route: Route | None
    # The log position of the policy with which the file was compared; the command is
    # refused if the policy has changed since. 0 means no policy, and -1 accepts any.
    expected: int = -1
    at_ms: int


class Shipped(Command, frozen=True, gc=False, tag="shipped", kw_only=True):
    """Confirm that the leader has shipped all events up to the position ``upto``.

    To ship an event is to write it to the leader's own log output, not to the Raft log.
    The first ``Shipped`` command has ``upto=0`` and turns log shipping on. From then
    on, the catalog keeps each event until such a command confirms that the event is
    stored durably.
    """

    schema: int = SchemaOf.shipped_events
    upto: int
    at_ms: int


class Respell(Command, frozen=True, gc=False, tag="respell", kw_only=True):
    """Move instances and drains to the canonical spelling of their hosts.

    For example, ``[FD00::A]`` becomes ``fd00::a``. Instances of a service that then
    have the same address are merged. Each key gets its own outcome.
    """

    schema: int = SchemaOf.addresses_by_value
    keys: tuple[Key, ...]
    at_ms: int


class Separation(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One registration that ``Separate`` turns into an instance of its own.

    Before schema 9, all registrations of a service at one address shared an instance.
    This registration needs its own, because its client tells instances apart by id, not
    by address.
    """

    service_id: ServiceId
    generation: int
    # The name and addresses of the machine on which the instance runs.
    machine: tuple[str, ...] = ()


class Separate(Command, frozen=True, gc=False, tag="separate", kw_only=True):
    """Turn each registration into an instance of its own. Each item gets an outcome.

    If several registrations share an instance, the newest registration must be the last
    item. Only the newest registration's checks have run, so only that registration
    inherits the instance's status.
    """

    schema: int = SchemaOf.separate_instances
    items: tuple[Separation, ...]
    at_ms: int


# A value for ``ReportSync.expected``, since schema 12. It lets the command replace any
# earlier report from the same client.
SAME_CLIENT = -1


class Unrenewed(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """Services that a sync's token is no longer allowed to register.

    The copies that the sync has registered in these services therefore expire.
    """

    services: tuple[ServiceName, ...]
    # The log position, wall time and TTL of the last report that renewed the copies of
    # these services.
    position: int
    at_ms: int
    ttl_seconds: float


class SyncReport(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """What a sync process reports about itself and its source."""

    # The kind of source that the sync reads. It is empty if an administrator has
    # removed the sync. The report is then only a placeholder, which keeps the token
    # ``client`` from using the sync's name again for a while.
    kind: str
    # The name of the process.
    holder: str
    # How long the sync's copies live after this report, unless another report renews
    # them. With 0, they never expire.
    ttl_seconds: float
    # The name of the process's token.
    client: str = ""
    # Identifies the source, to tell different sources apart. Empty if unknown.
    identity: str = ""
    # Why the source cannot be read, and for how long it has been unreadable.
    source_error: str = ""
    source_age_s: float = 0.0
    # The first few problems, and the total number of problems.
    problems: tuple[str, ...] = ()
    problem_count: int = 0
    is_stopping: bool = False
    # Schema 12: the services that the sync's token is no longer allowed to register.
    # The sync does not set this field: the replica that receives the report does.
    unrenewed: tuple[Unrenewed, ...] = ()
    # Schema 12: ``source_error`` concerns only a part of the source, and the process
    # still syncs the rest.
    is_partial: bool = False
    # Schema 12: the services that the sync's token may register. Empty if unknown. Like
    # ``unrenewed``, this is set by the replica that receives the report.
    rights: tuple[str, ...] = ()
    # Since schema 12: True if the sync has expired, and had no copies to lose at that
    # time, except perhaps drained ones. The sync does not set this field: the catalog
    # does.
    ended_empty: bool = False
    # Only with ``is_partial``: True if the sync has no copies from the unreadable part
    # of the source.
    is_part_empty: bool = False
    # Only with ``ended_empty``: the address and the machine of one of the drained
    # copies that the sync still had. Empty if it had none.
    ended_drained: tuple[tuple[Key, tuple[str, ...]], ...] = ()
    # The fields below are used only by links. ``failover`` lists the services that may
    # fail over to the link's datacenter, as names or as prefixes with `*`. If several
    # links qualify, the one with the lowest ``order`` is preferred.
    failover: tuple[str, ...] = ()
    order: int = 0
    # The name that the source cluster uses for its own datacenter; empty if unknown.
    source_name: str = ""


class ReportSync(Command, frozen=True, gc=False, tag="report_sync", kw_only=True):
    """Store the report in which a sync process says how it is doing.

    If the previous report came from a different process, the sender takes over the
    sync. That begins a new *term*, the first number of the sync's ``Fence``.
    """

    schema: int = SchemaOf.syncs
    name: str
    report: SyncReport
    # The position of the report that this command must replace; 0 if there is none.
    expected: int
    at_ms: int
    # If True, the command may use the reserve above the limit on syncs. That reserve is
    # for clients that have few syncs.
    uses_reserve: bool = False


class EndCopies(Command, frozen=True, gc=False, tag="end_copies", kw_only=True):
    """End those copies of a sync that no longer exist in the sync's source."""

    schema: int = SchemaOf.syncs
    name: str
    fence: Fence
    service_ids: tuple[ServiceId, ...]
    at_ms: int
    # How the programs behind these copies crashed. Empty for an orderly shutdown.
    # Ignored before schema 11.
    crashed: str = ""


class EndSync(Command, frozen=True, gc=False, tag="end_sync", kw_only=True):
    """End a sync, and remove a batch of its copies.

    The proposer repeats the command until no copies are left.
    """

    schema: int = SchemaOf.syncs
    name: str
    # The position of the sync's last report. A newer report voids the command.
    expected: int
    # False if the sync's lease ran out. The sync's record is then kept, so that
    # operators can see that it expired.
    removes_record: bool
    at_ms: int
    # Since schema 12: if True, the sync keeps running, and only some of its copies end.
    # These are the copies that meet two conditions: the sync's token may no longer
    # register their service, and they were last renewed by the report at log position
    # ``expected``.
    only_unrenewed: bool = False


class ReserveNames(Command, frozen=True, gc=False, tag="reserve_names", kw_only=True):
    """Reserve service names for parts of a sync's source, such as namespaces.

    A name that is already reserved keeps its owner.
    """

    schema: int = SchemaOf.sync_parts
    name: str
    fence: Fence
    # Each service with its owner, such as a namespace.
    owners: tuple[tuple[ServiceName, str], ...]
    at_ms: int


class ReleaseName(Command, frozen=True, gc=False, tag="release_name", kw_only=True):
    """End a sync's reservation of a name, or give the name to another owner."""

    schema: int = SchemaOf.sync_parts
    name: str
    # The reserved name. If empty, all reservations of the sync end.
    service: ServiceName
    to: str = ""
    at_ms: int


class Dependency(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """One caller of one service."""

    key: DependencyKey
    # An address from which this caller has looked up the service. If the caller has
    # used several addresses, this is one of them. It may be empty.
    address: str
    ways: tuple[str, ...]
    seen_ms: int
    # The replica that has marked this caller as continuously active ("steady"), or "".
    # That replica updates one shared timestamp for all its steady callers, instead of
    # rewriting each record.
    steady_at: str = ""
    # True if no service had the requested name when this record was written.
    is_unknown: bool = False
    # The log position of this record. The catalog sets it, not the proposer.
    position: int = 0


class NoteCallers(Command, frozen=True, gc=False, tag="note_callers", kw_only=True):
    """Record which callers have looked up which services at one replica.

    See ``callers``.
    """

    schema: int = SchemaOf.outages
    replica: str
    # The log position of this replica's previous NoteCallers command. The command is
    # refused as stale if the catalog has stored another position (compare-and-set). The
    # value is 0 if the catalog has no steady callers for this replica; see
    # ``steady_ms``.
    expected: int
    # One timestamp for all callers that this replica has marked as continuously active
    # ("steady"): each of them has made a lookup at or after this time. 0 means unknown.
    steady_ms: int
    dependencies: tuple[Dependency, ...] = ()
    # Dependencies to remove, to make room for new ones.
    dropped: tuple[DependencyKey, ...] = ()
    # The services whose lookups repeatedly found no instance. Each service is paired
    # with the log index at the time of the lookup.
    missed: tuple[tuple[ServiceName, int], ...] = ()
    at_ms: int


class Dismiss(Command, frozen=True, gc=False, tag="dismiss", kw_only=True):
    """Stop showing a service's outage or its lost instances.

    An operator sends this command to acknowledge the problem.
    """

    schema: int = SchemaOf.outages
    name: ServiceName
    # Identifies the problem that the operator dismisses. The value depends on the case:
    #
    # - If the service has an outage, it is the log position at which the outage began.
    # - If callers look up a name that no service has, it is 0.
    # - If the service has no outage (since schema 12), it is the log position of the
    #   service's last failure. Or it is 0, to end an election that has no leader.
    expected: int
    at_ms: int


class NoteLooks(Command, frozen=True, gc=False, tag="note_looks", kw_only=True):
    """Record that lookups of these services have found no instance.

    One such lookup is not enough to make a service count as down, but several are.
    """

    schema: int = SchemaOf.service_states
    # The services that were looked up, each paired with the log index at the time of
    # its lookup.
    looks: tuple[tuple[ServiceName, int], ...]
    at_ms: int


class Expect(Command, frozen=True, gc=False, tag="expect", kw_only=True):
    """An operator says how many instances a service should list."""

    schema: int = SchemaOf.service_states
    name: ServiceName
    # The expected number of instances. 0 allows the service to be empty, and None
    # removes the expectation.
    instances: int | None
    at_ms: int
    # Since schema 13, for compare-and-set: the expected number of instances that this
    # command replaces, or None if no number is set yet. The command is refused if the
    # stored number is neither this one nor the new one.
    was: int | msgspec.UnsetType | None = msgspec.UNSET
    # The catalog limits how many services can have an expected number of instances. A
    # small reserve above that limit is kept for clients that have set few such numbers.
    # If True, this command may use the reserve.
    uses_reserve: bool = False


class Lapse(Command, frozen=True, gc=False, tag="lapse", kw_only=True):
    """Expire the records whose retention period of ``term_seconds`` has run out.

    A record expires if it has that retention period and was written before the log
    position ``before``. See ``expiring``.
    """

    schema: int = SchemaOf.service_states
    term_seconds: int
    before: int
    at_ms: int


class CallCounts(msgspec.Struct, gc=False, array_like=True):
    """The calls from one caller to one service that were reported in ``span_ms``."""

    key: DependencyKey
    span_ms: int = 0
    calls: int = 0
    errors: int = 0
    # How many calls fell into each bucket of latency.
    latencies: dict[int, float] = {}
    # The errors that were 5xx responses. Version 0.4.0 neither writes nor reads this
    # field.
    server_errors: int = 0
    # ``given_up``, ``hung`` and ``timeouts`` are 0 before schema 14. ``given_up``
    # counts the calls that the caller gave up on. They do not count as errors.
    given_up: int = 0
    # How many of the ``given_up`` calls seem to have hung, for example because they
    # waited far longer than successful calls take; see ``selection.hung_calls``.
    hung: int = 0
    # The errors that were timeouts. They suggest that the service hangs.
    timeouts: int = 0
    # ``overdue`` counts calls that became overdue but have not ended, so they are not
    # included in ``calls``. ``waiting`` counts each such call again every few seconds
    # while it still waits. Version 0.6.0 ignores ``overdue`` and all fields below it.
    # Before schema 15, ``results`` is the only one of these fields that is set.
    overdue: int = 0
    waiting: int = 0
    # The duration of the longest finished call, if it took several seconds.
    longest_ms: int = 0
    # The errors by their status, or by another result such as "timeout".
    results: dict[str, int] = {}
    # Callers that share a token and have no name of their own all have the same
    # ``key``. To tell them apart, one of them is counted separately, with the hash of
    # its address in this field. The others are counted together, with 0.
    source: int = 0
    # Callers may delay their reports of successes, so the counted calls can be older
    # than the period ``span_ms``. Rates extend that period back by this time, and
    # spread the calls over it. It is never 0 while callers are allowed to delay their
    # next reports.
    deferred_ms: int = 0


class NoteTraffic(Command, frozen=True, gc=False, tag="note_traffic", kw_only=True):
    """Traffic metrics from one replica, for display. The catalog does not change."""

    schema: int = SchemaOf.outages
    items: tuple[CallCounts, ...]
    at_ms: int


class VersionCounts(msgspec.Struct, gc=False, array_like=True):
    """The reported calls of one version."""

    version: str
    calls: int = 0
    errors: int = 0
    # A latency histogram, as in ``CallCounts``. One sampled latency represents several
    # calls, so the counts can be fractions. The log stores them as whole numbers, which
    # take less space.
    latencies: dict[int, int | float] = {}
    # Each sampled latency has a weight: the number of calls that it represents. This is
    # the sum of the squares of those weights. It is needed to calculate how many
    # independent samples the histogram is worth (the effective sample size).
    squares: int | float = 0
    # Calls that the caller gave up on; they are not included in ``calls``. Always 0
    # before schema 14.
    given_up: int = 0


class TryCounts(msgspec.Struct, gc=False, array_like=True):
    """Counts of the first attempts of calls; see ``routing.traffic.first_tries``."""

    calls: int = 0
    errors: int = 0
    given_up: int = 0
    client_errors: int = 0
    # A latency histogram, as in ``VersionCounts``. The log stores it only in
    # ``VersionTries.by_key``.
    latencies: dict[int, int | float] = {}


class VersionTries(msgspec.Struct, gc=False, array_like=True):
    """Counts of the first attempts of calls to one version of a service."""

    version: str
    total: TryCounts
    # ``without_status`` counts the first tries that succeeded but were reported without
    # a status code. ``cold`` counts those that went to an instance that was still
    # warming up.
    without_status: int = 0
    cold: int = 0
    # Routing keys and instances are each hashed into a few groups. These are the counts
    # for each group.
    by_key: dict[int, TryCounts] = {}
    by_instance: dict[int, TryCounts] = {}


class ServiceCounts(msgspec.Struct, gc=False, array_like=True):
    """The reported calls of one service within ``span_ms``, by version."""

    service: ServiceName
    span_ms: int
    # The start time of the canary release's step in which the first of these calls was
    # counted. 0 if the service had no release.
    step_ms: int
    versions: tuple[VersionCounts, ...]
    # How long these counts have waited for room in the log.
    late_ms: int = 0
    # The counts of the calls' first tries, by version. Empty if there are no versions
    # to compare. Version 0.4.0 neither writes nor reads this field.
    first_tries: tuple[VersionTries, ...] = ()
    # The average time by which callers delayed their reports; see ``CallCounts``.
    deferred_ms: int = 0


class InstanceCounts(msgspec.Struct, gc=False, array_like=True):
    """The reported calls of one service within ``span_ms``, by instance.

    Most of these counts are never read, so ``rows`` is decoded only on demand.
    """

    service: ServiceName
    span_ms: int
    # The encoded counts of each instance; ``registry.routing.traffic.instance_rows``
    # has the format.
    rows: bytes
    late_ms: int = 0
    deferred_ms: int = 0


class NoteVersions(Command, frozen=True, gc=False, tag="note_versions", kw_only=True):
    """Traffic metrics from one replica, by version. The catalog does not change."""

    schema: int = SchemaOf.releases
    versions: tuple[ServiceCounts, ...]
    instances: tuple[InstanceCounts, ...]
    at_ms: int


class SetToken(Command, frozen=True, gc=False, tag="set_token", kw_only=True):
    """Replace all tokens stored under a name. Empty ``tokens`` removes the name."""

    schema: int = SchemaOf.tokens
    name: str
    # The log position at which the tokens with this name were last set; 0 if no token
    # has this name.
    expected: int
    tokens: tuple[StoredToken, ...]
    at_ms: int


class NoteTokenUse(Command, frozen=True, gc=False, tag="note_token_use", kw_only=True):
    """Record that clients have used these tokens at a replica.

    The tokens may be stored in the cluster, or in that replica's own token file.
    """

    schema: int = SchemaOf.tokens
    ids: tuple[str, ...]
    at_ms: int


class MarkTokens(Command, frozen=True, gc=False, tag="mark_tokens", kw_only=True):
    """Set or clear a flag of the token store, such as "restored from a backup".

    ``tokens.store`` lists the flags.
    """

    schema: int = SchemaOf.tokens
    mark: str
    is_set: bool = True
    at_ms: int


class NoteBackup(Command, frozen=True, gc=False, tag="note_backup", kw_only=True):
    """A client has saved a complete snapshot."""

    schema: int = SchemaOf.backup_times
    at_ms: int


AnyCommand = (
    Register
    | Deregister
    | Renew
    | SetStatus
    | Expire
    | Suspect
    | Opinion
    | Drain
    | Undrain
    | Forget
    | Outcomes
    | SetBreaker
    | SetPolicy
    | Shipped
    | Respell
    | ReportCheck
    | ExpireChecks
    | SetMaintenance
    | Separate
    | ReportSync
    | EndCopies
    | EndSync
    | ReserveNames
    | ReleaseName
    | NoteCallers
    | Dismiss
    | NoteTraffic
    | NoteLooks
    | Expect
    | Lapse
    | NoteVersions
    | SetToken
    | NoteTokenUse
    | MarkTokens
    | NoteApplied
    | Trim
    | NoteBackup
)


class UnknownCommandError(Exception):
    """The log holds a command that this version does not know.

    The replica must stop. If it skipped the command, its state would differ from that
    of the other replicas (I1).
    """


class _Header(msgspec.Struct, frozen=True, gc=False):
    """The fields that every command has, in every version."""

    type: str
    schema: int


_header_decoder = msgspec.msgpack.Decoder(_Header)


def decoder_of(types: Sequence[Any]) -> Callable[[bytes], Any]:
    """Return a function that decodes commands of these types.

    It raises UnknownCommandError, or ValidationError of msgspec.
    """
    decode_known = msgspec.msgpack.Decoder(reduce(or_, types)).decode
    known = frozenset(each.__struct_config__.tag for each in types)

    def decode(command: bytes) -> Any:
        try:
            decoded = decode_known(command)
        except msgspec.ValidationError as error:
            _demand_known(command, known, error)
            raise
        if decoded.schema > SCHEMA:
            raise UnknownCommandError(
                f"a command needs schema {decoded.schema}; this version knows {SCHEMA}"
            )
        return decoded

    return decode


decode: Callable[[bytes], AnyCommand] = decoder_of(get_args(AnyCommand))


def _demand_known(
    command: bytes, known: Collection[str], error: msgspec.ValidationError
) -> None:
    """Raise UnknownCommandError if an undecodable command is from a newer version.

    Such a command stops this replica. A command that is merely malformed does not:
    every version that knows its schema refuses it and continues. Otherwise one bad
    proposal could stop the whole cluster permanently.
    """
    try:
        header = _header_decoder.decode(command)
    except msgspec.DecodeError:
        return
    if header.schema > SCHEMA or header.type not in known:
        raise UnknownCommandError(
            f"a command {header.type!r} of schema {header.schema} is not known here"
        ) from error


def needing(command: Register | Command) -> int:
    """Return the schema that a command needs, by the fields that it uses."""
    if type(command) is Register:
        if command.copy is not None:
            return SchemaOf.links if command.datacenter else SchemaOf.syncs
        if command.is_machine:
            return SchemaOf.separate_instances
        if command.check is not None and command.check.is_lenient:
            return SchemaOf.lenient_checks
        if command.checks or command.annotations or command.expected != -1:
            return SchemaOf.named_checks
        is_plain = command.initial_status is _HEALTHY and command.check is None
        return 1 if is_plain and not command.exclusive else SchemaOf.own_checks
    if type(command) is Renew:
        return SchemaOf.own_checks if command.by_check else 1
    if type(command) is SetStatus:
        if command.findings:
            return SchemaOf.named_checks
        return SchemaOf.own_checks if command.by_check or command.by_service else 1
    if type(command) is Deregister:
        return SchemaOf.limited_deregister if command.name else 1
    if type(command) is ReportSync:
        report = command.report
        if is_remote(command.name):
            return SchemaOf.links
        if report.unrenewed or report.rights or command.expected == SAME_CLIENT:
            return SchemaOf.sync_rights
        if command.report.is_partial:
            return SchemaOf.sync_parts
    elif type(command) is EndSync and command.only_unrenewed:
        return SchemaOf.sync_rights
    elif type(command) is Expect and command.was is not msgspec.UNSET:
        return SchemaOf.guarded_expectations
    elif type(command) is SetPolicy and command.policy:
        return max(newer_fields(command.policy).values(), default=command.schema)
    elif type(command) is SetToken and any(one.entry.group for one in command.tokens):
        return SchemaOf.token_groups
    return command.schema
