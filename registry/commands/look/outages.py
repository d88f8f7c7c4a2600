"""Asks which services are down and who calls them, and puts the answers into words.

Most commands only add this to what they show. They must keep working if the replicas
are too old to know it, or if the token may not ask.
"""

from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import TypeVar

import msgspec
from msgspec import Struct

from registry.catalog.causes.cause_wording import without_codes
from registry.client.asking.addresses import path_of
from registry.client.asking.reasons import NOT_A_REGISTRY
from registry.commands.asking.answer import JsonAnswer
from registry.commands.asking.replicas import ask
from registry.commands.failures import CommandFailed, Unavailable
from registry.commands.printing.output import plain, say
from registry.wording.phrases import ago

# These reads only add to what a command says, so they must not hold it up for long.
READ_TIMEOUT_S = 3.0
# The most that `GET /outages` lists.
MAX_OUTAGES = 1_000
MAX_NAMED = 5
# An outage lists so many callers at most.
MAX_LISTED_CALLERS = 10
UNKNOWN = "it is unknown whether a service is down"
TOO_OLD = "this replica is too old to know {}"
NOT_FINALIZED = "{} are known only after `registry upgrade finalize`"
_REMARKS = {
    "crashing": "; it keeps crashing",
    "failed_over": "; it is failed over, but the link is not current",
}

T = TypeVar("T")


class Traffic(Struct, frozen=True):
    """The calls that clients have reported in the last minute."""

    calls_per_second: float
    error_ratio: float
    p50_ms: float | None = None
    p95_ms: float | None = None
    p99_ms: float | None = None


class Caller(Struct, frozen=True):
    """A program that asks for a service."""

    name: str
    named_by: str = ""
    address: str = ""
    services_at_address: tuple[str, ...] = ()
    ways: tuple[str, ...] = ()
    last_seen: str = ""
    traffic: Traffic | None = None


class Outage(Struct, frozen=True):
    """A service that is down."""

    service_name: str
    since: str
    reason: str
    cause: str = ""
    address: str = ""
    instances: int = 0
    callers: tuple[Caller, ...] = ()
    caller_count: int = 0
    # Empty from an older replica.
    problem: str = ""

    def lines(self, *, is_dismissed: bool = False) -> list[str]:
        """Say since when, why, and which callers it hits; the callers come last."""
        since = f"since {self.since} ({plain(ago(self.since))})"
        cause = without_codes(self.cause) or "nothing is listed"
        where = f"{self.address}: " if self.address else ""
        is_missed = (self.problem or self.reason) == "missed"
        missed = ", but callers have asked for it" if is_missed else ""
        again = _REMARKS.get(self.problem, "")
        return [
            f"{self.service_name} is down {since}{', and dismissed' * is_dismissed}",
            f"  cause: {where}{cause}{missed}{again}",
            f"  callers: {caller_names(self.callers, self.caller_count)}",
        ]


class UnknownName(Struct, frozen=True):
    """A name that callers ask for, and that no service had."""

    service_name: str
    nearest: str | None = None
    last_seen: str = ""
    callers: tuple[Caller, ...] = ()
    caller_count: int = 0

    def lines(self) -> list[str]:
        """Say which name is nearest, and which callers ask."""
        nearest = f"; the nearest name is {self.nearest}" if self.nearest else ""
        names = caller_names(self.callers, self.caller_count)
        return [
            f"{self.service_name} is asked for, but unknown{nearest}",
            f"  callers: {names} (last seen {plain(ago(self.last_seen))})",
        ]


class Together(Struct, frozen=True):
    """Many services that went down within one minute."""

    count: int
    since: str
    text: str

    @property
    def line(self) -> str:
        """The text, with the age of its time."""
        return self.text.replace(self.since, f"{self.since}, {plain(ago(self.since))}")


class Outages(Struct, frozen=True):
    """The answer to ``GET /outages``."""

    down: tuple[Outage, ...] = ()
    down_count: int = 0
    unknown_names: tuple[UnknownName, ...] = ()
    unknown_count: int = 0
    together: Together | None = None

    @property
    def names(self) -> list[str]:
        """The services that are down, newest first."""
        return [one.service_name for one in self.down]

    @property
    def count_text(self) -> str:
        """Such as "2 services are down"."""
        return services_are(self.down_count, "down")

    @property
    def headline(self) -> str:
        """One line for a view of the cluster; empty if no service is down."""
        names = some_of(self.names, self.down_count)
        return f"{self.count_text}: {names}" if self.down else ""

    def only(self, is_wanted: Callable[[str], bool]) -> "Outages":
        """Filter by name. What the answer has left out is still counted."""
        down = tuple(one for one in self.down if is_wanted(one.service_name))
        unknown = tuple(n for n in self.unknown_names if is_wanted(n.service_name))
        return Outages(
            down,
            self.down_count - len(self.down) + len(down),
            unknown,
            self.unknown_count - len(self.unknown_names) + len(unknown),
            self.together if down else None,
        )


class Called(Struct, frozen=True):
    """A service that another one asks for."""

    service_name: str
    state: str
    ways: tuple[str, ...] = ()
    last_seen: str = ""
    traffic: Traffic | None = None
    # Empty from an older replica.
    health: str = ""


class ServiceCallers(Struct, frozen=True):
    """The answer to ``GET /services/NAME/callers``."""

    state: str = ""
    outage: Outage | None = None
    nearest: str | None = None
    callers: tuple[Caller, ...] = ()
    hidden_callers: int = 0
    has_more: bool = False
    fetch_everything: tuple[Caller, ...] = ()
    calls: tuple[Called, ...] = ()
    traffic: Traffic | None = None
    notes: tuple[str, ...] = ()

    @property
    def count(self) -> int:
        """The number of callers, with those that the token may not discover."""
        return len(self.callers) + self.hidden_callers

    def outage_lines(self) -> list[str]:
        """Describe the outage; empty if there is none."""
        is_dismissed = self.state == "dismissed"
        return self.outage.lines(is_dismissed=is_dismissed) if self.outage else []


# -- asking


def ask_upgraded(
    urls: list[str], method: str, path: str, body: object = None,
    *, has: str, timeout_s: float, subject: str = "outages and callers",
) -> JsonAnswer:  # fmt: skip
    """Like `ask`, for a path that older replicas lack. Raises CommandFailed."""
    missing = HTTPStatus.NOT_FOUND
    try:
        answer = ask(
            urls, method, path, body, absent=missing, has=has, timeout_s=timeout_s
        )
    except CommandFailed as error:
        if "(upgrade_pending)" in error.message:
            raise CommandFailed(NOT_FINALIZED.format(subject), error.problem) from None
        raise
    if answer.status == missing:
        text = TOO_OLD.format(subject)
        raise CommandFailed(text, answer.document(), detail=text)
    return answer


def parsed(answer: JsonAnswer, kind: type[T]) -> T:
    """Return the body of an answer. Raises Unavailable if it has another shape."""
    try:
        return msgspec.convert(answer.body, kind)
    except msgspec.ValidationError:
        raise Unavailable(NOT_A_REGISTRY) from None


def outages_of(
    urls: list[str], limit: int = MAX_OUTAGES, timeout_s: float = READ_TIMEOUT_S
) -> Outages:
    """Ask which services are down. Raises CommandFailed."""
    path = path_of("outages", limit=limit)
    answer = ask_upgraded(urls, "GET", path, has="down", timeout_s=timeout_s)
    return parsed(answer, Outages)


def callers_of(
    urls: list[str], name: str, timeout_s: float = READ_TIMEOUT_S
) -> ServiceCallers:
    """Ask for a service's outage and callers. Without an answer, all is empty."""
    path = path_of("services", name, "callers")
    try:
        answer = ask(urls, "GET", path, has="callers", timeout_s=timeout_s)
        return parsed(answer, ServiceCallers)
    except CommandFailed:
        return ServiceCallers()


# -- words


def unknown_text(error: CommandFailed) -> str:
    """Say why `outages_of` has failed."""
    reason = error.message.partition("\n")[0]
    return f"{UNKNOWN}: {reason}"


def services_are(count: int, state: str) -> str:
    """Such as "2 services are down"."""
    return f"{count} {'service is' if count == 1 else 'services are'} {state}"


def some_of(names: Sequence[str], count: int, max_named: int = MAX_NAMED) -> str:
    """Name the first few of ``count``; ``names`` need not have them all."""
    named = names[:max_named]
    more = count - len(named)
    return ", ".join(map(plain, named)) + (f" and {more} more" if more > 0 else "")


def caller_names(callers: Sequence[Caller], count: int) -> str:
    """Name some callers; ``count`` includes those that are hidden from the token."""
    if not callers:
        return f"{count} that your token may not discover" if count else "none seen"
    names = ["the token " * (one.named_by == "token") + one.name for one in callers]
    if count <= len(names) or len(names) == MAX_LISTED_CALLERS:
        return some_of(names, count)
    return f"{some_of(names, len(names))}, and {caller_names((), count - len(names))}"


def say_problem(lines: Sequence[str], colour: str = "red", *, err: bool = True) -> None:
    """Write lines, the first in colour. On stderr they add no rows to a piped table."""
    say(*lines[:1], err=err, colour=colour)
    say(*lines[1:], err=err)
