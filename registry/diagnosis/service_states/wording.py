"""Describes a service's state in words, for the console, the commands and `why`."""

import shlex

from registry.diagnosis.service_states.verdict import Problem, ServiceVerdict
from registry.discovery.reach import reach_of
from registry.state.catalog.causes.cause_kinds import LOSSES, CauseKind, kind_of
from registry.state.catalog.outages.outage_kinds import Reason, ServiceState
from registry.state.catalog.policies.policy import Route, Subset
from registry.state.catalog.policies.subsets import subsets_of
from registry.state.catalog.views import Catalog
from registry.support.wording.phrases import age, error_text
from registry.wire.advice import ADVICE
from registry.wire.states import HealthState, ProblemCode

# Appended to a crash's text. Without this note, the cause "lease expired" would suggest
# a network fault.
_RESTARTED = (
    "; the program ended without deregistering, and another registration took its place"
)
_HANG = ": they hang until their callers give up"


def summary_of(verdict: ServiceVerdict, lost_ago_ms: int) -> str:
    """Count the instances, as in "1 listed, 1 lost 3 min ago"."""
    tally, expectation = verdict.tally, verdict.expectation
    parts = [f"{tally.listed or 'none'} listed"]
    if expectation and expectation.instances:
        counted = tally.listed - verdict.retired
        parts[0] = f"{counted or 'none'} listed of {expectation.instances} expected"
        if verdict.retired:
            parts.append(f"{verdict.retired} more rolled back or retired")
    if there := verdict.failed_over_to:
        parts[0] = f"failed over to {there}, {verdict.stand_ins} listed from there"
    others = {
        "unhealthy": tally.unhealthy,
        "cut off": tally.cut_off,
        "starting": tally.starting,
        "drained": tally.drained,
    }
    here = " here" * bool(there)
    parts += [f"{count} {word}{here}" for word, count in others.items() if count]
    if (tally.listed or there) and verdict.lacks_leader:
        parts.append("no leader")
    if tally.lost:
        last = ", the last" if tally.lost > 1 else ""
        parts.append(f"{tally.lost} lost{here}{last} {age(max(0, lost_ago_ms))}")
    if expectation and not expectation.instances and not tally.listed:
        parts.append("may be empty")
    return ", ".join(parts)


def text_of(problem: Problem, verdict: ServiceVerdict, catalog: Catalog) -> str:
    """Say what is wrong, but leave out the problem's cause and address."""
    count, is_down = problem.count, _is_outage(problem, verdict)
    some = "1 instance is" if count == 1 else f"{count} instances are"
    match problem.code:
        case ProblemCode.WORSE_VERSION:
            if not problem.version:
                return f"its instances without a version do worse: {problem.reason}"
            return f"version {problem.version} does worse: {problem.reason}"
        case ProblemCode.CRASHING:
            is_lost = kind_of(problem.cause) in LOSSES
            does = "keeps crashing" + ("" if is_lost else " or turning unhealthy")
            seen = _RESTARTED * _is_restarted(problem, verdict, catalog)
            if is_down:
                return f"it {does}: {count} outages in a row{seen}"
            return f"an instance {does}: {count} times in a row{seen}"
        case ProblemCode.LOST:
            if is_down:
                return "its last instance was lost"
            return f"{some} lost, and not replaced"
        case ProblemCode.UNHEALTHY:
            return "no instance is healthy" if is_down else f"{some} unhealthy"
        case ProblemCode.MISSED:
            if there := verdict.failed_over_to:
                text = f"the filters of callers match no instance from {there}"
                return f"{text}; the tag leader never fails over"
            return "callers keep asking for it, and get no instance"
        case ProblemCode.UNROUTED:
            assert problem.route is not None
            return _of_route(problem.route, is_down=is_down)
        case ProblemCode.CUT_OFF:
            if verdict.tally.cut_off:
                return f"{some} cut off by a breaker"
            text = "breakers have opened for all instances"
            taker = reach_of(catalog, verdict.name).taken_by
            if taker in ("", verdict.name):
                return f"{text}, so all stay in use"
            return f"{text}, so callers that follow policies use {taker}"
        case ProblemCode.TOO_FEW:
            text = "fewer instances are listed than expected"
            note = "; rolled-back and retired versions do not count"
            return text + note if verdict.retired else text
        case ProblemCode.NO_LEADER:
            return "it holds elections, but has no leader"
        case ProblemCode.CALLS_FAIL:
            calls = verdict.calls
            if is_down:
                how = _HANG * calls.mostly_hang
                is_here = reach_of(catalog, verdict.name).taken_by == verdict.name
                if is_here and not verdict.failed_over_to:
                    text = "instances are listed, but nearly all reported calls fail"
                    return text + how
                text = "its failover takes the calls, but nearly all of them fail there"
                return text + how
            text = f"{100 * calls.bad / calls.total:.0f} % of the reported calls fail"
            return text + " or hang" * bool(calls.hung)
        case ProblemCode.FAILED_OVER:
            text = f"failed over to {verdict.failed_over_to}: {_trouble_here(verdict)}"
            risk = "; the link is not current, so the instances from there may be dead"
            return text + risk * verdict.is_outdated


def detail_of(problem: Problem, verdict: ServiceVerdict, catalog: Catalog) -> str:
    """For a CALLS_FAIL problem, return a text that names the most common error.

    This text is separate from the problem's main text (``text_of``), because scripts
    may rely on the wording of the main text.
    """
    is_own = reach_of(catalog, verdict.name).taken_by in ("", verdict.name)
    error = (
        is_own and problem.code is ProblemCode.CALLS_FAIL and verdict.calls.commonest
    )
    return f"most often: {error_text(error)}" if error else ""


def _is_outage(problem: Problem, verdict: ServiceVerdict) -> bool:
    """True if this is the problem that makes the service count as down."""
    return verdict.health is HealthState.DOWN and problem == verdict.problems[0]


def _trouble_here(verdict: ServiceVerdict) -> str:
    outage = verdict.outage
    if verdict.tally.cut_off:
        return "breakers have cut off its instances here"
    if outage is None:
        return "it has no instance here"
    if outage.state is not ServiceState.DOWN or outage.reason is Reason.MISSED:
        return "no instance is listed here"
    if outage.reason is Reason.ENDED:
        return "its last instance here was lost"
    return "no instance here is healthy"


def advice_of(problem: Problem, verdict: ServiceVerdict) -> str:
    """Return the advice for a problem."""
    is_gone = problem.code in (ProblemCode.LOST, ProblemCode.MISSED)
    key = "empty" if is_gone and _is_outage(problem, verdict) else problem.code.value
    if problem.code is ProblemCode.FAILED_OVER and verdict.is_outdated:
        key = "link_outdated"
    if problem.code is ProblemCode.CALLS_FAIL and _is_outage(problem, verdict):
        is_here = verdict.tally.listed or verdict.tally.cut_off
        key = "all_calls_fail" if is_here else "calls_fail_there"
    advice = ADVICE[f"service_{key}"]
    if problem.code is ProblemCode.CALLS_FAIL and verdict.calls.mostly_hang:
        advice += f". {ADVICE['service_may_wait']}"
    return advice.format(service=shlex.quote(verdict.name))


def _is_restarted(problem: Problem, verdict: ServiceVerdict, catalog: Catalog) -> bool:
    """True if a service's crashes were real restarts, and not network failures.

    Both make a lease expire. But after a mere network failure, a late heartbeat revives
    the registration. So the result is True if the problem's cause is an expired lease,
    and no registration of the service was revived since the problem began.
    """
    if kind_of(problem.cause) is not CauseKind.LEASE_EXPIRED:
        return False
    return not any(
        line.at_ms >= problem.since_ms and kind_of(line.cause) is CauseKind.REVIVED
        for line in catalog.history.of(verdict.name)
    )


def _of_route(route: Route, *, is_down: bool) -> str:
    wanted = " or ".join(dict.fromkeys(map(_of_subset, subsets_of(route))))
    if not wanted:
        return "it lists no instance, and calls reach none of its policy's failover"
    conditions = " and ".join(f"{name}={value}" for name, value in route.match.items())
    calls = f"calls with {conditions}" if conditions else "calls"
    text = f"its policy sends {calls} to {wanted}, but no such instance is listed"
    if is_down:
        return f"{text}, so callers that follow policies get none"
    return text if conditions else f"{text}, so they fail over"


def _of_subset(subset: Subset) -> str:
    parts = [f"version {subset.version}"] if subset.version else []
    parts += [f"zone {subset.zone}"] if subset.zone else []
    parts += [f"tag {tag}" for tag in subset.tags]
    parts += [f"{key}={value}" for key, value in subset.metadata.items()]
    return " and ".join(parts)
