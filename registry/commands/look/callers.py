"""`registry callers` shows who calls a service; `registry dismiss` clears a problem."""

from collections.abc import Iterator

import click

from registry.client.asking.addresses import path_of
from registry.commands.arguments.known_names import called_names, dismissable_names
from registry.commands.asking.replicas import ask_upgraded, parse_urls, target_options
from registry.commands.failures import CommandFailed, Unavailable, WrongSetting
from registry.commands.look.outages import (
    caller_names,
    callers_of,
    outage_lines,
    say_problem,
    some_of,
)
from registry.commands.look.states import say_state, state_of
from registry.commands.printing.output import (
    is_terminal,
    note,
    print_json,
    print_result,
    print_rows,
    say,
    wide_option,
)
from registry.errors import NotDown
from registry.support.wording.phrases import ago, error_text
from registry.wire.outages import Called, ServiceCallers
from registry.wire.states import Caller, HealthState, ServiceHealth, ServiceProblem
from registry.wire.traffic import Traffic

STATES = {
    "up": "is up",
    "idle": "has no listed instance, and no caller misses it",
    "unknown": "is unknown: no service had this name",
}
OPTIONAL_COLUMNS = (
    "errors", "given up", "most often", "calls/s", "p95 ms", "asks by", "address",
)  # fmt: skip


@click.command()
@click.argument("name", shell_complete=called_names)
@wide_option
@target_options
def callers(name: str, url: str, output: str, *, wide: bool) -> None:
    """Show the callers of a service, and what it calls.

    A caller is a program that has read, watched or picked the service in the last day,
    at any replica. It is shown under the name that it gives itself. If it gives no
    name, the first of these that exists is shown: its token's name, the name of the
    only service at its address, or its address. The rates count the calls that callers
    have reported in the last minute. In a terminal, `most often` says how most of the
    bad calls ended.

    \b
    Example:
      registry callers shop
    """
    urls, path = parse_urls(url), path_of("services", name, "callers")
    answer = ask_upgraded(urls, "GET", path, has="callers")
    if output == "json":
        print_json(answer.body)
        return
    found = answer.read(ServiceCallers)
    state = None if found.state == "unknown" else state_of(urls, name)
    # Print the service's state without its callers, because the table below lists them.
    #
    # Earlier releases began their output with a different status line, and scripts
    # parse that line. So print that line if the output is piped. It may say "up" even
    # for a degraded service.
    if state and (is_terminal() or state.health == HealthState.DEGRADED):
        say_state(state, with_callers=False, traffic=found.traffic)
    if not (state and is_terminal()):
        _say_released_state(name, found)
    if found.traffic:
        say(f"  last minute: {_traffic_text(found.traffic)}")
        if (share := _given_up(found.traffic)) and not is_terminal():
            note(f"{share} of the calls were given up by their callers")
    if not found.count:
        say("  no caller was seen in the last day")
    exact = wide or not is_terminal()
    incoming = [
        {"caller": one.name, "named by": one.named_by, "address": one.address}
        | _use(one, exact=exact)
        for one in found.callers
    ]
    outgoing = [
        {"it calls": one.service_name, "state": _state_word(one)}
        | _use(one, exact=exact)
        for one in found.calls
    ]
    for rows in filter(None, (incoming, outgoing)):
        say("")
        print_rows(rows, optional=OPTIONAL_COLUMNS, wide=wide)
    if notes := [f"- {text}" for text in _notes(found)]:
        note("", *notes)


def _say_released_state(name: str, found: ServiceCallers) -> None:
    if found.outage:
        say_problem(outage_lines(found)[:-1], err=False)
    else:
        say(f"{name} {STATES.get(found.state, f'is {found.state}')}{_meant(found)}")


def _state_word(one: Called) -> str:
    return one.health if one.health and is_terminal() else one.state


def _meant(found: ServiceCallers) -> str:
    return f"; did you mean {found.nearest}?" if found.nearest else ""


def _use(one: Caller | Called, *, exact: bool) -> dict[str, object]:
    traffic = one.traffic
    for_terminal = {
        "given up": traffic and _given_up(traffic),
        "most often": traffic and error_text(traffic.commonest_error),
    }
    return {
        "asks by": list(one.ways),
        "last seen": one.last_seen if exact else ago(one.last_seen),
        "calls/s": traffic and _number(traffic.calls_per_second),
        "errors": traffic and f"{_number(traffic.error_ratio * 100)}%",
        **(for_terminal if is_terminal() else {}),
        "p95 ms": traffic and _number(traffic.p95_ms),
    }


def _given_up(traffic: Traffic) -> str:
    share = traffic.given_up_ratio
    return f"{_number(share * 100)}%" if share else ""


def _number(value: float | None) -> str:
    """Round a number, but never to 0, so that a few errors do not look like none."""
    if value is None:
        return ""
    return f"{value:.0f}" if value >= 10 else f"{value:.2g}"


def _latency(ms: float) -> str:
    return f"{_number(ms)} ms" if ms < 1000 else f"{_number(ms / 1000)} s"


def _traffic_text(traffic: Traffic) -> str:
    times = {"p50": traffic.p50_ms, "p95": traffic.p95_ms, "p99": traffic.p99_ms}
    given_up = _given_up(traffic) if is_terminal() else ""
    error = error_text(traffic.commonest_error) if is_terminal() else ""
    parts = (
        f"{_number(traffic.calls_per_second)} calls/s",
        f"{_number(traffic.error_ratio * 100)}% errors",
        given_up and f"{given_up} given up",
        error and f"most often: {error}",
        *(f"{name} {_latency(ms)}" for name, ms in times.items() if ms is not None),
    )
    return ", ".join(filter(None, parts))


def _notes(found: ServiceCallers) -> Iterator[str]:
    """Yield the notes that are printed with the tables of callers.

    They name the services that run at a caller's address, and point out callers that
    the tables may lack.
    """
    for one in found.callers:
        if there := one.services_at_address:
            yield f"Services at {one.name}: {some_of(there, len(there))}."
    if found.hidden_callers:
        yield f"Callers that your token may not discover: {found.hidden_callers}."
    if found.has_more:
        yield "A limit was reached, so there may be more callers."
    if others := found.fetch_everything:
        names = caller_names(others, len(others))
        yield f"These fetch all services, and may call it, too: {names}."
    yield from found.notes


@click.command()
@click.argument(
    "names",
    metavar="NAME...",
    nargs=-1,
    required=True,
    shell_complete=dismissable_names,
)
@target_options
def dismiss(names: tuple[str, ...], url: str, output: str) -> None:
    """Accept that a service or its instances are gone.

    Use it for a service that is gone on purpose, or for an unknown name that callers
    ask for. The name is not shown as a problem until an instance is listed again. A
    service that is often empty needs `registry expect NAME 0` instead.

    For a service that lists instances, the command clears the instances lost so far,
    and the past crashes. If the only problem left is a missing leader, the command
    stops the service's elections until an instance takes the lead again.

    If one NAME is refused, the others are still dismissed, and the exit code is 1.

    \b
    Example:
      registry dismiss old-shop
    """
    if "" in names:
        raise WrongSetting("NAME is empty; is a shell variable unset?")
    urls = parse_urls(url)
    # The codes of the problems that have ended, by service.
    ended: dict[str, list[str]] = {}
    refused: dict[str, CommandFailed] = {}
    try:
        for name in dict.fromkeys(names):
            before = state_of(urls, name, consistent=True)
            if error := _dismiss(urls, name):
                refused[name] = error
                continue
            after = state_of(urls, name, consistent=True) if before else None
            problems = _ended(before, after)
            ended[name] = [one.code for one in problems]
            if output != "json":
                _say_dismissed(name, problems, after)
    finally:
        print_result(output, {"dismissed": list(ended), "ended": ended})
    if refused:
        text = "\n  ".join(dict.fromkeys(one.message for one in refused.values()))
        first = next(iter(refused.values()))
        raise CommandFailed(text, first.problem, refused=list(refused))


def _ended(
    before: ServiceHealth | None, after: ServiceHealth | None
) -> list[ServiceProblem]:
    if before is None or after is None:
        return []
    left = {one.code for one in after.problems}
    return [one for one in before.problems if one.code not in left]


def _say_dismissed(
    name: str, ended: list[ServiceProblem], after: ServiceHealth | None
) -> None:
    if after and after.listed:
        say(f"{name} dismissed; it is {after.health}: {after.summary}")
    else:
        say(f"{name} dismissed, until an instance is listed")
    note(*(f"  ended: {one.text}" for one in ended))
    note(*(f"  remains: {one.text}" for one in (after.problems if after else ())))


def _dismiss(urls: list[str], name: str) -> CommandFailed | None:
    """Dismiss one service, and return the error if that is refused.

    Raises Unavailable.
    """
    path = path_of("services", name, "dismiss")
    try:
        ask_upgraded(urls, "POST", path, has="state")
    except Unavailable:
        raise
    except CommandFailed as error:
        if not error.has_code(NotDown.code):
            return error
        found = callers_of(urls, name)
        # The replica says that there is nothing to dismiss. That counts as success if
        # the service is dismissed already: an earlier try of our request may have done
        # that, and its response may have been lost.
        if found.state != "dismissed":
            return CommandFailed(error.message + _meant(found), error.problem)
    return None
