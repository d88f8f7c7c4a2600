"""`registry machine`: list machines, and take their instances out of the list."""

from collections.abc import Iterator

import click

from registry.client.asking.addresses import path_of
from registry.commands.arguments.known_names import machine_names
from registry.commands.arguments.login_files import to_copy
from registry.commands.arguments.options import reason_option
from registry.commands.asking.answer import JsonAnswer, objects_in
from registry.commands.asking.replicas import ask, ask_pages, parse_urls, target_options
from registry.commands.change.registrations import say_warnings
from registry.commands.diagnose.why import check_words, machine_line, probe_lines
from registry.commands.failures import WrongSetting
from registry.commands.printing.output import (
    is_terminal,
    note,
    plain,
    print_json,
    print_objects,
    print_result,
    say,
)

COLUMNS = ("name", "addresses", "status", "instances", "taken off", "cause")
WIDE_COLUMNS = (*COLUMNS[:4], "listed", "unhealthy", "cut off", "lost", "cause")
INSTANCE_COLUMNS = ("service", "service_id", "address", "status", "cause")

_name_argument = click.argument("name", shell_complete=machine_names)


@click.group()
def machine() -> None:
    """List machines, or put one into maintenance.

    \b
    Examples:
      registry machine list
      registry machine maintenance web-1 --reason "new kernel"
    """


@machine.command("list")
@click.option("--with-record", is_flag=True, help="Only machines that have a record.")
@target_options
def list_(url: str, output: str, *, with_record: bool) -> None:
    """List the machines, as the console does.

    A machine is listed if it has a record or an instance, or has lost an instance in
    the last hour.

    \b
    Example:
      registry machine list
    """
    listed = ask_pages(
        parse_urls(url), "machines", hosts=None if with_record else "true"
    )
    if output == "json":
        print_json({"machines": listed})
    elif not listed:
        say("no machine has a record" + ("" if with_record else " or an instance"))
    elif is_terminal() and "usage" in listed[0]:
        print_objects(
            WIDE_COLUMNS, map(_for_people, listed), instances="instance_count"
        )
    else:
        print_objects(COLUMNS, listed, instances="instance_count")


def _for_people(one: dict[str, object]) -> dict[str, object]:
    """Without a record, nothing says that the machine itself is healthy."""
    usage = next(iter(objects_in([one.get("usage")])), {})
    return {**usage, **one} | ({} if usage.get("has_record") else {"status": None})


@machine.command()
@_name_argument
@target_options
def show(name: str, url: str, output: str) -> None:
    """Show the checks and the instances of a machine.

    NAME is its name or one of its addresses.

    \b
    Example:
      registry machine show web-1
    """
    answer = ask(parse_urls(url), "GET", _path(name), has="instances")
    print_result(output, answer.body, *_lines(answer))
    if output != "json" and (instances := answer.items("instances")):
        print_objects(INSTANCE_COLUMNS, instances, service="service_name")
        if len(instances) != (count := answer.field("instance_count")):
            note(f"these are {len(instances)} of {plain(count)} instances")


def _lines(answer: JsonAnswer) -> Iterator[str]:
    yield machine_line(answer.fields())
    for field in ("addresses", "metadata", "services"):
        if value := answer.field(field):
            yield f"{field}: {plain(value)}"
    for one in objects_in(answer.field("maintenance")):
        whose = f"for {plain(one.get('services'))} since {plain(one.get('since'))}"
        yield f"maintenance {whose}: {plain(one.get('reason'))}"
    for check in objects_in(answer.field("checks")):
        words = (
            check_words(check) if is_terminal() else f"is {plain(check.get('state'))}"
        )
        state = f"{words} since {plain(check.get('since'))}"
        yield f"check {plain(check.get('id'))} {state}: {plain(check.get('output'))}"
        if "interval_seconds" in check:
            yield from probe_lines(check)


@machine.command()
@_name_argument
@click.option("--end", is_flag=True, help="End the maintenance.")
@reason_option()
@target_options
def maintenance(
    name: str, reason: str | None, url: str, output: str, *, end: bool
) -> None:
    """Take all instances on a machine off the list.

    The maintenance also covers instances that register later. It affects only the
    services that your token may register.

    \b
    Examples:
      registry machine maintenance web-1 --reason "new kernel"
      registry machine maintenance web-1 --end
    """
    urls, path = parse_urls(url), _path(name, "maintenance")
    if end and reason:
        raise WrongSetting("--reason is for the beginning of a maintenance")
    if end:
        answer = ask(urls, "DELETE", path, has="ended")
        is_over = answer.field("ended") or answer.repeated
        text = "the maintenance is over" if is_over else "it was not in maintenance"
    else:
        body = {"reason": reason} if reason else {}
        answer = ask(urls, "PUT", path, body, has="instances")
        count = answer.field("instances")
        back = to_copy("machine", "maintenance", answer.name("name"), "--end")
        instances = f"{plain(count)} instance{'s' * (count != 1)}"
        text = f"in maintenance with {instances}; {back} ends it"
    say_warnings(answer)
    print_result(output, answer.body, f"{answer.name('name')}: {text}")


@machine.command()
@_name_argument
@target_options
def remove(name: str, url: str, output: str) -> None:
    """Remove a machine with its checks and its maintenance.

    Its instances stay.

    \b
    Example:
      registry machine remove web-1
    """
    answer = ask(parse_urls(url), "DELETE", _path(name), has="removed")
    say_warnings(answer)
    print_result(output, answer.body, f"{answer.name('name')} removed")


def _path(name: str, *more: str) -> str:
    if not name.strip("."):
        raise WrongSetting("NAME must be the name or an address of a machine")
    return path_of("machines", name, *more)
