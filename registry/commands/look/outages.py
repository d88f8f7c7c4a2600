"""Fetches and formats the services that are down, and their callers.

For most commands this is only extra information. Those commands must keep working if
the replicas are too old to provide it, or if the token lacks the permission.
"""

from collections.abc import Sequence
from http import HTTPStatus

from registry.client.asking.addresses import path_of
from registry.commands.asking.answer import JsonAnswer
from registry.commands.asking.replicas import ask, ask_upgraded
from registry.commands.failures import CommandFailed
from registry.commands.printing.output import plain, say
from registry.state.catalog.causes.cause_wording import without_codes
from registry.support.wording.phrases import ago
from registry.wire.outages import (
    MAX_OUTAGES,
    DownService,
    OutageList,
    ServiceCallers,
    UnknownName,
)
from registry.wire.states import MAX_NAMED_CALLERS, Caller, Together

# The timeout for fetching outages and callers. They are only extra information, so they
# must not hold up a command for long.
READ_TIMEOUT_S = 3.0
MAX_NAMED = 5
UNKNOWN = "it is unknown whether a service is down"
NO_OUTAGES = OutageList([], 0, [], 0, None)
# A fallback response. It parses into a ``ServiceCallers`` whose fields are all empty,
# even ``state``.
NO_CALLERS = JsonAnswer(HTTPStatus.OK, {"notes": []})
_REMARKS = {
    "crashing": "; it keeps crashing",
    "failed_over": "; it is failed over, but the link is not current",
}


# -- requests


def ask_outages(
    urls: list[str], limit: int = MAX_OUTAGES, timeout_s: float = READ_TIMEOUT_S
) -> JsonAnswer:
    """Ask for the ``OutageList``. Raises CommandFailed."""
    path = path_of("outages", limit=limit)
    return ask_upgraded(urls, "GET", path, has="down", timeout_s=timeout_s)


def ask_callers(
    urls: list[str], name: str, timeout_s: float = READ_TIMEOUT_S
) -> JsonAnswer:
    """Fetch the ``ServiceCallers``. Returns NO_CALLERS after any failure."""
    path = path_of("services", name, "callers")
    try:
        answer = ask(urls, "GET", path, has="callers", timeout_s=timeout_s)
        answer.read(ServiceCallers)
    except CommandFailed:
        return NO_CALLERS
    return answer


def callers_of(
    urls: list[str], name: str, timeout_s: float = READ_TIMEOUT_S
) -> ServiceCallers:
    """Fetch a service's outage and callers. After a failure, all fields are empty."""
    return ask_callers(urls, name, timeout_s).read(ServiceCallers)


# -- formatting


def down_lines(down: DownService, *, is_dismissed: bool = False) -> list[str]:
    """Describe an outage's start and cause. The last line names the callers."""
    since = f"since {down.since} ({plain(ago(down.since))})"
    cause = without_codes(down.cause) or "nothing is listed"
    where = f"{down.address}: " if down.address else ""
    is_missed = (down.problem or down.reason) == "missed"
    missed = ", but callers have asked for it" if is_missed else ""
    again = _REMARKS.get(down.problem, "")
    return [
        f"{down.service_name} is down {since}{', and dismissed' * is_dismissed}",
        f"  cause: {where}{cause}{missed}{again}",
        f"  callers: {caller_names(down.callers, down.caller_count)}",
    ]


def outage_lines(found: ServiceCallers) -> list[str]:
    """Describe the outage; empty if there is none."""
    is_dismissed = found.state == "dismissed"
    return down_lines(found.outage, is_dismissed=is_dismissed) if found.outage else []


def unknown_lines(asked: UnknownName) -> list[str]:
    """Describe an unknown name, with its callers and the most similar known name."""
    nearest = f"; the nearest name is {asked.nearest}" if asked.nearest else ""
    names = caller_names(asked.callers, asked.caller_count)
    return [
        f"{asked.service_name} is asked for, but unknown{nearest}",
        f"  callers: {names} (last seen {plain(ago(asked.last_seen))})",
    ]


def together_line(group: Together) -> str:
    """Say that many services went down together, and how long ago."""
    return group.text.replace(group.since, f"{group.since}, {plain(ago(group.since))}")


def unknown_text(error: CommandFailed) -> str:
    """Say why `ask_outages` has failed."""
    reason = error.message.partition("\n")[0]
    return f"{UNKNOWN}: {reason}"


def services_are(count: int, state: str) -> str:
    """Format a text like "2 services are down"."""
    return f"{count} {'service is' if count == 1 else 'services are'} {state}"


def some_of(names: Sequence[str], count: int, max_named: int = MAX_NAMED) -> str:
    """List the first few names, then "and N more". ``count`` is the total number."""
    named = names[:max_named]
    more = count - len(named)
    return ", ".join(map(plain, named)) + (f" and {more} more" if more > 0 else "")


def caller_names(callers: Sequence[Caller], count: int) -> str:
    """Name some callers.

    ``count`` is the total, including the callers that the token may not see.
    """
    if not callers:
        return f"{count} that your token may not discover" if count else "none seen"
    names = ["the token " * (one.named_by == "token") + one.name for one in callers]
    if count <= len(names) or len(names) == MAX_NAMED_CALLERS:
        return some_of(names, count)
    return f"{some_of(names, len(names))}, and {caller_names((), count - len(names))}"


def say_problem(lines: Sequence[str], colour: str = "red", *, err: bool = True) -> None:
    """Print lines, the first in colour.

    The lines go to stderr by default, so that they add no rows to a piped table.
    """
    say(*lines[:1], err=err, colour=colour)
    say(*lines[1:], err=err)
