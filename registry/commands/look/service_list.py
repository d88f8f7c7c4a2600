"""`registry services` without a name: all services, those with problems first.

A terminal shows the services' states. Piped output has the same columns as in earlier
releases, and the problems go to stderr. A terminal also gets that older format if the
replicas are too old to report states.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from registry.client.asking.plain_http import ANSWER_TIMEOUT_S
from registry.commands.asking.answer import as_sent, read_as
from registry.commands.asking.lists import Lists
from registry.commands.failures import CommandFailed
from registry.commands.look.outages import (
    NO_OUTAGES,
    ask_outages,
    down_lines,
    say_problem,
    together_line,
    unknown_lines,
    unknown_text,
)
from registry.commands.look.states import (
    COLOURS,
    ask_states,
    causes_first,
    colour_of,
    count_line,
    descriptions,
    details_of,
    say_causes,
)
from registry.commands.printing.output import (
    is_terminal,
    note,
    print_json,
    print_rows,
    print_table,
    say,
)
from registry.errors import NotPermitted
from registry.model import CUT_OFF
from registry.support.names.remote_names import is_remote
from registry.wire.instances import ServiceCounts
from registry.wire.outages import MAX_OUTAGES, OutageList
from registry.wire.routing import Breaker
from registry.wire.states import MAX_STATES, HealthList, HealthState, ServiceHealth

SERVICE_COLUMNS = ("service", "instances", "healthy")
# How many problems, and how many unknown names, are described above the table.
MAX_DESCRIBED = 10
# A table with this many rows may scroll off the screen, so a summary line follows it.
LONG_TABLE = 20
# If some service has a problem, and more than this many services are healthy, we print
# just the number of healthy services. A row for each of them would push the problems
# off the screen.
MAX_HEALTHY_ROWS = 100


@dataclass(slots=True)
class _Problems:
    """What is known about the problems of the wanted services."""

    outages: OutageList
    # None if the replica has not sent the states.
    states: HealthList | None = None
    # Why the outages could not be fetched; empty after a successful fetch.
    unknown: str = ""
    # The JSON bodies from which ``outages`` and ``states`` were parsed, by field name.
    sent: dict[str, object] = field(default_factory=dict)


def list_services(
    urls: list[str], lists: Lists, is_wanted: Callable[[str], bool], output: str,
    *, is_filtered: bool, troubled: bool, every: bool, wide: bool,
) -> None:  # fmt: skip
    """Show the wanted services. Raises CommandFailed."""
    limit = MAX_OUTAGES if is_filtered or troubled else MAX_DESCRIBED
    try:
        listed, sent = _ask_services(urls, lists, is_wanted)
    except CommandFailed as error:
        # The token lacks the permission to list all services. Still show the problems
        # of the services that it may see.
        if error.has_code(NotPermitted.code) and output != "json":
            found = _problems(urls, is_wanted)
            if found.states and is_terminal():
                _show_states(None, found.states, found.outages, limit, wide=wide)
                summary = _partial_summary(found, found.states, is_filtered=is_filtered)
                text = f"{summary}. Only the full list is refused:\n  {error.message}"
                raise CommandFailed(text, error.problem) from None
            _say_outages(found, limit)
        raise
    found = _problems(urls, is_wanted)
    shown = _troubled(urls, lists, listed, found) if troubled else listed
    if output == "json":
        outages = None if found.unknown else found.outages
        services = [sent[one.service_name] for one in shown]
        document = {"services": services, "outages": outages, "states": found.states}
        print_json(as_sent(document | lists.fields(), found.sent))
        return
    if found.unknown:
        note(f"registry: {found.unknown}")
    if found.states and is_terminal():
        _show_states(
            shown,
            found.states,
            found.outages,
            limit,
            every=every or troubled,
            wide=wide,
        )
    else:
        _show_counts(shown, found, limit)
    has_problems = found.outages.down_count or found.outages.unknown_count
    if not (shown or has_problems or (found.states and found.states.services)):
        nothing = (
            "no registered service is troubled" if troubled else "nothing is registered"
        )
        note("no service matches" if is_filtered or lists.is_partial else nothing)


def list_remote(
    urls: list[str], lists: Lists, datacenter: str, is_wanted: Callable[[str], bool],
    output: str, *, troubled: bool,
) -> None:  # fmt: skip
    """Show the services of linked datacenters, with their numbers of instances.

    This cluster computes no state, such as "down" or "degraded", for these services.
    """
    listed, sent = _ask_services(urls, lists, is_wanted, datacenter=datacenter)
    remote = (one for one in listed if is_remote(one.service_name))
    shown = [one for one in remote if not troubled or one.healthy != one.instances]
    if output == "json":
        services = [sent[one.service_name] for one in shown]
        print_json({"services": services} | lists.fields())
        return
    _print_counts(shown)
    if not shown:
        note("no link has such a service; `registry sync list` shows the links")


def _partial_summary(found: _Problems, states: HealthList, *, is_filtered: bool) -> str:
    """Summarize the output, for a token that may discover only some services."""
    services = f"the {'matching ' * is_filtered}services that your token may discover"
    if states.left_out:
        return f"the lines above are the first problems of {services}"
    if found.outages.unknown_count or any(one.problems for one in states.services):
        return f"the lines above show all problems of {services}"
    return f"{services} have no problem"


def _ask_services(
    urls: list[str], lists: Lists, is_wanted: Callable[[str], bool], **query: str
) -> tuple[list[ServiceCounts], dict[str, object]]:
    """Return the services that match the filter, and their raw JSON by name."""
    sent = lists.ask(urls, "services", **query)
    found = read_as(sent, list[ServiceCounts])
    wanted = [one for one in found if is_wanted(one.service_name)]
    return wanted, {one.service_name: raw for one, raw in zip(found, sent, strict=True)}


def _troubled(
    urls: list[str], lists: Lists, listed: Sequence[ServiceCounts], found: _Problems
) -> list[ServiceCounts]:
    """Return the services that have a problem, or an instance that gets no calls."""
    breakers = read_as(lists.ask(urls, "breakers"), list[Breaker])
    unwell = {one.service for one in breakers if one.state in CUT_OFF}
    if found.states:
        unwell.update(one.service_name for one in found.states.services)
    return [s for s in listed if s.healthy != s.instances or s.service_name in unwell]


def _problems(urls: list[str], is_wanted: Callable[[str], bool]) -> _Problems:
    try:
        answer = ask_outages(urls)
        outages = answer.read(OutageList).only(is_wanted)
        found = _Problems(outages, sent={"outages": answer.body})
    except CommandFailed as error:
        return _Problems(NO_OUTAGES, unknown=unknown_text(error))
    with suppress(CommandFailed):
        answer = ask_states(urls, MAX_STATES, ANSWER_TIMEOUT_S)
        found.states = answer.read(HealthList).only(is_wanted)
        found.sent["states"] = answer.body
    return found


# -- for a terminal


def _show_states(
    listed: Sequence[ServiceCounts] | None, states: HealthList, outages: OutageList,
    limit: int, *, every: bool = False, wide: bool,
) -> None:  # fmt: skip
    """Describe the first few troubled services, and print a row for each of the rest.

    ``listed`` is None if the token may not list all services.
    """
    say_causes(states.described)
    if states.together:
        say(together_line(states.together), colour="red")
    troubled = [one for one in states.services if one.problems]
    first = descriptions(causes_first(troubled), MAX_DESCRIBED)
    for one in first:
        say_problem(one.lines(), colour_of(one.state), err=False)
    _say_unknown_names(outages, limit)
    described = {one.state.service_name for one in first}
    counted = {one.service_name: one for one in listed or ()}
    empty = None if listed is None else ServiceCounts("", instances=0, healthy=0)
    rows = [
        _row(one.service_name, one.health, counted.pop(one.service_name, empty), one)
        for one in states.described
        if one.service_name in counted or listed is None or one.health != "healthy"
    ]
    # A service that is missing from the list of states is normally healthy. But if that
    # list was truncated, we cannot tell, so show no state for such a service.
    rest = None if states.left_out else HealthState.HEALTHY
    rows += (_row(name, rest, one, None) for name, one in counted.items())
    table = [row for row in rows if row["service"] not in described]
    healthy = sum(row["state"] == HealthState.HEALTHY for row in rows)
    is_short = bool(first) and healthy > MAX_HEALTHY_ROWS and not every
    if is_short:
        slow = {one.service_name for one in states.slow}
        table = [
            row
            for row in table
            if row["state"] != HealthState.HEALTHY or row["service"] in slow
        ]
    if table and (first or outages.unknown_count):
        say("")
    print_rows(table, optional=(), wide=wide)
    if states.left_out:
        note(f"{states.left_out} more services are not healthy, and have no state here")
    if len(rows) >= LONG_TABLE:
        _sum_up(states, healthy, is_short=is_short)


def _row(
    name: str, health: str | None, counts: ServiceCounts | None,
    state: ServiceHealth | None,
) -> dict[str, object]:  # fmt: skip
    there = counts and counts.failed_over_to
    return {
        "service": name,
        "state": health,
        "instances": counts and counts.instances,
        "healthy": counts and counts.healthy,
        "details": details_of(state) if state else there and f"failed over to {there}",
    }


def _sum_up(states: HealthList, healthy: int, *, is_short: bool) -> None:
    counts = states.counts | {HealthState.HEALTHY: healthy}
    text = ", ".join(f"{count} {word}" for word, count in counts.items() if count)
    worst = next((word for word in COLOURS if counts.get(word)), "")
    if is_short:
        text += "; --all also lists the healthy ones"
    say("", text, colour=COLOURS.get(worst, ""))


# -- for a pipe, and for older replicas


def _show_counts(listed: Sequence[ServiceCounts], found: _Problems, limit: int) -> None:
    outages = found.outages
    _say_outages(found, limit)
    if is_terminal():
        described = set(outages.names[:limit])
        listed = [one for one in listed if one.service_name not in described]
        if listed and (outages.down_count or outages.unknown_count):
            say("")
    _print_counts(listed)


def _print_counts(listed: Sequence[ServiceCounts]) -> None:
    if listed or not is_terminal():
        rows = ((one.service_name, one.instances, one.healthy) for one in listed)
        print_table(SERVICE_COLUMNS, rows)


def _say_outages(found: _Problems, limit: int) -> None:
    outages = found.outages
    say_causes(found.states.services if found.states else ())
    if outages.together:
        say_problem([together_line(outages.together)])
    for one in outages.down[:limit]:
        say_problem(down_lines(one))
    _say_more(outages.down_count - len(outages.down[:limit]), "down", limit, "red")
    if found.states and (degraded := count_line(found.states, HealthState.DEGRADED)):
        say_problem([degraded], "yellow")
    _say_unknown_names(outages, limit)


def _say_unknown_names(outages: OutageList, limit: int) -> None:
    shown = outages.unknown_names[:limit]
    for one in shown:
        say_problem(unknown_lines(one), "yellow")
    _say_more(outages.unknown_count - len(shown), "unknown", limit, "yellow")


def _say_more(count: int, what: str, limit: int, colour: str) -> None:
    if count > 0:
        hint = "; --troubled shows more" if limit < MAX_OUTAGES else ""
        say_problem([f"and {count} more {what}{hint}"], colour)
