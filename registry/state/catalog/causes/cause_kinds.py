"""Classifies and parses causes, the stored texts that say why something changed.

The log and snapshots hold only the text of a cause (``cause_texts``). Other code must
not inspect that text. It calls ``kind_of`` or another function of this module instead,
and `make check` enforces that.

The command handlers branch on the kind. A stored text must therefore keep its kind
forever, or replicas that apply the same log would diverge (invariant I1). Only the
beginning of a cause determines its kind, because the rest may be free text from a
service or an operator.
"""

import re
from enum import StrEnum, auto
from functools import lru_cache

from registry.model import CheckResult, Drain, Instance, Status
from registry.state.catalog.causes import cause_texts as texts


class CauseKind(StrEnum):
    """The category of a cause, so that programs need not parse the cause's text.

    A later version may add kinds.
    """

    REGISTERED = auto()
    REVIVED = auto()
    SEPARATED = auto()
    WAITING = auto()
    CHECK_PASSED = auto()
    CHECK_WARNING = auto()
    CHECK_FAILED = auto()
    CHECK_IGNORED = auto()
    FLAPPING = auto()
    PARTLY_REACHABLE = auto()
    REPORTED = auto()
    REPORTED_UNHEALTHY = auto()
    UNHEALTHY_AT_SOURCE = auto()
    STARTING_AT_SOURCE = auto()
    ENDING_AT_SOURCE = auto()
    PORT_CLOSED = auto()
    DRAINED = auto()
    UNDRAINED = auto()
    UNLISTED = auto()
    LEASE_EXPIRED = auto()
    SYNC_EXPIRED = auto()
    SYNC_LOST_RIGHT = auto()
    FAILING_TOO_LONG = auto()
    UNHEALTHY_TOO_LONG = auto()
    CRASHED = auto()
    REPLACED = auto()
    DEREGISTERED = auto()
    COPY_ENDED = auto()
    DISPLACED = auto()
    MOVED = auto()
    MERGED = auto()
    BREAKER = auto()
    POLICY = auto()
    ELECTION = auto()
    FAILOVER = auto()
    # Nearly all calls to the service fail. No stored cause has this kind.
    CALLS = auto()
    # The cause is empty.
    NONE = auto()
    # The cause's text is not recognized, because a newer version of the registry wrote
    # it.
    UNKNOWN = auto()


_K = CauseKind

# Causes of a copy that is starting or stopping. These are not failures.
IN_TRANSITION = frozenset({_K.STARTING_AT_SOURCE, _K.ENDING_AT_SOURCE})
# Causes of a copy that is not listed because of its source (such as Kubernetes): the
# source says that the instance is starting, stopping or unhealthy.
BY_SOURCE = IN_TRANSITION | {_K.UNHEALTHY_AT_SOURCE}
# The causes that mean that the service itself, or the source of a sync's copy, has
# reported "unhealthy". This reported status overrides the results of the health checks.
SAID_UNHEALTHY = BY_SOURCE | {_K.REPORTED_UNHEALTHY}
# The causes that mean that the service itself, or the source of a sync's copy, has
# reported the status.
SAID = SAID_UNHEALTHY | {_K.REPORTED}
# Causes in which a health check keeps the instance from being listed.
FOUND_UNHEALTHY = frozenset({_K.CHECK_FAILED, _K.FLAPPING})
EXPIRIES = frozenset({_K.LEASE_EXPIRED, _K.SYNC_EXPIRED, _K.SYNC_LOST_RIGHT})
# Causes of an instance that ended without an orderly deregistration.
LOSSES = EXPIRIES | {
    _K.FAILING_TOO_LONG,
    _K.UNHEALTHY_TOO_LONG,
    _K.CRASHED,
    _K.REPLACED,
}

_BY_WHOLE_TEXT = {
    "": _K.NONE,
    texts.REGISTERED: _K.REGISTERED,
    texts.REVIVED: _K.REVIVED,
    texts.SEPARATED: _K.SEPARATED,
    texts.CHECK_PASSED: _K.CHECK_PASSED,
    texts.NOT_CHECKED: _K.CHECK_IGNORED,
    texts.SENDS_HEARTBEATS: _K.CHECK_IGNORED,
    texts.by_source(texts.POD_STARTS): _K.STARTING_AT_SOURCE,
    texts.by_source(texts.CONTAINER_STARTS): _K.STARTING_AT_SOURCE,
    texts.by_source(texts.CONTAINER_ENDS): _K.ENDING_AT_SOURCE,
    texts.UNDRAINED: _K.UNDRAINED,
    texts.TIME_IS_OVER: _K.UNDRAINED,
    texts.MAINTENANCE_OVER: _K.UNDRAINED,
    texts.UNLISTED: _K.UNLISTED,
    texts.DEREGISTERED: _K.DEREGISTERED,
    texts.BY_REQUEST: _K.DEREGISTERED,
    texts.GAVE_WAY: _K.COPY_ENDED,
    texts.DISPLACED: _K.DISPLACED,
    texts.ELSEWHERE: _K.MOVED,
    texts.SPELLINGS_MERGED: _K.MERGED,
}
# The first row whose prefix matches decides the kind.
_BY_BEGINNING = (
    (texts.CHECK_FAILED, _K.CHECK_FAILED),
    (texts.WAITING, _K.WAITING),
    (f"{texts.WARNING}: ", _K.CHECK_WARNING),
    (texts.FLAPPING, _K.FLAPPING),
    (texts.UNREACHABLE, _K.PARTLY_REACHABLE),
    (texts.by_source(""), _K.UNHEALTHY_AT_SOURCE),
    (texts.by_source("", Status.STARTING), _K.STARTING_AT_SOURCE),
    (texts.by_source("", Status.DRAINING), _K.ENDING_AT_SOURCE),
    (f"{texts.REPORTED}unhealthy", _K.REPORTED_UNHEALTHY),
    (texts.REPORTED, _K.REPORTED),
    (texts.PORT_CLOSED, _K.PORT_CLOSED),
    (texts.DRAINED, _K.DRAINED),
    (texts.SYNC_EXPIRED, _K.SYNC_EXPIRED),
    (texts.SYNC_LOST_RIGHT, _K.SYNC_LOST_RIGHT),
    (texts.EXPIRED, _K.LEASE_EXPIRED),
    (texts.FAILING_TOO_LONG, _K.FAILING_TOO_LONG),
    (texts.UNHEALTHY_TOO_LONG, _K.UNHEALTHY_TOO_LONG),
    (texts.CRASHED, _K.CRASHED),
    (texts.REPLACED, _K.REPLACED),
    (texts.LEFT_SOURCE, _K.COPY_ENDED),
    (texts.SYNC_REMOVED, _K.COPY_ENDED),
    (texts.RESPELLED, _K.MERGED),
    (texts.POLICY_SET, _K.POLICY),
    (texts.POLICY_REPLACED, _K.POLICY),
    (texts.POLICY_REMOVED, _K.POLICY),
    (texts.LEAD_TAKEN, _K.ELECTION),
    (texts.LEAD_ENDED, _K.ELECTION),
    (texts.FAILED_OVER, _K.FAILOVER),
    (texts.FAILOVER_ENDED, _K.FAILOVER),
)
_OF_BREAKERS = re.compile(
    "|".join(
        ".+".join(map(re.escape, re.split(r"\{.*?\}", template)))
        for template in (*texts.BreakerCause, *texts.FORMER_BREAKER_CAUSES)
    )
)
# Matches "replaced: ADDRESS belongs to SERVICE now". If the last word is missing, the
# cause was too long and was truncated, perhaps in the middle of the service's name.
_REPLACED = re.compile(rf"{texts.REPLACED}(\S+) belongs to (\S+)( now)?")
# A token's name contains no quotation mark, so the author's name ends at the next
# quotation mark.
_AUTHOR = re.compile(r"policy \w+" + texts.by_author('([^"]*)'))

# Matches the cause of a probe that received no data from its target. The phrases come
# from ``health.probes.causes``.
_SILENT = re.compile(
    rf"{texts.CHECK_FAILED}: (?!.*redirected to )(.*: )?"
    "(connect refused|no route to host|no answer to connect|timed out|name not found)"
)


@lru_cache(maxsize=4_096)
def kind_of(cause: str) -> CauseKind:
    """Return the kind of a cause, whichever version of the registry stored it."""
    if (whole := _BY_WHOLE_TEXT.get(cause)) is not None:
        return whole
    for beginning, kind in _BY_BEGINNING:
        if cause.startswith(beginning):
            return kind
    return _K.BREAKER if _OF_BREAKERS.match(cause) else _K.UNKNOWN


def is_unlisted(instance: Instance) -> bool:
    """True if a healthy instance is unlisted because its version was rolled back."""
    return instance.status is Status.DRAINING and instance.cause == texts.UNLISTED


def status_if_listed(instance: Instance) -> Status:
    """Return the status that an instance would have if no rollback had unlisted it."""
    return Status.HEALTHY if is_unlisted(instance) else instance.status


# Details that can be read from a cause, apart from its kind


def successor_in(cause: str) -> tuple[str, str] | None:
    """Return the address in a ``REPLACED`` cause, and the service that took it over.

    Returns None for other causes. The service is "" if the cause was truncated.
    """
    found = _REPLACED.match(cause)
    return None if found is None else (found[1], found[2] if found[3] else "")


def author_in(cause: str) -> str | None:
    """Return the author of a policy's change, if the cause names one."""
    found = _AUTHOR.match(cause)
    return None if found is None else found[1]


def output_in(cause: str) -> str:
    """Return the check's output from a cause of the kind ``CHECK_FAILED``."""
    return cause.partition(": ")[2]


def is_silent(cause: str) -> bool:
    """True if a check failed without any response from the instance's port."""
    return _SILENT.match(cause) is not None


def names_check(cause: str, check_id: str) -> bool:
    """True if the cause says that this check, one of several, has failed."""
    return cause.startswith(texts.check_failed(texts.with_check_id(check_id, "")))


def mentions_check(cause: str, check_id: str, *, with_output: bool) -> bool:
    """True if the id of a check appears anywhere in the cause."""
    return (f": {check_id}: " if with_output else f": {check_id}") in cause


def quotes_result(cause: str, result: CheckResult) -> bool:
    """True if the text after the cause's first colon is this check's id and output."""
    return cause == texts.of_check(cause.partition(":")[0], result)


def expired_with_check(cause: str) -> bool:
    """True if the cause is the lease expiry of a registration that has a check.

    For such a registration, either a heartbeat or a passing check renews the lease.
    """
    return cause.startswith(texts.EXPIRED_WITH_CHECK)


def is_from_machine(cause: str, record: Instance) -> bool:
    """True if an instance got this cause from the machine on which it runs.

    ``record`` is the catalog's entry for that machine.
    """
    return cause == texts.of_machine(record.registration.machine[0], record.cause)


def is_from_maintenance(cause: str, maintenance: Drain) -> bool:
    """True if an instance's cause comes from this maintenance."""
    return cause == texts.in_maintenance(maintenance)


def is_unreachable_from(cause: str, replicas: tuple[str, ...]) -> bool:
    """True if the cause says that exactly these replicas cannot reach the instance."""
    return cause.startswith(texts.unreachable(replicas, ""))
