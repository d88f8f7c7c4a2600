"""`registry why`: asks every replica, and merges their explanations.

In a terminal, the output begins with the service's state, and groups instances with the
same cause. Scripts search the output for an instance's line, so piped output has one
line for each instance, and the state goes to stderr.
"""

import re
from collections.abc import Iterable, Iterator, Sequence

import click
from msgspec import UNSET
from msgspec.structs import replace

from registry.client.asking.addresses import path_of
from registry.commands.arguments.known_names import service_and_instance_names
from registry.commands.asking.all_replicas import (
    ask_each,
    member_places,
    with_addresses,
)
from registry.commands.asking.replicas import parse_urls, target_options
from registry.commands.diagnose.why_groups import grouped, warnings_once
from registry.commands.failures import (
    Silence,
    Unavailable,
    WrongSetting,
    all_silent,
    silence_of,
)
from registry.commands.look.outages import say_problem, some_of
from registry.commands.look.states import (
    causes_first,
    colour_of,
    descriptions,
    say_causes,
    state_lines,
    status_word,
)
from registry.commands.printing.output import (
    address_of,
    is_terminal,
    note,
    plain,
    print_json,
    say,
)
from registry.diagnosis.client_troubles import CLUSTER_REPLACED, CODES, findings_about
from registry.diagnosis.refused_tokens import TOKEN_REFUSED
from registry.model import CUT_OFF, REPORTED_KIND, CheckState
from registry.state.catalog.causes.cause_wording import cause_after_status, cause_text
from registry.state.catalog.instances.named_checks import NOT_PROBED, NOT_REPORTED
from registry.support.wording.phrases import age, latency_text
from registry.wire.advice import ADVICE
from registry.wire.explanations import (
    MAX_GONE,
    MAX_QUERY_CHARS,
    Found,
    Probe,
    Transition,
    Why,
)
from registry.wire.findings import Finding
from registry.wire.instances import NamedCheck
from registry.wire.machines import MachineCheck, MachineSummary
from registry.wire.states import HealthState, ServiceHealth

MAX_LINES = 60
# How many of the services on a host are described.
MAX_DESCRIBED = 5

_CHECKS_MATTER = ("unhealthy", "starting")
_PROTOCOLS = {"http2": ", with HTTP/2", "http+grpc": ", with HTTP/2 for gRPC"}
_AFTER_TIME = re.compile(r"(.*?Z: )(.*)")


@click.command()
@click.argument("query", shell_complete=service_and_instance_names)
@target_options
def why(query: str, url: str, output: str) -> None:
    """Say why a service or an instance is listed, or not.

    QUERY is a service name, an id, HOST:PORT, a host, a machine or a linked datacenter.
    You can give the registry's id of an instance, or the id that its Consul or Eureka
    client has sent. Every replica is asked.

    The state of a service does not change the exit code.

    \b
    Examples:
      registry why shop
      registry why 10.0.0.7:9000
      registry why @west  # the link to another datacenter
    """
    if not 1 <= len(query) <= MAX_QUERY_CHARS:
        raise WrongSetting(f"QUERY must have 1 to {MAX_QUERY_CHARS} characters")
    members, token = member_places(parse_urls(url))
    found, silent = ask_each(members, path_of("why", q=query, stale=1), token)
    if found and output == "json":
        sent = {node_id: answer.fields() for node_id, answer in found.items()}
        print_json({"query": query, "answers": sent, "silent": silent})
        return
    answers = {}
    for node_id, answer in found.items():
        try:
            answers[node_id] = answer.read(Why)
        except Unavailable as error:
            silent[node_id] = error.message
    if not answers:
        raise all_silent(silent)
    # Take the services' states from only one replica. The states cannot be merged,
    # because their texts contain ages, and these ages differ between replicas.
    newest = max(answers.values(), key=lambda a: (a.replica.index, bool(a.states)))
    states = causes_first(_states_in(newest))
    say_causes(_with_causes([newest, *answers.values()]))
    if is_terminal():
        _say_states(states, newest, with_advice=not _causes(answers))
    else:
        _note_states(states)
    silent = with_addresses(silent, members)
    lines = merged_lines(answers, silent, states if is_terminal() else ())
    for link in newest.links or ():
        lines.append(f"- {link_line(link.datacenter, link.state, link.age_seconds)}")
    say(*(line for text in lines for line in text.split("\n")))


# -- the states


def _states_in(answer: Why) -> list[ServiceHealth]:
    """Return the states that are worth showing, the worst first."""
    states, down = answer.states or [], HealthState.DOWN
    if len(states) > 1:
        states = [
            one for one in states if one.problems or one.slow or one.has_ended_drained
        ]
    return sorted(
        states, key=lambda s: (s.health != down, not s.problems, not s.caller_count)
    )


def _with_causes(answers: Iterable[Why]) -> list[ServiceHealth]:
    """From all replicas, collect the service states that have a likely cause.

    A recently started replica may not know a cause that the others know.
    """
    found: dict[str, ServiceHealth] = {}
    for one in (state for answer in answers for state in answer.states or ()):
        if one.likely_cause:
            found.setdefault(one.service_name, one)
    return list(found.values())


def _say_states(
    states: Sequence[ServiceHealth], answer: Why, *, with_advice: bool
) -> None:
    already_shown = {(address_of(one), one.cause or "") for one in answer.instances}
    already_shown |= {(address_of(one), one.cause) for one in answer.gone[:MAX_GONE]}
    first = descriptions(states, MAX_DESCRIBED)
    for one in first:
        lines = one.lines(
            already_shown=already_shown, with_advice=with_advice and len(states) == 1
        )
        lines.append(f"  last minute: {_calls_text(one.state)}")
        say_problem(lines, colour_of(one.state, one.state.traffic), err=False)
    named = {name for one in first for name in (one.state.service_name, *one.alike)}
    if others := [s.service_name for s in states if s.service_name not in named]:
        say(f"also {some_of(others, len(others))}")


def _calls_text(state: ServiceHealth) -> str:
    parts = ["no completed call was reported"]
    if calls := state.traffic:
        parts = [
            f"{calls.calls_per_second:g} calls/s",
            f"{100 * calls.error_ratio:.3g}% errors",
        ]
        parts += [f"p95 {latency_text(calls.p95_ms)}"] if calls.p95_ms else []
    if state.overdue_calls:
        parts.append(f"about {state.overdue_calls} overdue and still waiting")
    overdue = f"; a call is overdue after {latency_text(state.overdue_ms)}"
    return ", ".join(parts) + overdue * bool(state.overdue_ms)


def _note_states(states: Sequence[ServiceHealth]) -> None:
    """Print the states to stderr, so that piped stdout has only instance lines."""
    for one in states[:MAX_DESCRIBED]:
        if one.health != HealthState.HEALTHY or one.slow:
            note(*state_lines(one, with_advice=True))


# -- the findings


def merged_lines(
    answers: dict[str, Why], silent: dict[str, str], said: Sequence[ServiceHealth] = ()
) -> list[str]:
    """Merge the replicas' responses into lines.

    A line on which all replicas agree appears once. Any other line gets the names of
    the replicas that sent it. ``said`` are the service states that were already
    printed. Their content is not repeated.
    """
    sources: dict[str, list[str]] = {}
    for node_id, answer in answers.items():
        for line in dict.fromkeys(answer_lines(answer, said)):
            sources.setdefault(line, []).append(node_id)
    agreed = [line for line, by in sources.items() if len(by) == len(answers)]
    differing = [
        f"only {plain(by)}: {line.removeprefix('- ')}"
        for line, by in sources.items()
        if len(by) < len(answers)
    ]
    lines = [*agreed[:MAX_LINES], *differing[:MAX_LINES]]
    if len(sources) > len(lines):
        lines.append(f"and {len(sources) - len(lines)} more lines: --output json")
    at = next((n for n, line in enumerate(lines) if line.startswith("- ")), len(lines))
    lines[at:at] = _causes(answers)
    if is_terminal():
        found = (f for one in answers.values() for f in _printable(one.findings))
        warned = warnings_once(one for one in found if one.code == "warned")
        lines += (f"- {text}" for text in warned)
    counted = (t for one in answers.values() for t in one.client_troubles or ())
    troubles = findings_about(counted)
    lines += (f"- {plain(one.text)}\n    try: {one.advice}" for one in troubles)
    for node_id, reason in silent.items():
        verb = (
            "refused" if silence_of([reason]) is Silence.REFUSED else "did not answer"
        )
        lines.append(f"{plain(node_id)} {verb}: {plain(reason)}")
    return lines


def _causes(answers: dict[str, Why]) -> list[str]:
    """Return a "cause" line for each token that a replica has refused.

    A refused token is known only to the replica that received the heartbeat with that
    token. So we collect these findings from all replicas.
    """
    found = _printable(f for one in answers.values() for f in one.findings)
    causes = (f"- cause: {_with_advice(f)}" for f in found if f.code == TOKEN_REFUSED)
    return list(dict.fromkeys(causes))


def answer_lines(answer: Why, said: Sequence[ServiceHealth] = ()) -> list[str]:
    """Render one replica's response.

    ``said`` are the states that were already printed.
    """
    instances, machines = answer.instances, answer.machines
    outages = _printable(answer.outages or ())
    # Skip the outages of services whose state was already printed. The text of an
    # outage begins with the name of its service.
    names = {one.service_name for one in said}
    lines = [
        _with_advice(_reworded(one, ()) if is_terminal() else one)
        for one in outages
        if one.text.partition(" ")[0] not in names or one.code == "asked_for"
    ]
    counts = list(
        _count_lines(answer, has_states=bool(said), has_outages=bool(outages))
    )
    # Leave out the findings about clients here. ``merged_lines`` collects them from all
    # replicas, and prints them together.
    known = {*CODES, CLUSTER_REPLACED, TOKEN_REFUSED}
    if counts or machines or said:
        known.add("none_healthy")
    if outages:
        known.add("none_left")
    findings = [f for f in _printable(answer.findings) if f.code not in known]
    with_service = len(answer.names) > 1
    healthy = list(_healthy(instances, findings, with_service=with_service))
    represented: set[str] = set()
    about = [*(Finding("machine", machine_line(m)) for m in machines), *healthy]
    if is_terminal():
        findings, represented = _condensed(answer, [*findings, *about], said)
    else:
        findings = about + findings
    lines += (*counts, *(f"- {_with_advice(one)}" for one in findings))
    is_asked_for = answer.matched == "registration"
    for one in instances:
        where = _where(one, with_service=with_service)
        lines += _older_registrations(one, where)
        if where not in represented:
            lines += _checks(one, where, is_asked_for=is_asked_for)
    for machine in machines:
        for check in machine.checks:
            if check.body is not UNSET:
                name = f"{plain(check.id)} of {plain(machine.name)}"
                lines.append("\n".join((f"- check {name}:", *probe_lines(check))))
    return lines


def _printable(findings: Iterable[Finding]) -> list[Finding]:
    return [replace(one, text=plain(one.text)) for one in findings]


def _count_lines(answer: Why, *, has_states: bool, has_outages: bool) -> Iterator[str]:
    counts, matched = answer.counts, answer.matched
    if matched in ("nothing", "link"):
        return
    instances, total = answer.instances, counts.instances
    what = plain(answer.query)
    if matched != "service" and (names := answer.names):
        what += f" ({plain(some_of(names, len(names)) if is_terminal() else names)})"
    out = sum(status_word(i.status, i.cause, i.breaker) == "cut off" for i in instances)
    more = f", {out} of them cut off by their breakers" if out else ""
    is_known = (has_states and matched == "service") or (
        not total and (has_states or has_outages)
    )
    if not (is_known and is_terminal()):
        yield f"{what}: {counts.healthy} of {total} healthy{more}"
    if instances and len(instances) != total:
        yield (
            f"only {len(instances)} are shown, those with problems first; ask for"
            " an id to see another"
        )
    if len(answer.gone) > MAX_GONE and is_terminal():
        yield f"of the instances that are gone, only the last {MAX_GONE} are shown"


def _healthy(
    instances: Sequence[Found], findings: Sequence[Finding], *, with_service: bool
) -> Iterator[Finding]:
    """Yield a line for each healthy instance, unless a finding is shown instead."""
    warned = [one.text for one in findings if one.code == "healthy"]
    for one in instances:
        own = f"{address_of(one)} ({_ids(one.service_id, one.client_id)})"
        is_shown = is_terminal() and one.breaker in CUT_OFF
        is_shown = is_shown or any(own in text for text in warned)
        if one.status == "healthy" and not is_shown:
            where = _where(one, with_service=with_service)
            yield Finding("healthy", _healthy_line(one, where))


def _condensed(
    answer: Why, findings: Sequence[Finding], said: Sequence[ServiceHealth]
) -> tuple[list[Finding], set[str]]:
    """Remove repeated facts, and group similar findings, for a terminal.

    Returns the findings, and the instances that were merged into a group. These
    instances no longer have a line of their own.
    """
    is_service = answer.matched == "service"
    problems = {p.code for state in said for p in state.problems} if is_service else ()
    held = {one.advice for one in findings if one.code == "draining"}
    kept = []
    for one in findings:
        is_repeated = {
            "none_left": bool(said) and one.advice == ADVICE["none_left"],
            "panic": "cut_off" in problems,
            "unrouted": "unrouted" in problems,
            "failed_over": "failed_over" in problems,
            "policy_failover": any(n in one.text for s in said for n in s.notes),
            # A "warned" finding would always be a repetition, because ``merged_lines``
            # prints the warnings of all replicas together.
            "warned": True,
            "machine": answer.matched != "host",
            "machine_draining": one.advice in held,
        }
        if not is_repeated.get(one.code):
            kept.append(_reworded(one, said))
    registrations: list[Found | Transition] = [*answer.instances, *answer.gone]
    if answer.matched == "registration":
        registrations = []  # The user asked for one registration, so do not group.
    kept, represented = grouped(kept, registrations)
    advised: set[str] = set()
    for place, one in enumerate(kept):
        kept[place] = replace(one, advice="" if one.advice in advised else one.advice)
        advised.add(one.advice)
    return kept, represented


def _reworded(finding: Finding, said: Sequence[ServiceHealth]) -> Finding:
    """Reword a finding so that it uses the same words as the printed states.

    This also removes the internal code from the cause that the finding quotes. ``said``
    are the service states that were already printed.
    """
    if not (found := _AFTER_TIME.fullmatch(finding.text)):
        return finding
    what, cause, advice = found[1], cause_text(found[2]), finding.advice
    if finding.code in ("draining", "unhealthy"):
        word = status_word(finding.code, found[2].split("; it ")[0])
        what = what.replace(f" is {finding.code} since", f" is {word} since")
        cause = cause_after_status(found[2])
    if (
        finding.code in ("expired", "gone")
        and said
        and not any(s.problems or s.listed for s in said)
    ):
        advice = ""  # The service is empty on purpose.
    return Finding(finding.code, what + cause, advice)


def _with_advice(finding: Finding) -> str:
    """Return a finding's text, followed by its advice on a second line.

    The two form one string, so that they stay together when the lines of all replicas
    are merged.
    """
    suffix = f"\n    try: {plain(finding.advice)}" if finding.advice else ""
    return finding.text + suffix


def machine_line(machine: MachineSummary) -> str:
    """Describe a machine's status, and how many instances it takes off the list."""
    status = machine.status
    state = "in maintenance" if status == "draining" else plain(status)
    text = f"machine {plain(machine.name)} is {state}"
    if status == "healthy":
        return text
    off, count = machine.taken_off, machine.instance_count
    return f"{text}, and takes {off} of its {count} instances off the list"


def link_line(datacenter: str, state: str, age_s: float) -> str:
    """Describe a datacenter link's state and delay, from `/why` or `/syncs`."""
    text = f"the link to {plain(datacenter)} is {plain(state)}"
    return f"{text}: its list was last confirmed {age(age_s * 1000)}"


def check_words(check: NamedCheck) -> str:
    """Describe a named check's state.

    A check that has no result yet is not described as failing.
    """
    if check.state != CheckState.FAILING:
        return f"is {plain(check.state)}"
    is_new = check.output in (NOT_REPORTED, NOT_PROBED)
    return "is waiting for its first result" if is_new else "has failed"


def probe_lines(probe: Probe | MachineCheck) -> Iterator[str]:
    """Yield indented lines with a check's settings and its last failing response."""
    every, timeout = (
        f"{seconds:g}" if seconds is not UNSET else "-"
        for seconds in (probe.interval_seconds, probe.timeout_seconds)
    )
    yield (
        f"    {plain(probe.kind)} every {every} s, time-out {timeout} s; failures to"
        f" fail: {plain(probe.failures)}, passes to recover: {plain(probe.successes)}"
    )
    if probe.body is not UNSET:
        yield f"    it answered: {plain(probe.body)}"


def _where(one: Found, *, with_service: bool) -> str:
    service = f"{plain(one.service_name)} at " if with_service else ""
    return service + address_of(one)


def _older_registrations(one: Found, where: str) -> Iterator[str]:
    who = f"{where} ({plain(one.service_id)})"
    if ids := one.service_ids:
        known = one.client_ids or {}
        older = (_ids(i, known.get(i)) for i in ids if i != one.service_id)
        yield f"- {who} also stands for older registrations: {'; '.join(older)}"


def _checks(one: Found, where: str, *, is_asked_for: bool) -> Iterator[str]:
    """Yield an instance's checks if they matter.

    They matter if the instance is unhealthy or starting, or if the user asked about
    this instance. A probed check with a stored response body is yielded in any case.
    """
    who = f"{where} ({plain(one.service_id)})"
    checks_matter = is_asked_for or one.status in _CHECKS_MATTER
    for probe in one.probes or ():
        if checks_matter or probe.body is not UNSET:
            name = f" {plain(probe.check_id)}" if probe.check_id else ""
            yield "\n".join((f"- check{name} of {who}:", *probe_lines(probe)))
    if is_terminal() and not is_asked_for:
        # Skip the TTL checks, because a TTL check that does not pass is already shown
        # as a finding.
        return
    for check in one.checks or ():
        if checks_matter and check.kind == REPORTED_KIND:
            state = f"TTL check, sent by the service; it {check_words(check)}"
            yield f"- check {plain(check.id)} of {who}:\n    {state}"


def _ids(service_id: object, client_id: object) -> str:
    theirs = f", client's id {plain(client_id)}" if client_id else ""
    return plain(service_id) + theirs


def _healthy_line(one: Found, where: str) -> str:
    since = f" since {plain(one.since)}" if one.since else ""
    breaker = f", breaker {plain(one.breaker)}" if one.breaker else ""
    ids = _ids(one.service_id, one.client_id)
    details = f"{plain(one.cause)} ({ids}{breaker})"
    protocol = _PROTOCOLS.get(one.app_protocol or "", "")
    if is_terminal() and (protocol or one.scheme == "https"):
        details += f"; called by {plain(one.scheme)}{protocol}"
    if there := one.datacenter:
        details += f"; it comes from the datacenter {plain(there)}"
    elif origin := one.origin:
        details += f"; it comes from {plain(origin)}, by the sync {plain(one.sync)}"
    if one.elected:
        details += "; it is the elected leader"
    return f"{where} is healthy{since}: {details}"
