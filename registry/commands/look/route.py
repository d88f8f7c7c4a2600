"""`registry route`: shows which instance a call would go to, and why."""

from collections.abc import Iterable, Sequence

import click

from registry.client.asking.addresses import path_of
from registry.commands.arguments.known_names import service_names
from registry.commands.arguments.options import key_and_value
from registry.commands.asking.replicas import ask, parse_urls, target_options
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.look.outages import callers_of, outage_lines, say_problem
from registry.commands.printing.output import (
    address_of,
    is_terminal,
    note,
    plain,
    print_json,
    print_rows,
    print_table,
    say,
    wide_option,
)
from registry.errors import UnknownService
from registry.support.names.labels import PLAIN_NAMES
from registry.wire.routing import Candidate, Picked

PICK_COLUMNS = (
    "service_id", "address", "zone", *PLAIN_NAMES, "weight", "breaker", "policy",
)  # fmt: skip
CANDIDATE_COLUMNS = ("service_id", "address", "kept", "weight", "why not")
OPTIONAL_COLUMNS = ("zone", *PLAIN_NAMES, "weight", "policy", "breaker", "service_id")
# Maps each reason why an instance is left out to the text that we show. Any other
# reason is an instance's status, and is shown unchanged.
REASONS = {
    "subset": "not in the route's subset",
    "filter": "lacks a tag",
    "zone": "in another zone",
    "weight": "its weight is 0",
    "open": "cut off by its breaker",
    "half_open": "on trial after failed calls",
    "forced_open": "cut off by an operator",
    "held_back": "its datacenter has retired its version",
    "remote": "calls for the leader stay in this datacenter",
    "shared_address": "the service uses this address here",
}


@click.command()
@click.argument("name", shell_complete=service_names)
@click.option("--key", default="", help="The same key gets the same instance.")
@click.option("--zone", default="", help="The caller's zone, which is preferred.")
@click.option("--policy", default="", help="A strategy, such as p2c, for this pick.")
@click.option(
    "--tag",
    "tags",
    multiple=True,
    help="Only instances with this tag; may be repeated.",
)
@click.option(
    "--attr",
    "attributes",
    multiple=True,
    metavar="KEY=VALUE",
    help="An attribute of the call, for the policy's routes; may be repeated.",
)
@click.option(
    "--explain", is_flag=True, help="Also show why the other instances are left out."
)
@wide_option
@target_options
def route(
    name: str, key: str, zone: str, policy: str, attributes: tuple[str, ...],
    tags: tuple[str, ...], explain: bool, wide: bool, url: str, output: str,
) -> None:  # fmt: skip
    """Show which instance a call would go to now.

    \b
    Examples:
      registry route shop
      registry route shop --zone eu-1 --explain
    """
    # Send explain=1 even without --explain. This command makes no call, and a pick
    # without explain=1 could use up a trial call, which tests whether an ejected
    # instance works again.
    wanted = {"key": key, "zone": zone, "policy": policy, "explain": "1"}
    query = {option: value for option, value in wanted.items() if value}
    query |= parse_attributes(attributes)
    path = path_of("route", name, tag=tags, **query)
    urls = parse_urls(url)
    try:
        answer = ask(urls, "GET", path, has="instance")
    except CommandFailed as error:
        if output != "json" and error.has_code(UnknownService.code):
            say_problem(outage_lines(callers_of(urls, name)))
        raise
    if output == "json":
        if not explain:
            answer.fields().pop("candidates", None)
        print_json(answer.body)
        return
    picked = answer.read(Picked)
    one = picked.instance
    labels = (getattr(one, label) for label in PLAIN_NAMES)
    cells = (one.zone, *labels, one.effective_weight, one.breaker, picked.policy)
    _print(PICK_COLUMNS, [(one.service_id, address_of(one), *cells)], wide=wide)
    note(*notes(picked))
    if explain:
        say("")
        _print(CANDIDATE_COLUMNS, map(_row, picked.candidates or ()), wide=wide)


def _row(one: Candidate) -> Sequence[object]:
    return one.service_id, address_of(one), one.kept, one.effective_weight, one.reason


def _print(
    columns: Sequence[str], rows: Iterable[Sequence[object]], *, wide: bool
) -> None:
    """Print rows.

    In a terminal, the id column moves to the right of the address. In piped output, the
    columns keep their order, because scripts rely on that order.
    """
    if not is_terminal():
        print_table(columns, rows)
        return
    shown = [dict(zip(columns, row, strict=True)) for row in rows]
    for cells in shown:
        service_id, why = cells.pop("service_id"), cells.pop("why not", None)
        cells.update({"service_id": service_id, "why not": REASONS.get(str(why), why)})
    print_rows(shown, optional=OPTIONAL_COLUMNS, wide=wide)


def parse_attributes(pairs: tuple[str, ...]) -> dict[str, str]:
    """Turn KEY=VALUE pairs into options of the request. Raises WrongSetting."""
    parsed: dict[str, str] = {}
    for pair in pairs:
        key, value = key_and_value("--attr", pair)
        if f"attr.{key}" in parsed:
            raise WrongSetting(f"--attr {key!r} may be given once only")
        parsed[f"attr.{key}"] = value
    return parsed


def notes(picked: Picked) -> list[str]:
    """Explain what is unusual about a pick."""
    said = []
    if picked.failover_from:
        other, own = plain(picked.service), plain(picked.failover_from)
        said.append(f"failover to {other}: {own} has no instance left to pick")
    if there := picked.instance.datacenter:
        said.append(f"this instance is in the datacenter {plain(there)}")
    if picked.panic:
        said.append(
            "panic: too few instances are left, so those cut off are picked, too"
        )
    if picked.trial:
        said.append("a trial call: its breaker is half open")
    return said
