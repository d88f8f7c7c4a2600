"""The tables and sentences of `registry canary`."""

from collections.abc import Iterator

from registry.commands.arguments import login_files
from registry.commands.change.canary.rollout import HOW_TO_REPORT, duration, shortage
from registry.commands.look.outages import some_of
from registry.commands.printing.output import is_terminal, note, print_table
from registry.state.catalog.policies.policy_history import ReleasePhase
from registry.support.wording.enumerations import listed
from registry.support.wording.phrases import age
from registry.wire.traffic import ServiceTraffic, VersionTraffic, VersionVerdict

COLUMNS = ("version", "instances", "share", "calls", "errors", "p95", "verdict")
INSTANCE_COLUMNS = ("address", "version", "calls", "errors", "p95")
PROTOCOLS = {"consul": "Consul", "eureka": "Eureka", "dns": "DNS"}
MAX_NAMED = 5
CANNOT_UNLIST = "--unlist needs replicas of 0.5.0, and `registry upgrade finalize`"
USE_UNLIST = "a rollback protects them only with --unlist"
NO_REPORTS = (
    f"no caller has reported a call in the last minute; for a verdict, {HOW_TO_REPORT}"
)


def print_versions(traffic: ServiceTraffic) -> None:
    """Write a row for each version, and the reason for each verdict."""
    rows = [
        (
            one.version,
            _instances(one),
            f"{_pct(one)}%",
            one.calls,
            _share(one.errors, one.calls),
            _latency(one.p95_ms),
            one.verdict.replace("_", " "),
        )
        for one in traffic.versions
    ]
    print_table(COLUMNS, rows, keep_empty=True)
    if traffic.versions_left_out:
        note(f"{traffic.versions_left_out} more versions are not shown")
    if any(one.traffic for one in traffic.versions):
        for one in traffic.versions:
            note(f"{_name(one.version)}: {one.reason}", *_basis(one))


def _basis(one: VersionTraffic) -> Iterator[str]:
    if one.calls and one.period_seconds:
        yield f"  its row covers {duration(one.period_seconds)}: {metrics_text(one)}"
    if one.calls and one.compared:
        yield f"  compared, by first tries: {', '.join(one.compared)}"
    yield from (f"  {text}" for text in one.not_compared if text not in one.reason)


def print_instances(traffic: ServiceTraffic) -> None:
    """Write a row for each instance that had calls in the last minute."""
    rows = [
        (
            one.address,
            one.version,
            one.calls,
            _share(one.errors, one.calls),
            _latency(one.traffic.p95_ms),
        )
        for one in traffic.instances
    ]
    print_table(INSTANCE_COLUMNS, rows, keep_empty=True)
    for one in [one for one in traffic.instances if one.given_up][:MAX_NAMED]:
        note(f"{one.address}: {_share(one.given_up, one.calls)} of its calls given up")
    if traffic.instances_left_out:
        note(f"{traffic.instances_left_out} instances with fewer errors are not shown")


def metrics_text(one: VersionTraffic) -> str:
    """Format a text like "120 calls, 2 failed, 9 given up, p95 14ms"."""
    p95 = "" if one.p95_ms is None else f", p95 {_latency(one.p95_ms)}"
    kinds = {"given up": one.given_up, "with 4xx": one.client_errors}
    more = "".join(f", {count:,} {kind}" for kind, count in kinds.items() if count)
    calls = f"{one.calls:,} call{'s' * (one.calls != 1)}"
    return f"{calls}, {one.errors:,} failed{more}{p95}"


def not_judged(one: VersionTraffic) -> list[str]:
    """List the aspects of a version that could not be compared for its verdict."""
    if one.verdict == VersionVerdict.GOOD and not one.compared:
        what = "4xx answers" if one.p95_ms else "speed and 4xx answers"
        return [f"{what} were not judged, and the replica is older than 0.5.0"]
    return one.not_compared


def overload(needed: int, pct: float, own: VersionTraffic) -> Iterator[str]:
    """Warn if a version has fewer instances than its share needs."""
    if 0 < own.listed < needed:
        needs = shortage(needed, pct, own)
        yield f"{own.version} may be overloaded, as it needs {needs}"


def release_line(traffic: ServiceTraffic, *, with_age: bool = False) -> str:
    """Describe the state of the release in one line."""
    name, canary = traffic.service_name, traffic.canary
    if canary is None:
        return f"{name} has no canary"
    state = {
        ReleasePhase.RUNNING: f"gets {canary.pct:g} % of the calls",
        ReleasePhase.PROMOTED: "is promoted",
        ReleasePhase.ROLLED_BACK: "is rolled back",
    }.get(canary.phase, f"is {canary.phase}")
    age_s = canary.step_age_seconds
    when = "by a split in its policy" if age_s is None else age(age_s * 1000)
    return f"{name} {canary.version} {state}{f' ({when})' * with_age}"


def warnings(traffic: ServiceTraffic) -> Iterator[str]:
    """Yield warnings about anything that keeps the release from working as intended."""
    canary = traffic.canary
    has_ended = canary is not None and canary.phase != ReleasePhase.RUNNING
    if any(one.remote for one in traffic.versions):
        yield "the calls fail over to another datacenter, and count for no verdict"
    elif not has_ended and not any(one.traffic for one in traffic.versions):
        yield NO_REPORTS
    if canary is not None and canary.phase != ReleasePhase.ROLLED_BACK:
        own = traffic.of(canary.version)
        if own.share_pct > round(canary.pct, 3):
            yield f"{own.version} gets more than its share: {shares_line(traffic)}"
        elif not (own.listed or own.share_pct):
            yield f"{own.version} has no listed instance, so the others take its calls"
        if own.verdict == VersionVerdict.WORSE:
            undo = command_line(traffic.service_name, own.version, "--abort")
            yield f"{own.version} does worse than the others; to roll back: {undo}"
        if canary.phase == ReleasePhase.PROMOTED and own.listed:
            yield from _later_versions(traffic, own)
    yield from unsteered_calls(traffic)


def _later_versions(traffic: ServiceTraffic, promoted: VersionTraffic) -> Iterator[str]:
    later = [v for v in traffic.versions if v.version and v.share_pct and v != promoted]
    for one in later[:MAX_NAMED]:
        limit = command_line(traffic.service_name, one.version, "10")
        yield (
            f"{one.version} came later, and gets {_pct(one)} % of the calls by its"
            f" instances; to make it a canary: {limit}"
        )


def shares_line(traffic: ServiceTraffic) -> str:
    """Say which versions get the calls."""
    shares = [
        f"{_name(one.version)} ({_pct(one)} %)"
        for one in traffic.versions
        if one.share_pct
    ]
    return f"calls go to {listed(shares, MAX_NAMED) if shares else 'no version'}"


def failed_rollback(traffic: ServiceTraffic) -> str:
    """Return a message if a rolled-back canary still gets calls, or else ""."""
    canary, name = traffic.canary, traffic.service_name
    if canary is None or not (own := traffic.of(canary.version)).share_pct:
        return ""
    return (
        f"{name} {own.version} is retired, but still gets {_pct(own)} % of the calls,"
        " as no other version can take them"
        "\n  it loses them once another one is listed; see:"
        f" {login_files.command_line('why', name)}"
    )


def failed_unlisting(traffic: ServiceTraffic) -> str:
    """Return a warning if the canary is still listed; otherwise ""."""
    if traffic.canary is None or traffic.canary.version in traffic.unlisted:
        return ""
    if not traffic.can_unlist:
        return f"it is NOT unlisted, so stop or drain its instances: {CANNOT_UNLIST}"
    return f"it is NOT unlisted; run: {_unlist_line(traffic, traffic.canary.version)}"


def _unlist_line(traffic: ServiceTraffic, version: str) -> str:
    return command_line(traffic.service_name, version, "--abort", "--unlist")


def _unlisted(traffic: ServiceTraffic) -> Iterator[str]:
    for version, count in traffic.unlisted.items():
        text = f"{version} has {count} unlisted instance{'s' * (count != 1)}"
        if spared := traffic.of(version).listed:
            roles = ", ".join(traffic.spared_for)
            text += f", and {spared} still listed, as no other version serves {roles}"
        if count or spared:
            yield text


def relisted(before: ServiceTraffic, after: ServiceTraffic) -> Iterator[str]:
    """Warn if instances that a rollback had unlisted are listed again."""
    for version, count in before.unlisted.items():
        if count and version not in after.unlisted:
            some = f"{count} earlier instance{'s' * (count != 1)}"
            yield f"{version} is listed again, with {some}; stop any broken one"


def unsteered_calls(traffic: ServiceTraffic) -> Iterator[str]:
    """Yield warnings about calls that bypass the split, and about unlisted versions."""
    yield from _unlisted(traffic)
    if matched := [
        _name(v.version) for v in traffic.versions if v.has_only_matched_calls
    ]:
        yield (
            f"routes with a match still send calls to {listed(matched, MAX_NAMED)}; to"
            " change that: "
            + login_files.command_line("policy", traffic.service_name, "edit")
        )
    yield from _ignoring_callers(traffic)


def _ignoring_callers(traffic: ServiceTraffic) -> Iterator[str]:
    """Name the callers that ignore the split, and say which versions they reach."""
    if not (count := traffic.callers_without_policies_count):
        return
    names = [
        f"{one.name} ({PROTOCOLS.get(one.protocol, one.protocol)}"
        f"{', if it calls this service' * one.fetches_everything})"
        for one in traffic.callers_without_policies
    ]
    which = some_of(names, count) if names else f"{count} that you may not discover"
    if traffic.canary is None or traffic.canary.phase == ReleasePhase.RUNNING:
        effect = "get each version at its share of the instances"
    else:
        retired = [_name(one.version) for one in traffic.retired]
        if not retired:
            return
        effect = f"reach {listed(retired, MAX_NAMED)} until you stop those instances"
    yield f"these callers ignore policies, and {effect}: {which}"
    if (canary := traffic.canary) and traffic.can_unlist and failed_unlisting(traffic):
        if canary.phase == ReleasePhase.RUNNING:
            yield USE_UNLIST
        elif canary.phase == ReleasePhase.ROLLED_BACK:
            yield f"to protect them: {_unlist_line(traffic, canary.version)}"


def command_line(*arguments: str) -> str:
    """Build a `registry canary` command for the user to copy."""
    return login_files.command_line("canary", *arguments)


def _name(version: str) -> str:
    return version or "(no version)"


def _pct(one: VersionTraffic) -> str:
    return f"{round(one.share_pct, 1):g}"


def _instances(one: VersionTraffic) -> int | str:
    # Show remote instances separately only in a terminal: scripts expect this cell to
    # be `N` or `N/M`.
    remote = one.remote if is_terminal() else 0
    own = one.instances - remote
    here = own if one.listed == own else f"{one.listed}/{own}"
    return f"{here} + {remote} remote" if remote else here


def _share(errors: int, calls: int) -> str | None:
    if not calls:
        return None
    return "<0.1%" if 0 < errors / calls < 0.001 else f"{errors / calls:.1%}"


def _latency(ms: float | None) -> str | None:
    return None if ms is None else f"{ms:.10g}ms"
