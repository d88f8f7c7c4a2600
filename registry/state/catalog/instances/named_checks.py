"""The results of a registration's named checks, and the status that follows from them.

There are two kinds of named check:

    probed     The leader's health monitor probes the check. It stores the result
               together with the instance's status, which it derives from all probes.
    reported   The service sends the result, which is valid for the check's TTL.

A reported result never changes the status that the monitor has stored. Like a drain, it
only overrides the status that readers see. A passing probe therefore cannot undo a
report, and a report cannot undo a failed probe.

Invariant: a registration has one result for each named check, in the same order.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import asdict, astuple, replace

from registry.model import (
    CheckFinding,
    CheckResult,
    CheckState,
    NamedCheck,
    Registration,
    ServiceId,
    Status,
)
from registry.state.catalog.causes import cause_texts
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.commands import SetStatus
from registry.state.catalog.records import Lease, Slot, When
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free, of_map

Results = tuple[CheckResult, ...]
# The id of each failing check, and the start of its response body.
Bodies = tuple[tuple[str, str], ...]

# The placeholder outputs of a check that has no result yet. They are stored in
# snapshots and compared as text, so they must never change.
NOT_REPORTED = "no report yet"
NOT_PROBED = "not probed yet"


class MarkedResult(CheckResult, frozen=True, gc=False):
    """A check result in which the service itself sent the text "no report yet".

    The catalog uses the same text as a placeholder until a check's first report. Since
    schema 12, ``is_own_note`` tells a real report from that placeholder.

    Plain ``CheckResult`` objects lack this field, so that older versions can still read
    them.
    """

    is_own_note: bool = False


def awaits_report(result: CheckResult) -> bool:
    """True if a TTL check still has its placeholder instead of a real result."""
    return result.output == NOT_REPORTED and type(result) is not MarkedResult


def awaits_probe(result: CheckResult) -> bool:
    """True if a check has not been probed yet, so its result is just a placeholder."""
    return result.output == NOT_PROBED


def is_overdue(check: NamedCheck, result: CheckResult) -> bool:
    """True if a TTL check fails because no result has arrived within its TTL."""
    return result.output == no_report_for(check.ttl_seconds)


def as_own_note(result: CheckResult) -> CheckResult:
    """Mark a check result as one that the service really sent.

    A service may send the text "no report yet", which the catalog also uses for a check
    without any result. The mark tells the two apart; see ``MarkedResult``.
    """
    return MarkedResult(**asdict(result), is_own_note=True)


def no_report_for(ttl_seconds: float) -> str:
    """Return the output of a TTL check that has had no result within its TTL."""
    return f"no report for {ttl_seconds:g} s"


def place_of(registration: Registration, check_id: str) -> int | None:
    """Return the index of a check in the registration; None for an unknown id.

    The check's result has the same index among the results.
    """
    for place, check in enumerate(registration.checks):
        if check.id == check_id:
            return place
    return None


def starts_by_results(registration: Registration) -> bool:
    """True if the instance's initial status is derived from its probed checks.

    Otherwise the instance starts with the status given in the registration, and the
    first results of its probed checks are derived from that status.
    """
    return (
        registration.is_separate
        and registration.initial_status is Status.STARTING
        and isinstance(registration.probed, NamedCheck)
    )


def failing_probes(registration: Registration, results: Results) -> list[CheckResult]:
    """Return the results of the probed checks that fail, or have not passed yet."""
    return [
        result
        for check, result in zip(registration.checks, results, strict=True)
        if not check.is_reported and result.state is CheckState.FAILING
    ]


def status_by_results(failing: list[CheckResult]) -> tuple[Status, str]:
    """Derive an instance's status and cause from its probed checks.

    ``failing`` has the results of the checks that do not pass, as returned by
    ``failing_probes``. The instance is unhealthy if one of these checks has really
    failed. It is starting if they all still wait for their first probe, and healthy if
    the list is empty.
    """
    for result in failing:
        if not awaits_probe(result):
            cause = cause_texts.of_check(cause_texts.CHECK_FAILED, result)
            return Status.UNHEALTHY, cause
    return Status.STARTING if failing else Status.HEALTHY, cause_texts.REGISTERED


def first_results(
    registration: Registration,
    status: Status,
    when: When,
    former: Iterable[tuple[NamedCheck, CheckResult]] = (),
) -> Results:
    """Return the check results with which a registration starts.

    ``status`` is the status of its instance. If the id was registered before,
    ``former`` has the earlier checks with their results, and some results are kept:

    - A TTL check keeps its result, so that registering again does not take the instance
      off the list.
    - A probed check keeps its result only if the instance's initial status is derived
      from its probes (see ``starts_by_results``).

    A kept result gets the current log position, which restarts its timeout.
    """
    kept = {(check.id, check.is_reported): result for check, result in former}
    by_results = starts_by_results(registration)
    results = []
    for check in registration.checks:
        state, output = CheckState.FAILING, NOT_PROBED
        if not check.is_reported and not by_results:
            if status is Status.HEALTHY:
                state, output = CheckState.PASSING, ""
        elif (result := kept.get((check.id, check.is_reported))) is not None:
            results.append(replace(result, check_id=check.id, position=when.position))
            continue
        elif check.initial_state is not CheckState.FAILING:
            state, output = check.initial_state, ""
        elif check.is_reported:
            output = NOT_REPORTED
        results.append(CheckResult(check.id, state, output, when.position, when.at_ms))
    return tuple(results)


def passing_results(registration: Registration, when: When) -> Results:
    """Return the first results of a registration that is known to be healthy."""
    passing = (CheckState.PASSING, "", when.position, when.at_ms)
    return tuple([CheckResult(check.id, *passing) for check in registration.checks])


def next_result(
    former: CheckResult, state: CheckState, output: str, when: When
) -> CheckResult:
    """Return a check's next result.

    While a check keeps failing, its result keeps the log position of the first failure.
    """
    is_same = state is former.state
    position = when.position
    if is_same and state is CheckState.FAILING:
        position = former.position
    since_ms = former.since_ms if is_same else when.at_ms
    return CheckResult(former.check_id, state, output, position, since_ms)


def with_findings(
    registration: Registration,
    results: Results,
    findings: tuple[CheckFinding, ...],
    when: When,
) -> Results:
    """Return the results after a probe.

    If no check has changed its state, return the same ``results`` object.
    """
    found = {finding.check_id: finding for finding in findings}
    after = list(results)
    for place, check in enumerate(registration.checks):
        finding, former = found.get(check.id), results[place]
        if finding is not None and not check.is_reported and is_change(finding, former):
            after[place] = next_result(former, finding.state, finding.output, when)
    return results if after == list(results) else tuple(after)


def is_change(finding: CheckFinding, result: CheckResult) -> bool:
    """True if a probe changes the check's state, or is the check's first probe.

    Only then is a command needed. A changed output alone does not need one.
    """
    return finding.state is not result.state or awaits_probe(result)


def is_repeated(
    registration: Registration, results: Results, finding: CheckFinding
) -> bool:
    """True if a TTL check's new result just repeats the stored result.

    Readers do not need to see such a result. For a passing check, it is enough that the
    state is the same. For a check in any other state, the output text must be the same
    too.
    """
    place = place_of(registration, finding.check_id)
    if place is None or not registration.checks[place].is_reported:
        return False
    former = results[place]
    is_same = finding.output == former.output and not awaits_report(former)
    is_passing = finding.state is CheckState.PASSING
    return finding.state is former.state and (is_same or is_passing)


def shown_status(
    slot: Slot, registration: Registration, results: Results
) -> tuple[Status, str, int]:
    """Return the status that readers see, its cause, and the time when it began."""
    if slot.status is Status.UNHEALTHY:
        return slot.status, slot.cause, slot.since_ms
    cause, since_ms = slot.cause, slot.since_ms
    waiting = warning = None
    for place, result in enumerate(results):
        is_reported = registration.checks[place].is_reported
        if is_reported and result.state is CheckState.FAILING:
            if not awaits_report(result):
                cause = cause_texts.of_check(cause_texts.CHECK_FAILED, result)
                return Status.UNHEALTHY, cause, result.since_ms
            waiting = waiting or result
        elif result.state is CheckState.WARNING:
            warning = warning or result
        elif is_reported and kind_of(cause) is CauseKind.REGISTERED:
            cause = cause_texts.CHECK_PASSED
        if result.since_ms > since_ms:
            since_ms = result.since_ms
    if waiting is not None:
        cause = cause_texts.of_check(cause_texts.WAITING, waiting)
        return Status.STARTING, cause, waiting.since_ms
    if slot.status is not Status.HEALTHY:
        return slot.status, slot.cause, slot.since_ms
    if warning is not None:
        cause = cause_texts.of_check(cause_texts.WARNING, warning)
        since_ms = warning.since_ms
    return slot.status, cause, since_ms


class CheckResults(Store):
    """The results of all named checks, by registration and by check id.

    Invariant: ``_owners`` is an index of ``entries``, and is rebuilt after a restore
    (I8).
    """

    def __init__(self) -> None:
        self.entries: dict[ServiceId, Results] = {}
        self._owners: dict[str, dict[ServiceId, None]] = {}
        self.bodies: dict[ServiceId, Bodies] = {}

    def of(self, service_id: str) -> tuple[CheckResult, ...]:
        """Return the results of a registration's named checks, in their order."""
        return self.entries.get(ServiceId(service_id), ())

    def bodies_of(self, service_id: str) -> Bodies:
        """Return the start of the response body of each of the failing checks.

        Each pair is the id of a check (empty if it has none) and a text. The text comes
        from the service, so it must never be copied into a cause, an event or a log.
        """
        return self.bodies.get(ServiceId(service_id), ())

    def owners(self, check_id: str) -> Iterable[ServiceId]:
        """Return the registrations that have a check with this id, newest first."""
        return reversed(self._owners.get(check_id, {}))

    def add(self, service_id: ServiceId, results: Results) -> None:
        """Add the results of a registration that has no stored results yet."""
        self.entries[service_id] = results
        for result in results:
            self._owners.setdefault(result.check_id, {})[service_id] = None

    def _load(self, service_id: ServiceId, stored: Iterable[MarkedResult]) -> None:
        """Add a registration's check results from a snapshot.

        The decoder makes every result a ``MarkedResult``. Those without the mark
        ``is_own_note`` are turned back into a plain ``CheckResult``.
        """
        results = [
            r if r.is_own_note else CheckResult(*astuple(r)[:-1]) for r in stored
        ]
        self.add(service_id, tuple(results))

    def update(self, service_id: ServiceId, results: Results) -> None:
        """Replace a registration's results with new results for the same checks."""
        self.entries[service_id] = results

    def drop(self, service_id: ServiceId) -> None:
        """Remove the results of a registration, if it has any."""
        for result in self.entries.pop(service_id, ()):
            owners = self._owners.get(result.check_id, {})
            owners.pop(service_id, None)
            if not owners:
                self._owners.pop(result.check_id, None)

    def begin(
        self,
        registration: Registration,
        former: Lease | None,
        slot: Slot | None,
        status: Status,
        cause: str,
        when: When,
    ) -> tuple[Status, str]:
        """Set a registration's first results. Return the status and cause to show."""
        service_id, before, known = registration.service_id, registration, []
        found = self.entries.get(service_id, ())
        if former is not None:
            before = former.registration
            known = [
                (check, result)
                for check, result in zip(before.checks, found, strict=True)
                # Probe results from the former address do not apply to the new one.
                if check.is_reported or slot is not None
            ]
            self.drop(service_id)
        results = first_results(registration, status, when, known)
        if results:
            self.add(service_id, results)
        if not starts_by_results(registration):
            return status, cause
        failing = failing_probes(registration, results)
        status, cause = status_by_results(failing)
        if slot is None or slot.status is not status:
            return status, cause
        were_failing = [result.check_id for result in failing_probes(before, found)]
        is_same = were_failing == [result.check_id for result in failing]
        if (
            status is Status.UNHEALTHY
            and kind_of(slot.cause) is not CauseKind.CHECK_FAILED
        ):
            is_same = False
        return status, slot.cause if is_same else cause

    def take_findings(
        self, registration: Registration, command: SetStatus, when: When
    ) -> bool:
        """Store the probe results of named checks. Return True if any has changed."""
        former = self.entries.get(registration.service_id)
        if former is None:
            return False
        results = with_findings(registration, former, command.findings, when)
        self.update(registration.service_id, results)
        return results is not former

    def sections(self) -> Iterator[Section]:
        item = tuple[ServiceId, tuple[MarkedResult, ...]]
        yield Section(
            "results", item, SchemaOf.named_checks, self.entries.items, self._load
        )
        yield of_map(
            "bodies", tuple[ServiceId, Bodies], SchemaOf.separate_instances, self.bodies
        )

    def discard(self, count: int) -> bool:
        return free(count, self.entries, self._owners, self.bodies)
