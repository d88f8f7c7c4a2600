"""`registry why`: asks every replica, and says once what they agree on."""

import click

from registry.commands.all_replicas import ask_each, member_places
from registry.commands.answer import objects_in
from registry.commands.failures import Silence, WrongSetting, all_silent, silence_of
from registry.commands.known_names import anything_known
from registry.commands.output import address_of, plain, print_result
from registry.commands.replicas import parse_urls, path_of, target_options
from registry.model import CUT_OFF

MAX_LINES = 60
MAX_QUERY_CHARS = 512


@click.command()
@click.argument("query", shell_complete=anything_known)
@target_options
def why(query: str, url: str, output: str) -> None:
    """Say why a service or an instance is listed, or not.

    QUERY is a service name, a service id, HOST:PORT or HOST. Every replica is asked.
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
    for node_id, reason in silent.items():
        verb = (
            "refused" if silence_of([reason]) is Silence.REFUSED else "did not answer"
        )
        lines.append(f"{plain(node_id)} {verb}: {plain(reason)}")
    return lines


def answer_lines(answer: dict[str, object]) -> list[str]:
    """Render the answer of one replica."""
    counts = answer.get("counts")
    well = [
        i for i in objects_in(answer.get("instances")) if i.get("status") == "healthy"
    ]
    lines = []
    if answer.get("matched") != "nothing" and isinstance(counts, dict):
        healthy, total = plain(counts.get("healthy")), plain(counts.get("instances"))
        of = "" if answer.get("matched") == "service" else plain(answer.get("names"))
        what = f"{plain(answer.get('query'))}{of and f' ({of})'}"
        out = sum(str(one.get("breaker")) in CUT_OFF for one in well)
        cut = f", {out} of them cut off by their breakers" if out else ""
        lines.append(f"{what}: {healthy} of {total} healthy{cut}")
    lines += map(_healthy_line, well)
    for finding in objects_in(answer.get("findings")):
        if lines and finding.get("code") == "none_healthy":
            continue  # The first line has the same counts.
        # One string, so that merging keeps the advice with its finding.
        advice = finding.get("advice")
        suffix = f"\n    try: {plain(advice)}" if advice else ""
        lines.append(f"- {plain(finding.get('text'))}{suffix}")
    return lines


def _healthy_line(one: dict[str, object]) -> str:
    since = f" since {plain(one['since'])}" if one.get("since") else ""
    breaker = f", breaker {plain(one['breaker'])}" if one.get("breaker") else ""
    details = f"{plain(one.get('cause'))} ({plain(one.get('service_id'))}{breaker})"
    return f"- {address_of(one)} is healthy{since}: {details}"
