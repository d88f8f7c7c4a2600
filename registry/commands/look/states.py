"""Fetches and formats the states of services, which the replicas compute.

Older replicas have no states, and a token may lack the permission to read them.
Commands then fall back on the `outages` module.
"""

import shlex
from collections import Counter
from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from typing import NamedTuple

from registry.client.asking.addresses import path_of
from registry.commands.asking.answer import JsonAnswer
from registry.commands.asking.replicas import ask_upgraded
from registry.commands.failures import CommandFailed, Unavailable
from registry.commands.look.outages import (
    MAX_NAMED,
    READ_TIMEOUT_S,
    UNKNOWN,
    ask_outages,
    caller_names,
    say_problem,
    services_are,
    some_of,
)
from registry.commands.printing.output import is_terminal, plain
from registry.model import CUT_OFF, Status
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.causes.cause_wording import (
    cause_after_status,
    cause_text,
    in_the_past,
    without_codes,
)
from registry.support.wording.phrases import MANY_ERRORS, ago
from registry.wire.advice import ADVICE
from registry.wire.outages import OutageList
from registry.wire.states import HealthList, HealthState, LikelyCause, ServiceHealth
from registry.wire.traffic import Traffic

# If at least MIN_ALIKE services get the same problems within ALIKE_WITHIN_S, only the
# first of these services is described. The others are only named.
MIN_ALIKE, ALIKE_WITHIN_S = 5, 60
# The maximum number of likely causes to show. The causes that affect the most services
# come first.
MAX_CAUSES = 5
COLOURS = {"down": "red", "degraded": "yellow", "healthy": "green"}


# -- requests


def ask_states(urls: list[str], limit: int, timeout_s: float) -> JsonAnswer:
    """Ask for the ``HealthList``. Raises CommandFailed."""
    path = path_of("states", limit=limit)
    return ask_upgraded(urls, "GET", path, has="counts", timeout_s=timeout_s)


def state_of(
    urls: list[str],
    name: str,
    timeout_s: float = READ_TIMEOUT_S,
    *,
    consistent: bool = False,
) -> ServiceHealth | None:
    """Fetch the state of a service; None if the request fails."""
    path = path_of("services", name, "state", consistent="true" if consistent else None)
    with suppress(CommandFailed):
        answer = ask_upgraded(urls, "GET", path, has="health", timeout_s=timeout_s)
        return answer.read(ServiceHealth)
    return None


class Headline(NamedTuple):
    """A one-line summary of the services with problems, and its colour.

    `registry status` and `registry dev` show it with the state of the cluster.
    """

    text: str = ""
    colour: str = "red"


NO_HEADLINE = Headline()


class Headlines:
    """Polls for a one-line summary of the services with problems.

    Once a replica has refused a request, later polls skip that request, because
    repeating it would fill the replica's log.
    """

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._questions = [self._of_states, self._of_outages]

    def ask(self, urls: list[str]) -> Headline:
        """Return the headline; it is empty if there is nothing to say."""
        while urls and self._questions:
            try:
                return self._questions[0](urls)
            except Unavailable:
                return Headline(UNKNOWN)
            except CommandFailed:
                del self._questions[0]
        return NO_HEADLINE

    def _of_states(self, urls: list[str]) -> Headline:
        found = ask_states(urls, 2 * MAX_NAMED, self._timeout_s).read(HealthList)
        down = count_line(found, HealthState.DOWN)
        degraded = count_line(found, HealthState.DEGRADED)
        # Use a short text, as ``group.text`` would push the rest of the line off the
        # screen.
        group = found.together
        together = (
            f"{group.count} services went down within one minute" if group else ""
        )
        text = "; ".join(filter(None, (together, down, degraded)))
        return Headline(text, COLOURS["down" if down else "degraded"])

    def _of_outages(self, urls: list[str]) -> Headline:
        found = ask_outages(urls, MAX_NAMED, self._timeout_s).read(OutageList)
        down = services_are(found.down_count, HealthState.DOWN)
        names = some_of(found.names, found.down_count)
        return Headline(f"{down}: {names}" if found.down else "")


# -- formatting


def colour_of(state: ServiceHealth, traffic: Traffic | None = None) -> str:
    """Return a service's headline colour, which is never green if many calls fail."""
    colour = COLOURS.get(HealthState.DEGRADED if state.slow else state.health, "")
    has_many_errors = traffic and traffic.error_ratio >= MANY_ERRORS
    return "" if colour == "green" and has_many_errors else colour


def headline_of(state: ServiceHealth) -> str:
    """Format a text like "shop is degraded since …: 1 listed of 3 expected"."""
    since = f" since {state.since} ({plain(ago(state.since))})" if state.since else ""
    but = ", but slow" if state.slow and not state.problems else ""
    return f"{state.service_name} is {state.health}{since}{but}: {state.summary}"


def details_of(state: ServiceHealth) -> str:
    """Describe a service's problems for a table cell.

    If the service has no problem, describe its last change instead.
    """
    parts = [
        state.summary if p.code == "too_few" else _joined(p.text, _cause(p.cause))
        for p in state.problems
    ]
    if not parts:
        change = state.last_change
        cause = cause_after_status(change.cause) if change else ""
        if change and not state.drained:
            cause = _cause(change.cause)
        parts.append(_joined(state.summary, cause))
    return "; ".join([*parts, f"slow: {state.slow.text}"] if state.slow else parts)


def state_lines(
    state: ServiceHealth,
    *,
    with_callers: bool = True,
    with_advice: bool = False,
    already_shown: Container[tuple[str, str]] = (),
) -> list[str]:
    """Return lines that describe a service's state and its problems.

    ``already_shown`` holds the causes that the command has already printed, as pairs of
    an instance's address and the cause. These causes are not repeated.
    """
    lines = []
    for one in state.problems:
        is_shown = (one.address, one.cause) in already_shown
        if is_shown and one.code == "unhealthy":
            continue  # The headline already counts the unhealthy instances.
        detail = f" ({one.detail})" if one.detail and is_terminal() else ""
        lines.append(f"problem: {one.text}{detail}")
        if one.cause and not is_shown:
            lines.append(f"  cause: {_joined(one.address, _cause(one.cause))}")
        if with_advice and one.advice:
            lines.append(f"  try: {one.advice}")
    if slow := state.slow:
        lines.append(f"slow since {slow.since}: {slow.text}")
        advice = ADVICE["service_slow"].format(service=shlex.quote(state.service_name))
        lines += [f"  try: {advice}"] * with_advice
    change = state.last_change
    if change and (change.address, change.cause) not in already_shown:
        what = _joined(change.address, _cause(change.cause))
        lines.append(f"cause: {what} ({plain(ago(change.at))})")
    if (
        with_callers
        and state.problems
        and (state.caller_count or state.health == HealthState.DOWN)
    ):
        lines.append(f"callers: {caller_names(state.callers, state.caller_count)}")
    lines += (*contact_lines(state), *(f"note: {text}" for text in state.notes))
    return [headline_of(state), *(f"  {line}" for line in lines)]


def contact_lines(state: ServiceHealth) -> Iterator[str]:
    """Yield the owner and the runbook of a service that has a problem, or is slow."""
    for label, text in (("owner", state.owner), ("runbook", state.runbook)):
        if text and (state.problems or state.slow):
            yield f"{label}: {text}"


def count_line(states: HealthList, health: HealthState) -> str:
    """Count the services in this state, and name the first few; '' if none."""
    count, labels = states.count(health), list(map(_label, states.having(health)))
    names = some_of(labels, count) if labels else ""
    return _joined(services_are(count, health), names) if count else ""


def _label(state: ServiceHealth) -> str:
    there = state.failed_over_to
    if not there:
        # If the problem is that calls fail, mention that, because all the service's
        # instances may look healthy.
        calls_fail = bool(state.problems) and state.problems[0].code == "calls_fail"
        cause = " (calls fail or hang)" if calls_fail and is_terminal() else ""
        return state.service_name + cause
    is_broken = (
        state.health == HealthState.DOWN and state.problems[0].code == "failed_over"
    )
    link = ", but the link is not current" if is_broken else ""
    return f"{state.service_name} (failed over to {there}{link})"


def say_causes(states: Sequence[ServiceHealth]) -> None:
    """Print the likely causes of these states. With piped output, use stderr."""
    victims: dict[str, list[tuple[ServiceHealth, LikelyCause]]] = {}
    for one in states:
        if cause := one.likely_cause:
            victims.setdefault(cause.service_name, []).append((one, cause))
    for found in sorted(victims.values(), key=len, reverse=True)[:MAX_CAUSES]:
        (_, cause), *others = sorted(found, key=lambda pair: len(pair[1].chain))
        lines = [cause.text]
        if cause.change:
            lines.append(f"  just before: {cause.change}")
        if names := [one.service_name for one, _ in others]:
            lines.append(f"  also affected: {some_of(names, len(names))}")
        if cause.service_name:
            command = "canary" if cause.version else "why"
            lines.append(
                f"  try: `registry {command} {shlex.quote(cause.service_name)}`"
            )
        say_problem(lines, err=not is_terminal())


def causes_first(states: Sequence[ServiceHealth]) -> list[ServiceHealth]:
    """Put first the services that probably cause other services' problems.

    This applies only in a terminal. Piped output keeps the original order.
    """
    causes = {one.likely_cause.service_name for one in states if one.likely_cause}
    if not is_terminal():
        return list(states)
    return sorted(states, key=lambda one: one.service_name not in causes)


class Description(NamedTuple):
    """A service to describe, and the names of other services with the same problems."""

    state: ServiceHealth
    alike: list[str]

    def lines(
        self,
        *,
        with_advice: bool = False,
        already_shown: Container[tuple[str, str]] = (),
    ) -> list[str]:
        """Describe the service, and name some other services with the same problems."""
        lines = state_lines(
            self.state, with_advice=with_advice, already_shown=already_shown
        )
        if self.alike:
            names = some_of(self.alike, len(self.alike))
            lines.append(f"  for the same reason: {names}")
        return lines


def descriptions(states: Sequence[ServiceHealth], limit: int) -> list[Description]:
    """Choose which services to describe, in at most ``limit`` descriptions.

    Services whose problems have the same cause share one description, but only if they
    also have the same owner and runbook. So one cause can have many descriptions, which
    must not crowd out the other causes. We therefore first take one description for
    each cause. If that leaves room, we add the further descriptions of those causes.
    """
    incidents = _incidents(states)
    sizes = Counter(incidents.values())
    chosen: dict[object, Description] = {}
    firsts: dict[object, object] = {}
    for one in states:
        incident = incidents.get(one.service_name)
        cause = incident if sizes[incident] >= MIN_ALIKE else one.service_name
        key = (cause, one.owner, one.runbook)
        firsts.setdefault(cause, key)
        if key in chosen:
            chosen[key].alike.append(one.service_name)
        else:
            chosen[key] = Description(one, [])
    wanted = set(list(dict.fromkeys((*firsts.values(), *chosen)))[:limit])
    return [one for key, one in chosen.items() if key in wanted]


def _incidents(states: Sequence[ServiceHealth]) -> dict[str, object]:
    """Map each service's name to a value that identifies its incident.

    Services get the same value if they have the same problems, and these problems began
    within one minute of each other.
    """
    times = ((_began_s(one), one) for one in states)
    began: dict[object, float] = {}
    incidents: dict[str, object] = {}
    for at_s, one in sorted(times, key=lambda pair: pair[0]):
        if at_s:
            likeness = _likeness(one)
            if at_s > began.get(likeness, 0) + ALIKE_WITHIN_S:
                began[likeness] = at_s
            incidents[one.service_name] = (likeness, began[likeness])
    return incidents


def _began_s(state: ServiceHealth) -> float:
    """Return the Unix time at which the state began, or 0 if it is not known."""
    at = state.since or (state.last_change.at if state.last_change else "")
    with suppress(ValueError):
        return datetime.fromisoformat(at).timestamp()
    return 0


def say_state(
    state: ServiceHealth, *, with_callers: bool = True, traffic: Traffic | None = None
) -> None:
    """Describe a service above a command's result. With piped output, use stderr."""
    say_causes([state])
    lines = state_lines(state, with_callers=with_callers)
    say_problem(lines, colour_of(state, traffic), err=not is_terminal())


def status_word(status: str, cause: object, breaker: object = None) -> str:
    """Return the display word for an instance's status, such as "drained"."""
    kind = kind_of(str(cause or ""))
    if status == Status.DRAINING or kind is CauseKind.ENDING_AT_SOURCE:
        return "drained"
    if status == Status.HEALTHY and breaker in CUT_OFF:
        return "cut off"
    return "starting" if kind is CauseKind.STARTING_AT_SOURCE else plain(status)


def _likeness(state: ServiceHealth) -> object:
    change = state.last_change and state.last_change.cause
    return state.health, change, *((one.text, one.cause) for one in state.problems)


def _cause(cause: str) -> str:
    text = cause_text(cause)
    past = in_the_past(text)
    return past if past != text or is_terminal() else without_codes(cause)


def _joined(*parts: str) -> str:
    return ": ".join(filter(None, parts))
