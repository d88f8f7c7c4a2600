"""`registry doctor`: looks at all replicas, says what is wrong and what to do.

To add a finding, write a check for it in a module of this folder, and add the check to
CHECKS. A rule about a single replica belongs in `registry.diagnosis.replica_rules`, so
that `GET /cluster` also uses it. If replicas report the problem themselves, by a code
in ``degraded``, add a row to COMPLAINTS in `registry.wire.advice` instead. All advice
is in that module, too.

Services are judged separately, in `outages` and `services` of this folder.
"""

from collections.abc import Callable, Iterator, Sequence

import click
from msgspec.structs import asdict

from registry.commands import failures
from registry.commands.asking.all_replicas import ClusterState, cluster_state
from registry.commands.asking.lists import Lists, permitted_option
from registry.commands.asking.replicas import parse_urls, target_options
from registry.commands.diagnose.doctor import (
    clients,
    clusters,
    condition,
    keys,
    limits,
    locks,
    reachability,
    read_replicas,
    security,
    syncs,
    tokens,
)
from registry.commands.diagnose.doctor.outages import OutageReport, outage_report
from registry.commands.diagnose.doctor.services import (
    ServiceNote,
    Services,
    services_of,
)
from registry.commands.look.states import say_causes
from registry.commands.printing.output import is_terminal, plain, print_json, say
from registry.diagnosis.client_troubles import CODES
from registry.diagnosis.refused_tokens import TOKEN_REFUSED
from registry.support.wording.enumerations import in_words
from registry.wire.findings import Finding

WELL = "all is well"
# The doctor's overall result if the cluster itself is well, but there are notes about
# services, clients, syncs or backups. "All is well" would then claim too much.
CLUSTER_WELL = "the cluster is well"
FOUND = failures.CommandFailed.exit_code
ALL_SILENT = (
    "start the replicas that are down. If one exits again, its log says why:"
    " `journalctl --unit service-registry` on its machine, or the log of its"
    " container. If these are not your addresses:"
    " docs/operations/on-call.md#prepare-your-terminal."
    " If all disks are lost: docs/operations/recovery.md#restore-a-snapshot"
)
# These findings are worth knowing, but the cluster is still well.
NOTES = frozenset(
    {
        *CODES,
        clients.INVALID_CHECK,
        condition.BACKUPS_STOPPED,
        condition.BEHIND_SIDECAR,
        clients.REUSED_ADDRESS,
        *keys.CODES,
        *limits.CODES,
        *locks.CODES,
        *read_replicas.NOTES,
        *syncs.CODES,
        syncs.LINK,
        TOKEN_REFUSED,
        "cpu_throttled",
        "even_voters",
        "non_members",
        "open_http",
        "outdated_name",
        "outdated_peers",
        "overload",
        "raft_key_left",
        "raft_switch_pending",
        "secrets_in_snapshots",
        "secrets_without_tokens",
        "tokens_nearly_full",
        "upgrade_pending",
    }
)
# These findings mean that a check was not possible: the cluster may or may not be well.
UNCHECKED = frozenset(
    {
        "not_asked",
        "not_reported",
        "raft_files_unchecked",
        "slow_answer",
        "stray_address",
    }
)


@click.command()
@permitted_option
@target_options
@click.pass_context
def doctor(context: click.Context, url: str, output: str, *, permitted: bool) -> None:
    """Say what is wrong with the cluster, and what to do.

    The doctor asks every replica for its own state, and how it sees the others. It does
    not read your backups; `registry snapshot inspect` does. It also shows:

    \b
    - problems of read replicas; they are notes, unless none has a feeder
    - services that are down, degraded, slow or without a healthy instance
    - unknown names that callers ask for
    - a host or zone that has most of the failures
    - Consul clients that keep making a mistake
    - registered checks that do not run, because of a mistake in them
    - instances whose checks another service at their address may answer
    - clients whose token was removed, or has expired
    - shared limits from 80 % on, and what fills them
    - sessions that can never expire
    - the age of the last backup, once regular backups have stopped
    - syncs that are stale or gone, and each link to another datacenter

    The exit code is 0 if the cluster is well, 1 if something is wrong or could not be
    checked, and 3 if no replica answers. Problems of services and syncs do not change
    the exit code.

    \b
    Examples:
      registry doctor
      registry doctor --url https://a:8100 --token-file token --ca-file ca.pem
    """
    urls, lists = parse_urls(url), Lists(output, permitted=permitted)
    try:
        state = cluster_state(urls)
    except failures.Unavailable as error:
        if not error.message.startswith(failures.Silence.OTHER):
            raise
        raise error.with_hint(ALL_SILENT) from None
    findings = findings_of(state, limits.uses_of(state, urls))
    findings += security.exposed_secrets(state, urls)
    findings += keys.endless_sessions(state, urls)
    findings += clients.client_troubles(state, urls)
    findings += syncs.sync_problems(state, urls)
    report = outage_report(state, urls)
    is_well = _verdict(state, findings) == WELL
    if output == "json":
        services = services_of(state, urls, lists, excused=report.excused)
        print_json(
            {
                "well": is_well,
                "leader": state.leader,
                "replicas": {r.node_id: r.reason or "ok" for r in state.replicas},
                "read_replicas": {r.node_id: r.reason or "ok" for r in state.readers},
                "unchecked": unchecked(state),
                "findings": [_fields(finding) for finding in findings],
                "services": services.fields() | lists.fields(),
                **report.fields(),
            }
        )
    else:
        services = services_of(
            state,
            urls,
            lists,
            report.troubled,
            report.excused,
            for_people=is_terminal(),
        )
        say_causes(report.states.described if report.states else ())
        say(*_lines(state, findings, services, report))
    if not is_well:
        context.exit(FOUND)


def _lines(
    state: ClusterState,
    findings: Sequence[Finding],
    services: Services,
    report: OutageReport,
) -> list[str]:
    answered, total = len(state.statuses), len(state.replicas)
    is_unknown = not total or reachability.may_have_leader(state)
    no_leader = "no leader is known" if is_unknown else "there is no leader"
    leader = f"{state.leader} leads" if state.leader else no_leader
    verdict = plain(_verdict(state, findings))
    of_clients = (*CODES, TOKEN_REFUSED, *syncs.CODES, *locks.CODES)
    beyond = {*of_clients, clients.INVALID_CHECK, keys.ENDLESS, *limits.CODES}
    beyond |= {condition.BACKUPS_STOPPED, condition.BEHIND_SIDECAR}
    beyond |= {clients.REUSED_ADDRESS, *read_replicas.NOTES}
    first, last = list(report.notes()), list(services.notes)
    # If the outages could not be read, add a note that says so. Skip that note if the
    # services could not be read either (``count`` is None), because ``services.notes``
    # then already says that their state is unknown.
    if report.unknown and services.count is not None:
        last.append(ServiceNote("outages_unknown", report.unknown))
    if verdict == WELL and (first or last or any(f.code in beyond for f in findings)):
        verdict = CLUSTER_WELL
    if count := report.count_text:
        is_well = verdict == CLUSTER_WELL
        verdict = f"{verdict}, but {count}" if is_well else f"{verdict}, and {count}"
    lines = [f"{verdict}: {answered} of {total} replicas answer, {leader}"]
    if state.readers:
        lines[0] += f"; read replicas: {len(state.readers)}"
    for finding in (*first, *findings, *last):
        lines.append(f"- {plain(finding.text)}")
        if isinstance(finding, ServiceNote):
            lines += [f"    {line}" for line in finding.services]
        if finding.advice:
            lines.append(f"    try: {plain(finding.advice)}")
    return lines


def _verdict(state: ClusterState, findings: Sequence[Finding]) -> str:
    codes = {finding.code for finding in findings} - NOTES
    if codes - UNCHECKED:
        return "not all is well"
    if missing := unchecked(state):
        were = "was" if len(missing) == 1 else "were"
        return f"nothing wrong found, but {in_words(missing)} {were} not asked"
    return "nothing wrong found, but not everything was checked" if codes else WELL


def _fields(finding: Finding) -> dict[str, object]:
    severity = "problem"
    if finding.code in NOTES:
        severity = "note"
    elif finding.code in UNCHECKED:
        severity = "unchecked"
    return asdict(finding) | {"severity": severity}


def unchecked(state: ClusterState) -> list[str]:
    """Return the replicas that seem to run, but whose status we did not get."""
    down = reachability.not_running(state)
    unanswered = (one.node_id for one in state.replicas if one.status is None)
    return [node_id for node_id in unanswered if node_id not in down]


def findings_of(state: ClusterState, uses: limits.Uses | None = None) -> list[Finding]:
    """Return all findings, the worst first. Findings about limits come last."""
    of_limits = list(limits.filling(state, uses or {}))
    # If we have a finding about a limit, drop the replica's own complaint about that
    # limit, which has less detail.
    said = {_subject(one) for one in of_limits}
    found = (finding for check in CHECKS for finding in check(state))
    return [one for one in found if _subject(one) not in said] + of_limits


def _subject(finding: Finding) -> tuple[str, str]:
    return finding.code, finding.text.partition(":")[0]


CHECKS: tuple[Callable[[ClusterState], Iterator[Finding]], ...] = (
    reachability.no_leader,
    read_replicas.none_fed,
    clusters.clusters,
    clusters.histories,
    reachability.silent,
    security.certificates,
    reachability.links,
    condition.complaints,
    security.tokens,
    tokens.lacking_files,
    tokens.stored_tokens,
    reachability.duplicates,
    condition.behind,
    condition.throttled,
    condition.disks,
    locks.refused_locks,
    condition.clocks,
    condition.versions,
    condition.backups,
    condition.sidecars,
    condition.consul_agents,
    security.raft_security,
    condition.partly_reachable,
    security.open_http,
    keys.open_keys,
    reachability.not_asked,
    condition.unreported,
    reachability.outdated_names,
    reachability.outdated_peers,
    reachability.non_members,
    reachability.strays,
    condition.even_voters,
    read_replicas.notes,
)
