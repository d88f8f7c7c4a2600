"""Services that are down, unknown names that are asked for, and where failures gather.

The doctor shows these first. They do not change its exit code.
"""

import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from registry.commands.all_replicas import ClusterState
from registry.commands.failures import CommandFailed
from registry.commands.findings.services import (
    MAX_DESCRIBED,
    MAX_NAMED,
    ServiceNote,
    current_urls,
)
from registry.commands.outages import (
    READ_TIMEOUT_S,
    Outage,
    Outages,
    UnknownName,
    outages_of,
    some_of,
    unknown_text,
)
from registry.commands.replicas import ask


@dataclass(frozen=True, slots=True)
class OutageReport:
    """The outages at one moment."""

    # None: unknown.
    outages: Outages | None = None
    # Why a replica has not told them.
    unknown: str = ""
    # The ``summary`` of `GET /failures`.
    summary: dict[str, object] | None = None

    def fields(self) -> dict[str, object]:
        """Return the fields for the JSON output."""
        outages = msgspec.to_builtins(self.outages)
        return {"outages": outages, "failure_summary": self.summary}

    def notes(self) -> Iterator[ServiceNote]:
        """Yield what is known, the worst first."""
        found = self.outages or Outages()
        place = _place_note(self.summary) if self.summary else None
        if found.down:
            name = shlex.quote(found.names[0])
            advice = (
                f"`registry why {name}` says what to do. If it is gone on purpose:"
                f" `registry dismiss {name}`"
            )
            lines = _described(found.down, found.down_count)
            if place:
                lines = (f"{place.text}; try {place.advice}", *lines)
            yield ServiceNote("down", found.count_text, advice, lines)
        elif place:
            yield place
        if count := found.unknown_count:
            text = f"callers ask for {count} unknown name{'s' * (count != 1)}"
            advice = "correct the name in the callers, or `registry dismiss NAME`"
            lines = _described(found.unknown_names, count)
            yield ServiceNote("asked_for", text, advice, lines)


def _place_note(summary: dict[str, object]) -> ServiceNote:
    host = shlex.quote(str(summary.get("name")))
    command = f"why {host}" if summary.get("by") == "host" else "services --troubled"
    return ServiceNote("failures", str(summary.get("text")), f"`registry {command}`")


def outage_report(state: ClusterState, named: Sequence[str]) -> OutageReport:
    """Ask a replica whose list is up to date; ``named`` are the user's addresses."""
    urls = current_urls(state, named)
    if not urls:
        return OutageReport()  # The note on services says why.
    try:
        return OutageReport(outages_of(urls), summary=_summary(urls))
    except CommandFailed as error:
        return OutageReport(unknown=unknown_text(error), summary=_summary(urls))


def _summary(urls: list[str]) -> dict[str, object] | None:
    with suppress(CommandFailed):
        answer = ask(urls, "GET", "/failures", has="total", timeout_s=READ_TIMEOUT_S)
        if isinstance(summary := answer.field("summary"), dict):
            return summary
    return None


def _described(found: Sequence[Outage | UnknownName], count: int) -> tuple[str, ...]:
    lines = [line for one in found[:MAX_DESCRIBED] for line in one.lines()]
    if others := [one.service_name for one in found[MAX_DESCRIBED:]]:
        lines.append(f"also {some_of(others, count - MAX_DESCRIBED, MAX_NAMED)}")
    return tuple(lines)
