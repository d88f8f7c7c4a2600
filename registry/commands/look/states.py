"""Asks for the states of services, and lays them out. Only the replicas judge.

Older replicas know no states, and a token may not be allowed to ask. Commands then show
what `outages` knows.
"""

import re
from collections import Counter
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from registry.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.catalog.causes.cause_wording import (
    cause_after_status,
    cause_text,
    without_codes,
)
from registry.client.asking.addresses import path_of
from registry.commands.failures import CommandFailed, Unavailable
from registry.commands.look.outages import (
    MAX_NAMED,
    READ_TIMEOUT_S,
    UNKNOWN,
    Caller,
    Together,
    ask_upgraded,
    caller_names,
    outages_of,
    parsed,
    say_problem,
    services_are,
    some_of,
)
from registry.commands.printing.output import is_terminal, plain
from registry.model import CUT_OFF, Status
from registry.wording.phrases import ago

# The most that `GET /states` lists.
MAX_STATES = 5_000
# If so many services get equal problems within this time, only the first is described.
MIN_ALIKE, ALIKE_WITHIN_S = 5, 60
DOWN, DEGRADED, HEALTHY = "down", "degraded", "healthy"
COLOURS = {DOWN: "red", DEGRADED: "yellow", HEALTHY: "green"}

# The drain behind a service's cause may be over. `problems.js` has the same table.
_IN_THE_PAST = (
    (
        re.compile(r"^(machine \S+) is (?=in maintenance)"),
        r"it was drained while \1 was ",
    ),
    (re.compile(r"^(?=drained\b|in maintenance\b)"), "it was "),
)


class Problem(Struct, frozen=True):
    """One thing that is wrong. ``cause`` is that of the instance at ``address``."""

    code: str
    text: str
    since: str | None = None
    cause: str = ""
    cause_kind: str = ""
    address: str = ""
    advice: str = ""


class LastChange(Struct, frozen=True):
    """What happened last to a service that lists no instance, and is not down."""

    at: str
    cause: str
    cause_kind: str = ""
    address: str = ""


class State(Struct, frozen=True):
    """The answer to ``GET /services/NAME/state``."""

    service_name: str
    health: str
    summary: str = ""
    since: str | None = None
    problems: tuple[Problem, ...] = ()
    last_change: LastChange | None = None
    listed: int = 0
    unhealthy: int = 0
    cut_off: int = 0
    starting: int = 0
    drained: int = 0
    lost: int = 0
    expected: int | None = None
    expected_by: str | None = None
    callers: tuple[Caller, ...] = ()
    caller_count: int = 0
    owner: str = ""
    runbook: str = ""
    can_dismiss: bool = False
    notes: tuple[str, ...] = ()
    failed_over_to: str | None = None

    @property
    def colour(self) -> str:
        """The colour of its first line."""
        return COLOURS.get(self.health, "")

    @property
    def label(self) -> str:
        """Its name in a list of services."""
        there = self.failed_over_to
        if not there:
            return self.service_name
        is_broken = self.health == DOWN and self.problems[0].code == "failed_over"
        link = ", but the link is not current" if is_broken else ""
        return f"{self.service_name} (failed over to {there}{link})"

    @property
    def others(self) -> int:
        """The number of its instances that are registered, but not listed."""
        return self.unhealthy + self.cut_off + self.starting + self.drained

    @property
    def is_excused(self) -> bool:
        """True if an operator has accepted that it lists no instance."""
        return self.health == "dismissed" or (self.expected == 0 and not self.problems)

    @property
    def has_ended_drained(self) -> bool:
        """True if its last instance has ended during a drain or a maintenance."""
        kind = self.last_change.cause_kind if self.last_change else ""
        return kind == CauseKind.DRAINED and not self.others

    @property
    def headline(self) -> str:
        """Such as "shop is degraded since …: 1 listed of 3 expected"."""
        since = f" since {self.since} ({plain(ago(self.since))})" if self.since else ""
        return f"{self.service_name} is {self.health}{since}: {self.summary}"

    @property
    def details(self) -> str:
        """Its problems, or else its last change, for one cell of a table."""
        parts = [
            self.summary if p.code == "too_few" else _joined(p.text, _cause(p.cause))
            for p in self.problems
        ]
        if not parts:
            change = self.last_change
            cause = cause_after_status(change.cause) if change else ""
            if change and not self.drained:
                cause = _cause(change.cause)
            parts.append(_joined(self.summary, cause))
        return "; ".join(parts)

    def lines(
        self,
        *,
        with_callers: bool = True,
        with_advice: bool = False,
        told: Container[tuple[str, str]] = (),
    ) -> list[str]:
        """Describe it, without the addresses and causes that are ``told`` elsewhere."""
        lines = []
        for one in self.problems:
            is_told = (one.address, one.cause) in told
            if is_told and one.code == "unhealthy":
                continue  # The headline has the number.
            lines.append(f"problem: {one.text}")
            if one.cause and not is_told:
                lines.append(f"  cause: {_joined(one.address, _cause(one.cause))}")
            if with_advice and one.advice:
                lines.append(f"  try: {one.advice}")
        change = self.last_change
        if change and (change.address, change.cause) not in told:
            what = _joined(change.address, _cause(change.cause))
            lines.append(f"cause: {what} ({plain(ago(change.at))})")
        if (
            with_callers
            and self.problems
            and (self.caller_count or self.health == DOWN)
        ):
            lines.append(f"callers: {caller_names(self.callers, self.caller_count)}")
        lines += (*self.contacts(), *(f"note: {text}" for text in self.notes))
        return [self.headline, *(f"  {line}" for line in lines)]

    def contacts(self) -> Iterator[str]:
        """Yield the owner and the runbook of a service that has a problem."""
        for label, text in (("owner", self.owner), ("runbook", self.runbook)):
            if text and self.problems:
                yield f"{label}: {text}"


class States(Struct, frozen=True):
    """The answer to ``GET /states``: the services that are not healthy, worst first."""

    services: tuple[State, ...] = ()
    left_out: int = 0
    counts: dict[str, int] = field(default_factory=dict)
    together: Together | None = None

    def having(self, health: str) -> list[State]:
        """Return the listed services that are in this state."""
        return [one for one in self.services if one.health == health]

    def headline(self, health: str) -> str:
        """Count the services in this state, and name the first; empty if none is."""
        count = self.counts.get(health, 0)
        names = some_of([one.label for one in self.having(health)], count)
        has_names = bool(self.having(health))
        return _joined(services_are(count, health), names * has_names) if count else ""

    def only(self, is_wanted: Callable[[str], bool]) -> "States":
        """Filter by name. What the answer has left out is still counted."""
        counts, kept = dict(self.counts), []
        for one in self.services:
            if is_wanted(one.service_name):
                kept.append(one)
            else:
                counts[one.health] = counts.get(one.health, 1) - 1
        together = self.together if counts.get(DOWN) else None
        return replace(self, services=tuple(kept), counts=counts, together=together)


# -- asking


def ask_states(urls: list[str], limit: int, timeout_s: float) -> States:
    """Ask which services are not healthy. Raises CommandFailed."""
    path = path_of("states", limit=limit)
    answer = ask_upgraded(urls, "GET", path, has="counts", timeout_s=timeout_s)
    return parsed(answer, States)


def state_of(
    urls: list[str],
    name: str,
    timeout_s: float = READ_TIMEOUT_S,
    *,
    consistent: bool = False,
) -> State | None:
    """Ask for the state of a service; None if there is no answer."""
    path = path_of("services", name, "state", consistent="true" if consistent else None)
    with suppress(CommandFailed):
        answer = ask_upgraded(urls, "GET", path, has="health", timeout_s=timeout_s)
        return parsed(answer, State)
    return None


class Headline(NamedTuple):
    """A line about all services, for a view of the cluster."""

    text: str = ""
    colour: str = "red"


NO_HEADLINE = Headline()


class Headlines:
    """Asks again and again which services have problems.

    It does not repeat a refused question, which would fill the replica's log.
    """

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._questions = [self._of_states, self._of_outages]

    def ask(self, urls: list[str]) -> Headline:
        """Return the line; it is empty if there is nothing to say."""
        while urls and self._questions:
            try:
                return self._questions[0](urls)
            except Unavailable:
                return Headline(UNKNOWN)
            except CommandFailed:
                del self._questions[0]
        return NO_HEADLINE

    def _of_states(self, urls: list[str]) -> Headline:
        found = ask_states(urls, 2 * MAX_NAMED, self._timeout_s)
        down, degraded = found.headline(DOWN), found.headline(DEGRADED)
        # The whole text would push the rest of the line off the screen.
        group = found.together
        together = (
            f"{group.count} services went down within one minute" if group else ""
        )
        text = "; ".join(filter(None, (together, down, degraded)))
        return Headline(text, COLOURS[DOWN if down else DEGRADED])

    def _of_outages(self, urls: list[str]) -> Headline:
        return Headline(outages_of(urls, MAX_NAMED, self._timeout_s).headline)


# -- words


class Description(NamedTuple):
    """A service that is described, and the names of those with the same problems."""

    state: State
    alike: list[str]

    def lines(
        self, *, with_advice: bool = False, told: Container[tuple[str, str]] = ()
    ) -> list[str]:
        """Describe the service, and name some of the others."""
        lines = self.state.lines(with_advice=with_advice, told=told)
        if self.alike:
            names = some_of(self.alike, len(self.alike))
            lines.append(f"  for the same reason: {names}")
        return lines


def descriptions(states: Sequence[State], limit: int) -> list[Description]:
    """Choose the first services to describe, so that one cause cannot hide others.

    A service stands only for others with its owner and runbook. Each cause gets a place
    before any gets a second one for another owner.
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


def _incidents(states: Sequence[State]) -> dict[str, object]:
    """Give equal keys to the services that had the same trouble within one minute."""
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


def _began_s(state: State) -> float:
    """Return 0 if the time is not known."""
    at = state.since or (state.last_change.at if state.last_change else "")
    with suppress(ValueError):
        return datetime.fromisoformat(at).timestamp()
    return 0


def say_state(state: State, *, with_callers: bool = True) -> None:
    """Describe a service above a command's result; in a pipe, on stderr."""
    lines = state.lines(with_callers=with_callers)
    say_problem(lines, state.colour, err=not is_terminal())


def status_word(instance: Mapping[str, object]) -> str:
    """Return the status of an instance in the words of a state's summary."""
    status, kind = instance.get("status"), kind_of(str(instance.get("cause") or ""))
    if status == Status.DRAINING or kind is CauseKind.ENDING_AT_SOURCE:
        return "drained"
    if status == Status.HEALTHY and instance.get("breaker") in CUT_OFF:
        return "cut off"
    return "starting" if kind is CauseKind.STARTING_AT_SOURCE else plain(status)


def _likeness(state: State) -> object:
    change = state.last_change and state.last_change.cause
    return state.health, change, *((one.text, one.cause) for one in state.problems)


def _cause(cause: str) -> str:
    text = cause_text(cause)
    for pattern, words in _IN_THE_PAST:
        if pattern.match(text):
            return pattern.sub(words, text)
    return text if is_terminal() else without_codes(cause)


def _joined(*parts: str) -> str:
    return ": ".join(filter(None, parts))
