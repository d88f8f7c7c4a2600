"""Reports troubled services, lookups of unknown names, and clustered failures.

Failures are clustered if one host or zone has most of them. The doctor shows these
notes first. They do not change its exit code.
"""

import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from msgspec.structs import replace

from registry.client.asking.plain_http import ANSWER_TIMEOUT_S
from registry.commands.asking.all_replicas import ClusterState
from registry.commands.asking.answer import JsonAnswer, as_sent
from registry.commands.asking.replicas import ask
from registry.commands.diagnose.doctor.services import (
    MAX_DESCRIBED,
    MAX_LISTED,
    MAX_NAMED,
    ServiceNote,
    current_urls,
)
from registry.commands.failures import CommandFailed, Unavailable
from registry.commands.look.outages import (
    NO_OUTAGES,
    READ_TIMEOUT_S,
    ask_outages,
    down_lines,
    services_are,
    some_of,
    together_line,
    unknown_lines,
    unknown_text,
)
from registry.commands.look.states import (
    ask_states,
    causes_first,
    contact_lines,
    descriptions,
)
from registry.wire.machines import Failures, FailureSummary
from registry.wire.outages import DownService, OutageList, UnknownName
from registry.wire.states import MAX_STATES, HealthList, HealthState, ServiceHealth


@dataclass(frozen=True, slots=True)
class OutageReport:
    """The outages at one moment."""

    # None if no replica has responded.
    outages: OutageList | None = None
    # Why the outages or the states are unknown.
    unknown: str = ""
    # The response to `GET /failures`, if it has a summary.
    failures: JsonAnswer | None = None
    # The states of services; None if they are unknown, as with an older replica.
    states: HealthList | None = None
    # The JSON bodies from which ``outages`` and ``states`` were parsed, by field name.
    sent: dict[str, object] = field(default_factory=dict)

    @property
    def troubled(self) -> set[str]:
        """The names of the services that ``notes`` reports as troubled."""
        if self.states is None:
            return set(self.outages.names if self.outages else ())
        return {one.service_name for one in self.states.services if one.problems}

    @property
    def excused(self) -> set[str]:
        """The services that an operator has dismissed, or has allowed to be empty."""
        found = self.states.services if self.states else ()
        return {one.service_name for one in found if one.is_excused}

    @property
    def count_text(self) -> str:
        """A text like "2 services are down and 1 degraded"; empty if all are well."""
        down = self._count(HealthState.DOWN)
        degraded = self._count(HealthState.DEGRADED)
        if down and degraded:
            return f"{services_are(down, HealthState.DOWN)} and {degraded} degraded"
        if degraded:
            return services_are(degraded, HealthState.DEGRADED)
        return services_are(down, HealthState.DOWN) if down else ""

    def fields(self) -> dict[str, object]:
        """Return the fields for the JSON output."""
        if states := self.states:
            first = states.services[:MAX_LISTED]
            left_out = states.left_out + len(states.services) - len(first)
            slow = states.slow[:MAX_LISTED]
            states = replace(states, services=first, left_out=left_out, slow=slow)
        return {
            "outages": as_sent(self.outages, self.sent.get("outages")),
            "failure_summary": self.failures and self.failures.field("summary"),
            "states": as_sent(states, self.sent.get("states")),
        }

    def notes(self) -> Iterator[ServiceNote]:
        """Yield the notes about services, the worst first."""
        found = self.outages or NO_OUTAGES
        summary = self.failures.read(Failures).summary if self.failures else None
        place = _place_note(summary) if summary else None
        degraded = self._note(HealthState.DEGRADED)
        first = causes_first(self.states.services)[:1] if self.states else []
        is_cause = first and first[0].health == HealthState.DEGRADED
        if degraded and is_cause and self._count(HealthState.DOWN):
            yield degraded
            degraded = None
        if down := self._note(HealthState.DOWN):
            above = [together_line(found.together)] if found.together else []
            above += [f"{place.text}; try {place.advice}"] if place else []
            yield replace(down, services=(*above, *down.services))
        elif place:
            yield place
        if degraded:
            yield degraded
        if self.states and (slow := causes_first(self.states.slow)):
            count, advice = self.states.slow_count, _advice(slow[0].service_name)
            lines = _described(slow, count, _slow_lines)
            yield ServiceNote("slow", services_are(count, "slow"), advice, lines)
        if count := found.unknown_count:
            text = f"callers ask for {count} unknown name{'s' * (count != 1)}"
            advice = "correct the name in the callers, or `registry dismiss NAME`"
            lines = _described(found.unknown_names, count, unknown_lines)
            yield ServiceNote("asked_for", text, advice, lines)

    def _count(self, health: HealthState) -> int:
        if self.states is not None:
            return self.states.count(health)
        is_down = health == HealthState.DOWN
        return self.outages.down_count if self.outages and is_down else 0

    def _note(self, health: HealthState) -> ServiceNote | None:
        if not (count := self._count(health)):
            return None
        advice = "`registry services --troubled`"
        if self.states is None:
            assert self.outages is not None
            lines = _described(self.outages.down, count, down_lines)
            advice = _advice(self.outages.names[0], is_gone=True)
        else:
            found = [
                s for s in causes_first(self.states.services) if s.health == health
            ]
            lines = _of_states(found, count)
            if found:
                is_gone = health == HealthState.DOWN and not found[0].listed
                advice = _advice(found[0].service_name, is_gone=is_gone)
        return ServiceNote(health, services_are(count, health), advice, lines)


def _advice(service: str, *, is_gone: bool = False) -> str:
    name = shlex.quote(service)
    dismiss = f". If it is gone on purpose: `registry dismiss {name}`"
    return f"`registry why {name}` says what to do{dismiss * is_gone}"


def _place_note(summary: FailureSummary) -> ServiceNote:
    host = shlex.quote(summary.name)
    command = f"why {host}" if summary.by == "host" else "services --troubled"
    return ServiceNote("failures", summary.text, f"`registry {command}`")


def outage_report(state: ClusterState, named: Sequence[str]) -> OutageReport:
    """Get the outages from an up-to-date replica. ``named`` is the list in --url."""
    urls = current_urls(state, named)
    if not urls:
        return OutageReport()  # ``services_of`` adds a note that explains this.
    try:
        answer = ask_outages(urls)
        outages, sent = answer.read(OutageList), {"outages": answer.body}
    except CommandFailed as error:
        return OutageReport(unknown=unknown_text(error), failures=_failures(urls))
    states, unknown = None, ""
    try:
        answer = ask_states(urls, MAX_STATES, ANSWER_TIMEOUT_S)
        states, sent["states"] = answer.read(HealthList), answer.body
    except Unavailable as error:
        reason = error.message.partition("\n")[0]
        unknown = f"it is unknown whether a service is degraded: {reason}"
    except CommandFailed:
        pass  # Older replicas have no states of services.
    return OutageReport(outages, unknown, _failures(urls), states, sent)


def _failures(urls: list[str]) -> JsonAnswer | None:
    with suppress(CommandFailed):
        answer = ask(urls, "GET", "/failures", has="total", timeout_s=READ_TIMEOUT_S)
        if answer.read(Failures).summary:
            return answer
    return None


def _of_states(found: Sequence[ServiceHealth], count: int) -> tuple[str, ...]:
    first = descriptions(found, MAX_DESCRIBED)
    lines = [line for one in first for line in one.lines()]
    named = {name for one in first for name in (one.state.service_name, *one.alike)}
    if others := [one.service_name for one in found if one.service_name not in named]:
        lines.append(f"also {some_of(others, count - len(named), MAX_NAMED)}")
    return tuple(lines)


def _slow_lines(state: ServiceHealth) -> list[str]:
    assert state.slow is not None
    text = f"{state.service_name} is slow since {state.slow.since}: {state.slow.text}"
    return [text, *(f"  {line}" for line in contact_lines(state))]


def _described[T: (DownService, UnknownName, ServiceHealth)](
    found: Sequence[T], count: int, lines_of: Callable[[T], list[str]]
) -> tuple[str, ...]:
    lines = [line for one in found[:MAX_DESCRIBED] for line in lines_of(one)]
    if others := [one.service_name for one in found[MAX_DESCRIBED:]]:
        lines.append(f"also {some_of(others, count - MAX_DESCRIBED, MAX_NAMED)}")
    return tuple(lines)
