"""`registry machine`: lists machines, and takes a machine's instances off the list."""

from collections.abc import Iterator

import click

from registry.client.asking.addresses import path_of
from registry.commands.arguments.known_names import machine_names
from registry.commands.arguments.login_files import to_copy
from registry.commands.arguments.options import reason_option
from registry.commands.asking.answer import read_as
from registry.commands.asking.replicas import ask, ask_pages, parse_urls, target_options
from registry.commands.change.registrations import say_warnings
from registry.commands.diagnose.why import check_words, machine_line, probe_lines
from registry.commands.failures import WrongSetting
from registry.commands.printing.output import (
    address_of,
    is_terminal,
    note,
    plain,
    print_json,
    print_result,
    print_table,
    say,
)
from registry.wire.machines import (
    ListedMachine,
    Machine,
    MachineWithInstances,
    MachineWritten,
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

    A machine is listed if the registry stores a record of it, if it has an instance, or
    if it has lost an instance in the last hour.

    \b
    Example:
      registry machine list
    """
    sent = ask_pages(parse_urls(url), "machines", hosts=None if with_record else "true")
    if output == "json":
        print_json({"machines": sent})
    elif not (listed := read_as(sent, list[ListedMachine])):
        say("no machine has a record" + ("" if with_record else " or an instance"))
    elif is_terminal() and listed[0].usage:
        print_table(WIDE_COLUMNS, map(_wide_row, listed))
    else:
        print_table(COLUMNS, map(_row, listed))


def _row(m: ListedMachine) -> tuple[object, ...]:
    return m.name, m.addresses, m.status, m.instance_count, m.taken_off, m.cause


def _wide_row(m: ListedMachine) -> tuple[object, ...]:
    use = m.usage
    counts = (use.listed, use.unhealthy, use.cut_off, use.lost) if use else (None,) * 4
    # A machine that is known only through its instances has no stored record, and
    # therefore no status of its own to show.
    status = m.status if use and use.has_record else None
    return m.name, m.addresses, status, m.instance_count, *counts, m.cause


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
    found = answer.read(MachineWithInstances)
    print_result(output, answer.body, *_lines(found))
    if output != "json" and found.instances:
        rows = [
            (one.service_name, one.service_id, address_of(one), one.status, one.cause)
            for one in found.instances
        ]
        print_table(INSTANCE_COLUMNS, rows)
        if len(rows) != found.instance_count:
            note(f"these are {len(rows)} of {found.instance_count} instances")


def _lines(m: Machine) -> Iterator[str]:
    yield machine_line(m)
    details = {"addresses": m.addresses, "metadata": m.metadata, "services": m.services}
    yield from (f"{name}: {plain(value)}" for name, value in details.items() if value)
    for one in m.maintenance:
        whose = f"for {plain(one.services)} since {plain(one.since)}"
        yield f"maintenance {whose}: {plain(one.reason)}"
    for check in m.checks:
        words = check_words(check) if is_terminal() else f"is {plain(check.state)}"
        state = f"{words} since {plain(check.since)}"
        yield f"check {plain(check.id)} {state}: {plain(check.output)}"
        if check.interval_seconds:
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
        written = answer.read(MachineWritten)
        is_over = written.ended or answer.repeated
        text = "the maintenance is over" if is_over else "it was not in maintenance"
    else:
        body = {"reason": reason} if reason else {}
        answer = ask(urls, "PUT", path, body, has="instances")
        written = answer.read(MachineWritten)
        count = written.instances
        back = to_copy("machine", "maintenance", written.name, "--end")
        instances = f"{plain(count)} instance{'s' * (count != 1)}"
        text = f"in maintenance with {instances}; {back} ends it"
    say_warnings(answer)
    print_result(output, answer.body, f"{written.name}: {text}")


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
    print_result(output, answer.body, f"{answer.read(MachineWritten).name} removed")


def _path(name: str, *more: str) -> str:
    if not name.strip("."):
        raise WrongSetting("NAME must be the name or an address of a machine")
    return path_of("machines", name, *more)
