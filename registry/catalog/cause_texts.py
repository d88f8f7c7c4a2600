"""The causes that the catalog itself gives. Pure.

They are stored in snapshots, and some decisions compare them. So they never change.
"""

from registry.catalog.limits import MAX_CAUSE_LENGTH
from registry.model import CheckResult, Drain

REGISTERED = "registered"
REVIVED = "revived by heartbeat"
DEREGISTERED = "deregistered"
BY_REQUEST = "by request"
DISPLACED = "displaced: too many registrations behind the address"
# The beginning of the cause of an end by an exclusive registration.
REPLACED = "replaced: "
SEPARATED = "an instance of its own since schema 9"
ELSEWHERE = "registered elsewhere"
SPELLINGS_MERGED = "merged with another spelling of its address"
ALL_EXPIRED = "lease_expired: only expired registrations are left"
GAVE_WAY = "deregistered: the instance has registered itself, and needs no copy"
POLICY_SET = "policy set"
POLICY_REPLACED = "policy replaced"
POLICY_REMOVED = "policy removed"
# The beginning of the causes in a service's own reports.
REPORTED = "reported "
CHECK_PASSED = "check_passed"
# The beginnings of causes that name a check.
CHECK_FAILED = "check_failed"
WARNING = "warning"
WAITING = "waiting"
MAINTENANCE_OVER = "maintenance is over"
# Between the cause of an expiry and the cause that it replaces.
BEFORE = "; before: "
CRASHED = "crashed: "
_LOSSES = (
    "lease_expired",
    "deregistered: failing for",
    "deregistered: unhealthy for",
    CRASHED,
    REPLACED,
)


def is_loss(cause: str) -> bool:
    """True if an instance that ends with this cause has not ended in order."""
    return cause.startswith(_LOSSES)


def crashed(how: str) -> str:
    """Return the cause of the end of a program that has crashed."""
    return f"{CRASHED}{how}"[:MAX_CAUSE_LENGTH]


def drained(drain: Drain) -> str:
    """Return the cause of an instance that is drained."""
    return f"drained: {drain.reason}" if drain.reason else "drained"


def in_maintenance(maintenance: Drain) -> str:
    """Return the cause of an instance whose service has taken it off the list."""
    reason = maintenance.reason
    return f"drained: maintenance: {reason}" if reason else "drained: maintenance"


def of_check(beginning: str, result: CheckResult) -> str:
    """Return a cause that is the result of a named check."""
    output = " ".join(result.output.split())
    parts = (beginning, result.check_id, output)
    return ": ".join(filter(None, parts))[:MAX_CAUSE_LENGTH]


def of_machine(name: str, cause: str) -> str:
    """Return the cause of an instance whose machine has this cause."""
    beginning, _, rest = cause.partition(": ")
    if not rest:
        beginning, rest = WAITING, "not probed yet"
    return f"{beginning}: machine {name}: {rest}"[:MAX_CAUSE_LENGTH]


def failed_too_long(check_id: str, after_s: float) -> str:
    """Return the cause of the end of a registration whose named check fails."""
    return f"deregistered: failing for {after_s:g} s: {check_id}"[:MAX_CAUSE_LENGTH]


def replaced(address: str, name: str) -> str:
    """Return the cause of an end by an exclusive registration of the service."""
    return f"{REPLACED}{address} belongs to {name} now"[:MAX_CAUSE_LENGTH]


def respelled(host: str) -> str:
    """Return the cause of an instance that is listed under another spelling now."""
    return f"the same address as {host}"[:MAX_CAUSE_LENGTH]


def expired(after_s: float, *, has_check: bool) -> str:
    """Return the cause of an expiry."""
    check = " or passing check" if has_check else ""
    return f"lease_expired: no heartbeat{check} for {after_s:g} s"


def expired_again(after_s: float) -> str:
    """Return the cause of the end of an instance that was kept after its expiry."""
    return f"deregistered: unhealthy for {after_s:g} s"


def with_former(cause: str, former: str) -> str:
    """Return a cause together with the one that it replaces."""
    return f"{cause}{BEFORE}{former}"[:MAX_CAUSE_LENGTH]


def by_source(trouble: str) -> str:
    """Return the cause of a copy that its source finds unhealthy."""
    return f"{REPORTED}unhealthy by its source: {trouble}"[:MAX_CAUSE_LENGTH]


def left_source(sync: str) -> str:
    """Return the cause of the end of a copy by its sync."""
    return f"deregistered: the source of the sync {sync} no longer has it"


def sync_expired(sync: str, ttl_s: float) -> str:
    """Return the cause of the end of a copy whose sync is silent."""
    return f"lease_expired: no report of the sync {sync} for {ttl_s:g} s"


def sync_lost_right(sync: str, ttl_s: float) -> str:
    """Return the cause of the end of a copy that its sync may no longer renew."""
    return (
        f"lease_expired: the token of the sync {sync} has had no right to register it"
        f" for {ttl_s:g} s"
    )


def sync_removed(sync: str) -> str:
    """Return the cause of the end of a copy whose sync an operator has removed."""
    return f"deregistered: the sync {sync} was removed"
