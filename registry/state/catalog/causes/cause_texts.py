"""The texts of all causes: the stored explanations of why something changed.

These texts must never change. Replicas that run different versions must store the same
text, and users' programs compare the texts. When you add a cause, also give it a kind
in ``cause_kinds``.
"""

from enum import StrEnum

from registry.model import CheckResult, Drain, LockEnd, Status
from registry.state.catalog.limits import MAX_CAUSE_LENGTH
from registry.state.catalog.policies import policy_texts
from registry.state.catalog.policies.policy import Policy
from registry.state.catalog.policies.policy_history import PolicyChange

REGISTERED = "registered"
REVIVED = "revived by heartbeat"
DEREGISTERED = "deregistered"
BY_REQUEST = "by request"
DISPLACED = "displaced: too many registrations behind the address"
SEPARATED = "an instance of its own since schema 9"
ELSEWHERE = "registered elsewhere"
SPELLINGS_MERGED = "merged with another spelling of its address"
ALL_EXPIRED = "lease_expired: only expired registrations are left"
GAVE_WAY = "deregistered: the instance has registered itself, and needs no copy"
POLICY_SET = "policy set"
POLICY_REPLACED = "policy replaced"
POLICY_REMOVED = "policy removed"
CHECK_PASSED = "check_passed"
NOT_CHECKED = "no longer checked"
# The instance is listed again although its check still fails. This happens only with a
# lenient check, whose failures do not count while heartbeats arrive.
SENDS_HEARTBEATS = "it sends heartbeats, which outrank its check"
UNDRAINED = "undrained"
TIME_IS_OVER = "drained: time limit reached"
MAINTENANCE_OVER = "maintenance is over"
UNLISTED = "its version is rolled back and unlisted"

# Prefixes of causes. The functions below add the rest.
REPORTED = "reported "
LEAD_TAKEN = "lead taken by "
LEAD_ENDED = "lead ended: "
FAILED_OVER = "failed over to "
FAILOVER_ENDED = "no longer failed over to "
CHECK_FAILED = "check_failed"
WARNING = "warning"
WAITING = "waiting"
FLAPPING = "flapping"
UNREACHABLE = "unreachable from "
DRAINED = "drained"
MAINTENANCE = "drained: maintenance"
CRASHED = "crashed: "
PORT_CLOSED = "port_closed: "
REPLACED = "replaced: "
RESPELLED = "the same address as "
# The prefix of the causes of expired leases. It is also used on its own: a snapshot of
# schema 1 gives this cause to each tombstone (the record of an ended registration).
EXPIRED = "lease_expired"
EXPIRED_WITH_CHECK = "lease_expired: no heartbeat or passing check"
SYNC_EXPIRED = "lease_expired: no report of the sync"
SYNC_LOST_RIGHT = "lease_expired: the token of the sync"
FAILING_TOO_LONG = "deregistered: failing for"
UNHEALTHY_TOO_LONG = "deregistered: unhealthy for"
LEFT_SOURCE = "deregistered: the source of the sync"
SYNC_REMOVED = "deregistered: the sync"

# Separates a cause from an earlier one; see ``with_former`` and ``with_first``.
BEFORE = "; before: "

# The problems that a sync reports for a copy that is starting or stopping. Such a copy
# is unhealthy, but does not count as a failure.
POD_STARTS = "the pod is not ready yet"
CONTAINER_STARTS = "docker's health check has not passed yet"
CONTAINER_ENDS = "the container is being killed"


class BreakerCause(StrEnum):
    """The causes of a breaker's transitions, as templates for ``format``."""

    CONNECT_ERRORS = "{count} connect errors in a row"
    ERRORS = "{count} errors in a row"
    FAILURE_RATE = "{rate} % of {calls} calls failed; the limit is {limit} %"
    SLOW_RATE = "{rate} % of {calls} calls were slow; the limit is {limit} %"
    WAITED = "the waiting time ended after {after_s:.1f} s"
    TIME_LIMIT = "the time limit ended after {after_s:.1f} s"
    CHECK_PASSED = "a health check passed after {after_s:.1f} s"
    TRIALS_FAILED = "{count} of {calls} trial calls failed"
    TRIALS_SLOW = "{rate} % of {calls} trial calls were slow; the limit is {limit} %"
    TRIALS_PASSED = "{count} of {count} trial calls passed"
    CLEARED = "the other instances do no better"
    TOO_FEW_TRIALS = "{count} of {needed} trial calls passed; waiting for more"
    UNTRIED = "no caller has tried this instance yet; waiting for a trial call"
    NOT_TRIED = "no caller has tried this instance in one round"
    NEVER_TRIED = "no caller has tried this instance in {rounds} rounds"
    MODE = "the policy's mode is {mode}"
    # Causes of an operator's commands. ``with_reason`` adds the operator's reason.
    FORCED_OPEN = "forced open"
    FORCED_CLOSED = "forced closed"
    RESET = "reset"
    # The cause that is shown for an instance whose breaker has never changed its state.
    NEVER_OPEN = "it never was open"


# Breaker causes that versions up to 0.2 stored.
FORMER_BREAKER_CAUSES = (
    "failure_rate {rate} % >= {limit} % of {calls} calls",
    "slow {rate} % >= {limit} % of {calls} calls",
    "open for {after_s} s",
    "monitor for {after_s} s",
    "time limit reached, {state} for {after_s} s",
    "a health check passed, {state} for {after_s} s",
    "{count} of {needed} trial calls passed; dealt anew",
    "no trial call was made; dealt anew",
    "{rounds} deals of trial calls in a row were not used",
)


def with_reason(cause: str, reason: str) -> str:
    """Append the reason that an operator or a service gave, if any, to a cause."""
    return f"{cause}: {reason}" if reason else str(cause)


def reported(status: Status, note: str) -> str:
    """Return the cause for a status that a service sent with its heartbeat."""
    return with_reason(f"{REPORTED}{status.value} by heartbeat", note)[
        :MAX_CAUSE_LENGTH
    ]


def policy_changed(cause: str, change: PolicyChange, before: Policy | None) -> str:
    """Append the author and a summary of a policy change to its cause."""
    if change.is_automatic:
        cause += " automatically"
    elif change.by:
        cause += by_author(change.by)
    cause = f"{cause}: {policy_texts.summary(before, change)}"
    is_long = len(cause) > MAX_CAUSE_LENGTH
    return f"{cause[: MAX_CAUSE_LENGTH - 3]}..." if is_long else cause


def by_author(name: str) -> str:
    """Return the part of a policy's cause that names its author."""
    return f' by "{name}"'


def check_failed(output: str) -> str:
    """Return the cause of an instance whose probe fails."""
    return f"{CHECK_FAILED}: {output}"


def check_failed_often(output: str, failures: int, needed: int) -> str:
    """Return a ``check_failed`` cause with the number of failures in a row."""
    return check_failed(f"{output} ({failures} of {needed})")


def check_failed_elsewhere(output: str) -> str:
    """Return a ``check_failed`` cause for a failure that only other replicas saw.

    ``output`` is from the leader's own probe, which was inconclusive.
    """
    return check_failed(f"seen by the other replicas (here: {output})")


def with_check_id(check_id: str, output: str) -> str:
    """Prefix a probe's output with its check id, to tell several checks apart."""
    return f"{check_id[: MAX_CAUSE_LENGTH // 2]}: {output}"


def flapping(changes: int, within_s: float, must_pass_s: float) -> str:
    """Return the cause of an instance whose check passes, but is flapping."""
    return (
        f"{FLAPPING}: {changes} changes in {within_s:g} s;"
        f" must pass for {must_pass_s:g} s"
    )


def unreachable(replicas: tuple[str, ...], output: str) -> str:
    """Return the cause of an instance whose probe fails on a minority of replicas."""
    only = " only" if len(replicas) == 1 else ""
    return f"{UNREACHABLE}{', '.join(replicas)}{only}: {output}"


def crashed(how: str) -> str:
    """Return the cause of a deregistration after the program has crashed."""
    return f"{CRASHED}{how}"[:MAX_CAUSE_LENGTH]


def drained(drain: Drain) -> str:
    """Return the cause of an instance that is drained."""
    return with_reason(DRAINED, drain.reason)


def in_maintenance(maintenance: Drain) -> str:
    """Return the cause of an instance whose registration is in maintenance."""
    return with_reason(MAINTENANCE, maintenance.reason)


def of_check(beginning: str, result: CheckResult) -> str:
    """Return a cause that quotes the id and the output of a named check."""
    output = " ".join(result.output.split())
    parts = (beginning, result.check_id, output)
    return ": ".join(filter(None, parts))[:MAX_CAUSE_LENGTH]


def of_machine(name: str, cause: str) -> str:
    """Return the cause for an instance that gets its status from a machine.

    ``name`` and ``cause`` are the machine's.
    """
    beginning, _, rest = cause.partition(": ")
    if not rest:
        beginning, rest = WAITING, "not probed yet"
    return f"{beginning}: machine {name}: {rest}"[:MAX_CAUSE_LENGTH]


def failed_too_long(check_id: str, after_s: float) -> str:
    """Return the cause for removing an instance whose check failed for too long."""
    return f"{FAILING_TOO_LONG} {after_s:g} s: {check_id}"[:MAX_CAUSE_LENGTH]


def replaced(address: str, name: str) -> str:
    """Return the cause of a removal because service ``name`` took the address."""
    return f"{REPLACED}{address} belongs to {name} now"[:MAX_CAUSE_LENGTH]


def respelled(host: str) -> str:
    """Return the cause for moving an instance to the canonical form of its host."""
    return f"{RESPELLED}{host}"[:MAX_CAUSE_LENGTH]


def expired(after_s: float, *, has_check: bool) -> str:
    """Return the cause of an expiry."""
    beginning = EXPIRED_WITH_CHECK if has_check else f"{EXPIRED}: no heartbeat"
    return f"{beginning} for {after_s:g} s"


def expired_again(after_s: float) -> str:
    """Return the cause for removing an expired instance that stayed unhealthy."""
    return f"{UNHEALTHY_TOO_LONG} {after_s:g} s"


def with_former(cause: str, former: str) -> str:
    """Return a cause together with the one that it replaces."""
    return f"{cause}{BEFORE}{former}"[:MAX_CAUSE_LENGTH]


def with_first(cause: str, former: str) -> str:
    """Return a breaker's new cause, followed by the cause of its first opening."""
    return with_former(cause, former.rpartition(BEFORE)[2])


def by_source(problem: str, status: Status = Status.UNHEALTHY) -> str:
    """Return the cause of a copy whose source, such as Docker, reports a problem."""
    return f"{REPORTED}{status.value} by its source: {problem}"[:MAX_CAUSE_LENGTH]


def failed_over(datacenter: str) -> str:
    """Return the cause of the beginning of a failover."""
    return FAILED_OVER + datacenter


def failover_ended(datacenter: str) -> str:
    """Return the cause of the end of a failover."""
    return FAILOVER_ENDED + datacenter


def datacenter_in(cause: str) -> str:
    """Return the datacenter in the cause of a failover's beginning or end."""
    return cause.removeprefix(FAILOVER_ENDED).removeprefix(FAILED_OVER)


def lead_taken(address: str, service_id: str, fence: int) -> str:
    """Return the cause that records the election of a service's leader."""
    return f"{LEAD_TAKEN}{address} with fence {fence}: {service_id}"[:MAX_CAUSE_LENGTH]


def lead_ended(address: str, end: LockEnd) -> str:
    """Return the cause that records why an instance is no longer the leader."""
    how = {
        LockEnd.RELEASED: f"{address} has released it",
        LockEnd.NOT_RENEWED: f"{address} has not renewed it in time",
        LockEnd.NOT_LISTED: f"{address} is no longer listed",
        LockEnd.BROKEN: f"an administrator has taken it from {address}",
    }
    return f"{LEAD_ENDED}{how[end]}"[:MAX_CAUSE_LENGTH]


def left_source(sync: str) -> str:
    """Return the cause for removing a copy whose original has left the source."""
    return f"{LEFT_SOURCE} {sync} no longer has it"


def sync_expired(sync: str, ttl_s: float) -> str:
    """Return the cause for removing a copy whose sync has stopped reporting."""
    return f"{SYNC_EXPIRED} {sync} for {ttl_s:g} s"


def port_closed(sync: str, output: str) -> str:
    """Return the cause of a copy whose port is closed while its sync is silent.

    The instance seems to have died together with the sync.
    """
    return f"{PORT_CLOSED}{output}, and the sync {sync} is silent"[:MAX_CAUSE_LENGTH]


def sync_lost_right(sync: str, ttl_s: float) -> str:
    """Return the cause for removing a copy whose sync has lost its permission."""
    return f"{SYNC_LOST_RIGHT} {sync} has had no right to register it for {ttl_s:g} s"


def sync_removed(sync: str) -> str:
    """Return the cause for removing a copy after an operator removed its sync."""
    return f"{SYNC_REMOVED} {sync} was removed"
