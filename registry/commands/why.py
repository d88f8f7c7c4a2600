"""`registry why`: asks every replica, and says once what they agree on."""

from collections.abc import Iterator

import click

from registry.catalog.cause_wording import cause_text
from registry.client.asking.addresses import path_of
from registry.commands.all_replicas import ask_each, member_places
from registry.commands.answer import objects_in
from registry.commands.failures import Silence, WrongSetting, all_silent, silence_of
from registry.commands.findings.clients import findings_in
from registry.commands.known_names import anything_known
from registry.commands.output import address_of, is_terminal, plain, print_result
from registry.commands.replicas import parse_urls, target_options
from registry.model import CUT_OFF, REPORTED_KIND
from registry.services.client_troubles import CLUSTER_REPLACED, CODES

MAX_LINES = 60
MAX_QUERY_CHARS = 512

_PLAN = ("interval_seconds", "timeout_seconds", "failures", "successes")
_CHECKS_MATTER = ("unhealthy", "starting")


@click.command()
@click.argument("query", shell_complete=anything_known)
@target_options
def why(query: str, url: str, output: str) -> None:
    """Say why a service or an instance is listed, or not.

    QUERY is a service name, an id, HOST:PORT, a host or a machine. An id may be ours,
    or the one that a client of Consul or Eureka has sent. Every replica is asked.
    """
    if not 1 <= len(query) <= MAX_QUERY_CHARS:
        raise WrongSetting(f"QUERY must have 1 to {MAX_QUERY_CHARS} characters")
    members, token = member_places(parse_urls(url))
    found, silent = ask_each(members, path_of("why", q=query, stale=1), token)
    if not found:
        raise all_silent(silent)
    answers = {node_id: answer.fields() for node_id, answer in found.items()}
    document = {"query": query, "answers": answers, "silent": silent}
    lines = (
        line for text in merged_lines(answers, silent) for line in text.split("\n")
    )
    print_result(output, document, *lines)


def merged_lines(
    answers: dict[str, dict[str, object]], silent: dict[str, str]
) -> list[str]:
    """Merge the answers: common lines once, the others with the replicas' names."""
    sources: dict[str, list[str]] = {}
    for node_id, answer in answers.items():
        for line in dict.fromkeys(answer_lines(answer)):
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
    troubles = findings_in(answers.values())
    lines += (f"- {plain(one.text)}\n    try: {one.advice}" for one in troubles)
    for node_id, reason in silent.items():
        verb = (
            "refused" if silence_of([reason]) is Silence.REFUSED else "did not answer"
        )
        lines.append(f"{plain(node_id)} {verb}: {plain(reason)}")
    return lines


def answer_lines(answer: dict[str, object]) -> list[str]:
    """Render the answer of one replica."""
    counts = answer.get("counts")
    instances = objects_in(answer.get("instances"))
    machines = objects_in(answer.get("machines"))
    well = [i for i in instances if i.get("status") == "healthy"]
    first = list(map(_with_advice, objects_in(answer.get("outages"))))
    lines = []
    if answer.get("matched") != "nothing" and isinstance(counts, dict):
        healthy, total = plain(counts.get("healthy")), plain(counts.get("instances"))
        names = answer.get("matched") != "service" and answer.get("names")
        of = plain(names) if names else ""
        what = f"{plain(answer.get('query'))}{of and f' ({of})'}"
        out = sum(str(one.get("breaker")) in CUT_OFF for one in well)
        cut = f", {out} of them cut off by their breakers" if out else ""
        if not first or counts.get("instances") or not is_terminal():
            lines.append(f"{what}: {healthy} of {total} healthy{cut}")
        if instances and len(instances) != counts.get("instances"):
            lines.append(
                f"only {len(instances)} are shown, those with problems first; ask for"
                " an id to see another"
            )
    lines += (f"- {machine_line(machine)}" for machine in machines)
    findings, services = objects_in(answer.get("findings")), answer.get("names")
    with_service = isinstance(services, list) and len(services) > 1
    # A healthy instance with a warning has a finding, which replaces its line.
    warned = [str(f.get("text")) for f in findings if f.get("code") == "healthy"]
    for one in well:
        own = f"{address_of(one)} ({_ids(one.get('service_id'), one.get('client_id'))})"
        if not any(own in plain(text) for text in warned):
            lines.append(_healthy_line(one, _where(one, with_service=with_service)))
    for finding in findings:
        if lines and finding.get("code") == "none_healthy":
            continue  # The first line has the same counts.
        if finding.get("code") in (*CODES, CLUSTER_REPLACED):
            continue  # ``merged_lines`` judges the counts of all replicas together.
        if not first or finding.get("code") != "none_left":
            lines.append(f"- {_with_advice(finding)}")
    is_asked_for = answer.get("matched") == "registration"
    for one in instances:
        where = _where(one, with_service=with_service)
        lines += _details(one, where, is_asked_for=is_asked_for)
    for machine in machines:
        for check in objects_in(machine.get("checks")):
            if "body" in check:
                name = f"{plain(check.get('id'))} of {plain(machine.get('name'))}"
                lines.append("\n".join((f"- check {name}:", *probe_lines(check))))
    return first + lines


def _with_advice(finding: dict[str, object]) -> str:
    """One string, so that merging keeps the advice with its finding."""
    advice = finding.get("advice")
    suffix = f"\n    try: {plain(advice)}" if advice else ""
    text = plain(finding.get("text"))
    if is_terminal():  # Scripts may search a pipe for the codes of causes.
        what, after_time, cause = text.partition("Z: ")
        text = what + after_time + cause_text(cause)
    return text + suffix


def machine_line(machine: dict[str, object]) -> str:
    """Say how a machine is, and how many instances it takes off the list."""
    status = machine.get("status")
    state = "in maintenance" if status == "draining" else plain(status)
    text = f"machine {plain(machine.get('name'))} is {state}"
    if status == "healthy":
        return text
    off, count = plain(machine.get("taken_off")), plain(machine.get("instance_count"))
    return f"{text}, and takes {off} of its {count} instances off the list"


def probe_lines(probe: dict[str, object]) -> Iterator[str]:
    """Say how a check is probed, and how its last failing answer began; indented."""
    every, timeout, failures, successes = (
        f"{value:g}" if isinstance(value, float) else plain(value)
        for value in map(probe.get, _PLAN)
    )
    yield (
        f"    {plain(probe.get('kind'))} every {every} s, time-out {timeout} s;"
        f" failures to fail: {failures}, passes to recover: {successes}"
    )
    if "body" in probe:
        yield f"    it answered: {plain(probe['body'])}"


def _where(one: dict[str, object], *, with_service: bool) -> str:
    service = f"{plain(one.get('service_name'))} at " if with_service else ""
    return service + address_of(one)


def _details(
    one: dict[str, object], where: str, *, is_asked_for: bool
) -> Iterator[str]:
    """Yield an instance's other registrations, and its checks where they matter."""
    who = f"{where} ({plain(one.get('service_id'))})"
    ids, client_ids = one.get("service_ids"), one.get("client_ids")
    if isinstance(ids, list):
        known = client_ids if isinstance(client_ids, dict) else {}
        older = (_ids(i, known.get(i)) for i in ids if i != one.get("service_id"))
        yield f"- {who} also stands for older registrations: {'; '.join(older)}"
    checks_matter = is_asked_for or one.get("status") in _CHECKS_MATTER
    for probe in objects_in(one.get("probes")):
        if checks_matter or "body" in probe:
            name = f" {plain(probe['check_id'])}" if probe.get("check_id") else ""
            yield "\n".join((f"- check{name} of {who}:", *probe_lines(probe)))
    for check in objects_in(one.get("checks")):
        if checks_matter and check.get("kind") == REPORTED_KIND:
            state = f"reported by the service; it is {plain(check.get('state'))}"
            yield f"- check {plain(check.get('id'))} of {who}:\n    {state}"


def _ids(service_id: object, client_id: object) -> str:
    theirs = f", client's id {plain(client_id)}" if client_id else ""
    return plain(service_id) + theirs


def _healthy_line(one: dict[str, object], where: str) -> str:
    since = f" since {plain(one['since'])}" if one.get("since") else ""
    breaker = f", breaker {plain(one['breaker'])}" if one.get("breaker") else ""
    ids = _ids(one.get("service_id"), one.get("client_id"))
    details = f"{plain(one.get('cause'))} ({ids}{breaker})"
    if origin := one.get("origin"):
        details += f"; it comes from {plain(origin)}, by the sync {plain(one['sync'])}"
    return f"- {where} is healthy{since}: {details}"
