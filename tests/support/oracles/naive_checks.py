"""Named checks in the naive catalog: their results, and the status that follows."""

from msgspec.structs import replace

from registry.model import CheckFinding, CheckResult, CheckState, Status
from registry.state.catalog.instances.named_checks import MarkedResult
from tests.support.oracles.naive_memory import Entry, Health, Now

PASSING, WARNING, FAILING = CheckState.PASSING, CheckState.WARNING, CheckState.FAILING
NOT_PROBED, NOT_REPORTED = "not probed yet", "no report yet"


def _cause(word: str, result: CheckResult) -> str:
    output = " ".join(result.output.split())
    return f"{word}: {result.check_id}: {output}".removesuffix(": ")[:256]


def failing(results: dict[str, CheckResult]) -> list[str]:
    """Return the ids of the checks that fail, or have not passed yet."""
    return [check_id for check_id, one in results.items() if one.state is FAILING]


def begin(entry: Entry, now: Now) -> None:
    """Give each check of a new entry the result that its definition asks for."""
    for check in entry.registration.checks:
        results, output = entry.probes, NOT_PROBED
        if check.kind == "reported":
            results, output = entry.reports, NOT_REPORTED
        state = check.initial_state
        results[check.id] = CheckResult(
            check.id, state, output if state is FAILING else "", now.position, now.at_ms
        )


def inherit(new: dict[str, CheckResult], old: dict[str, CheckResult]) -> None:
    """Keep the old result of each check that is still there. Its timer starts again."""
    for check_id in new.keys() & old.keys():
        new[check_id] = replace(old[check_id], position=new[check_id].position)


def assume(entry: Entry, status: Status, now: Now) -> None:
    """Make the results of the probes fit a status that no probe has found."""
    found = (PASSING, "") if status is Status.HEALTHY else (FAILING, NOT_PROBED)
    for check_id in entry.probes:
        entry.probes[check_id] = CheckResult(check_id, *found, now.position, now.at_ms)


def pass_all(entry: Entry, now: Now) -> None:
    """Let each check pass, also a reported one."""
    for results in (entry.probes, entry.reports):
        for check_id in results:
            results[check_id] = CheckResult(
                check_id, PASSING, "", now.position, now.at_ms
            )


def updated(old: CheckResult, finding: CheckFinding, now: Now) -> CheckResult:
    """Return the result after a finding. A repeated failure restarts no timer."""
    new = CheckResult(
        old.check_id, finding.state, finding.output, old.position, old.since_ms
    )
    if new.state is not old.state:
        return replace(new, position=now.position, since_ms=now.at_ms)
    return new if new.state is FAILING else replace(new, position=now.position)


def probes_after(
    entry: Entry, findings: tuple[CheckFinding, ...], now: Now
) -> dict[str, CheckResult]:
    """Return the results after the leader's probes. A new output alone is not kept."""
    probes = dict(entry.probes)
    for finding in findings:
        old = entry.probes.get(finding.check_id)
        if old and (old.state is not finding.state or old.output == NOT_PROBED):
            probes[old.check_id] = updated(old, finding, now)
    return probes


def status_by_probes(entry: Entry) -> tuple[Status, str]:
    """Return the status and cause that follow from the probed checks alone."""
    status = Status.HEALTHY
    for check_id in failing(entry.probes):
        if entry.probes[check_id].output != NOT_PROBED:
            return Status.UNHEALTHY, _cause("check_failed", entry.probes[check_id])
        status = Status.STARTING
    return status, "registered"


def with_results(own: Health, entry: Entry) -> Health:
    """Return an instance's health after its reports and warnings are considered."""
    if own.status is Status.UNHEALTHY or not entry.results:
        return own
    bad = [entry.reports[check_id] for check_id in failing(entry.reports)]
    for result in bad:
        if result.output != NOT_REPORTED or isinstance(result, MarkedResult):
            cause = _cause("check_failed", result)
            return Health(Status.UNHEALTHY, cause, result.since_ms)
    if bad:
        return Health(Status.STARTING, _cause("waiting", bad[0]), bad[0].since_ms)
    if own.status is not Status.HEALTHY:
        return own
    for result in entry.results:
        if result.state is WARNING:
            return Health(Status.HEALTHY, _cause("warning", result), result.since_ms)
    cause = "check_passed" if entry.reports and own.cause == "registered" else own.cause
    return Health(Status.HEALTHY, cause, max(x.since_ms for x in (own, *entry.results)))
