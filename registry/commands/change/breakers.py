"""`registry breakers`: list the breakers, and force one open or closed, or reset it."""

import click
from click.core import ParameterSource

from registry.client.asking.addresses import path_of
from registry.commands.arguments.known_names import instance_names, service_names
from registry.commands.arguments.options import for_option, reason_option
from registry.commands.asking.answer import read_as
from registry.commands.asking.lists import Lists, permitted_option
from registry.commands.asking.replicas import ask, parse_urls, target_options
from registry.commands.look.outages import callers_of, outage_lines
from registry.commands.look.services import NOTHING_REGISTERED, is_known
from registry.commands.printing.output import (
    address_of,
    note,
    plain,
    print_json,
    print_result,
    print_table,
    say,
)
from registry.wire.routing import Breaker

COLUMNS = (
    "service", "service_id", "address", "state", "since", "until", "ejections", "limit",
    "cause",
)  # fmt: skip
INSTANCE_HELP = "INSTANCE is the id of an instance, or its HOST:PORT."
STATES = ("all", "open", "half_open", "forced_open", "disabled", "monitor", "closed")


@click.group(invoke_without_command=True)
@click.option("--service", help="List only this service.", shell_complete=service_names)
@click.option(
    "--state",
    type=click.Choice(STATES),
    help="List only this state. With `all`, closed breakers are listed, too.",
)
@permitted_option
@target_options
def breakers(
    service: str | None, state: str | None, url: str, output: str, *, permitted: bool
) -> None:
    """List the circuit breakers that are not closed, or set one by hand.

    A breaker opens when the calls to an instance fail. The instance then gets no calls
    for a while.

    \b
    Examples:
      registry breakers
      registry breakers --service shop --state all
      registry breakers reset shop 10.0.0.7:9000
    """
    if click.get_current_context().invoked_subcommand is not None:
        return
    urls, lists = parse_urls(url), Lists(output, permitted=permitted)
    listed = lists.ask(urls, "breakers", service=service or None, state=state)
    if output == "json":
        print_json({"breakers": listed} | lists.fields())
    elif listed:
        print_table(COLUMNS, map(_row, read_as(listed, list[Breaker])))
    elif service and not is_known(urls, service):
        down = outage_lines(callers_of(urls, service))
        first, *details = down or [f"{service}: unknown; {NOTHING_REGISTERED}"]
        say(first)
        note(*details)
    else:
        what = f"no breaker of {service}" if service else "no breaker"
        say(f"{what} is {'in that state' if state else 'open'}")
    lists.note_part()


def _row(one: Breaker) -> tuple[object, ...]:
    which = (one.service, one.service_id, address_of(one), one.state)
    return *which, one.since, one.until, one.ejections, time_limit(one), one.cause


def time_limit(breaker: Breaker) -> str | None:
    """Format the time limit of a forced breaker. None if there is no limit."""
    return f"{breaker.limit_ms / 1000:g} s" if breaker.limit_ms else None


def _add_order(action: str, summary: str, options: str = "") -> None:
    """Add the subcommand that applies this action to one instance's breaker."""
    forces = action != "reset"

    @click.argument("service", shell_complete=service_names)
    @click.argument("instance", shell_complete=instance_names)
    @reason_option(required=forces)
    @target_options
    def order(
        service: str, instance: str, url: str, output: str, **given: object
    ) -> None:
        fields = {"reason": given["reason"], "limit_seconds": given.get("seconds")}
        body = {name: value for name, value in fields.items() if value}
        path = path_of("breakers", service, instance, action)
        urls = parse_urls(_inherited("url", url))
        answer = ask(urls, "POST", path, body, has="state")
        now = answer.read(Breaker)
        text = f"{now.service} {address_of(now)} is {now.state} ({plain(now.cause)})"
        print_result(_inherited("output", output), answer.body, text)

    command = for_option("reset")(order) if forces else order
    example = f"registry breakers {action} shop 10.0.0.7:9000 {options}".strip()
    text = f"{summary}\n\n{INSTANCE_HELP}\n\n\b\nExample:\n  {example}"
    breakers.command(action, help=text)(command)


_add_order("force-open", "Keep calls away from INSTANCE.", "--reason slow --for 5m")
_add_order(
    "force-closed", "Let calls go to INSTANCE even if they fail.", "--reason test"
)
_add_order("reset", "Close the breaker of INSTANCE, and let calls decide again.")


def _inherited(name: str, value: str) -> str:
    """Return an option's value, which may also be given before the subcommand."""
    context = click.get_current_context()
    typed = ParameterSource.COMMANDLINE
    parent = context.parent
    if parent is None or context.get_parameter_source(name) is typed:
        return value
    is_typed = parent.get_parameter_source(name) is typed
    return str(parent.params[name]) if is_typed else value
