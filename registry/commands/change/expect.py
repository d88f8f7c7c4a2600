"""`registry expect`: how many instances a service should have."""

import re
from functools import partial

import click

from registry.client.asking.addresses import path_of
from registry.commands.arguments.known_names import expected_names
from registry.commands.arguments.login_files import to_copy
from registry.commands.asking.replicas import ask_upgraded, parse_urls, target_options
from registry.commands.failures import WrongSetting
from registry.commands.look.services import similar_names
from registry.commands.look.states import say_state, state_of
from registry.commands.printing.output import (
    note,
    print_json,
    print_result,
    print_table,
    say,
)
from registry.state.catalog.limits import MAX_EXPECTED
from registry.wire.states import Expectations, ServiceHealth

COLUMNS = ("service", "expected")
RULE = f"NUMBER must be a whole number from 0 to {MAX_EXPECTED}"
SOURCES = {"operator": "an operator", "metadata": "its metadata registry-expect"}

_ask = partial(ask_upgraded, subject="expectations")


class _Command(click.Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Explain a negative NUMBER, which Click would report as an unknown option."""
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if error.option_name[1:].isdigit():
                raise WrongSetting(f"{RULE}; --remove removes an expectation") from None
            raise


@click.command(cls=_Command)
@click.argument("name", required=False, shell_complete=expected_names)
@click.argument("number", required=False)
@click.option("--remove", is_flag=True, help="Remove the expectation of NAME.")
@target_options
def expect(
    name: str | None, number: str | None, url: str, output: str, *, remove: bool
) -> None:
    """Say how many instances a service should have.

    A service that lists fewer than NUMBER instances is degraded. With 0 it may be
    empty, which suits a job or a service that scales to zero. An expectation stays
    until you remove it, even if the service has no instances. It overrides the metadata
    registry-expect.

    \b
    Examples:
      registry expect shop 3    # expect three instances
      registry expect backup 0  # the service may be empty
      registry expect shop      # show the expectation
      registry expect shop --remove
      registry expect           # list all that operators have set
    """
    urls = parse_urls(url)
    if remove and (name is None or number is not None):
        raise WrongSetting("--remove takes a NAME, and no NUMBER")
    if name is None:
        _list(urls, output)
    elif remove or number is not None:
        _change(urls, name, None if number is None else _number(number), output)
    else:
        _show(urls, name, output)


def _number(text: str) -> int:
    if re.fullmatch("[0-9]{1,18}", text) and int(text) <= MAX_EXPECTED:
        return int(text)
    error = WrongSetting(f"{RULE}, not {text!r}")
    raise error.with_hint(
        "use `registry expect NAME 3`, or `registry expect NAME --remove`"
    )


def _list(urls: list[str], output: str) -> None:
    answer = _ask(urls, "GET", "/expectations", has="expectations")
    if output == "json":
        print_json(answer.body)
    elif found := answer.read(Expectations).expectations:
        print_table(COLUMNS, [(one.service_name, one.instances) for one in found])
    else:
        say("no operator has set an expectation; `registry expect NAME 3` sets one")


def _show(urls: list[str], name: str, output: str) -> None:
    path = path_of("services", name, "state")
    state = _ask(urls, "GET", path, has="health").read(ServiceHealth)
    line = _in_words(name, state.expected)
    if state.expected_by:
        line += f" (set by {SOURCES.get(state.expected_by, state.expected_by)})"
    fields = {"instances": state.expected, "expected_by": state.expected_by}
    print_result(output, {"service_name": name, **fields}, line)
    if state.health == "unknown":
        note(f"registry: {unknown_name(urls, name)}")
    elif output != "json":
        say_state(state)


def _change(urls: list[str], name: str, number: int | None, output: str) -> None:
    """Set or remove an expectation. This works even if the state cannot be read."""
    before, path = state_of(urls, name), path_of("services", name, "expectation")
    # Search for similar names before the write, because a name that has an expectation
    # no longer counts as unknown.
    unknown = unknown_name(urls, name) if before and before.health == "unknown" else ""
    if number is None:
        answer = _ask(urls, "DELETE", path, has="instances")
        line = f"{name}: the expectation is removed"
        if before and before.expected_by != "operator":
            line = f"{name}: no operator had set an expectation"
    else:
        answer = _ask(urls, "PUT", path, {"instances": number}, has="instances")
        line = _in_words(name, number)
    print_result(output, answer.body, line)
    if unknown:
        note(f"registry: {unknown}")
        if number is not None:
            note(f"  to undo this: {to_copy('expect', name, '--remove')}")
    elif output != "json" and (after := state_of(urls, name, consistent=True)):
        if after.expected_by == "metadata":
            note(f"{_in_words(name, after.expected)} by {SOURCES['metadata']}")
        if after.health != "unknown":
            say_state(after)


def _in_words(name: str, number: int | None) -> str:
    if not number:
        return f"{name} {'has no expectation' if number is None else 'may be empty'}"
    return f"{name} should list {number} instance{'s' * (number != 1)}"


def unknown_name(urls: list[str], name: str) -> str:
    """Say that no service has this name, and suggest similar ones."""
    meant = similar_names(urls, name)
    return (
        f"no service is called {name} yet{f'; did you mean {meant}?' if meant else ''}"
    )
