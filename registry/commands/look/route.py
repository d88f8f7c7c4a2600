"""`registry route`: the instance that a call would go to, and why no other."""

import click

from registry.client.asking.addresses import path_of
from registry.commands.arguments.known_names import service_names
from registry.commands.arguments.options import key_and_value
from registry.commands.asking.answer import objects_in
from registry.commands.asking.replicas import ask, parse_urls, target_options
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.look.outages import callers_of, outage_lines, say_problem
from registry.commands.printing.output import (
    is_terminal,
    note,
    plain,
    print_json,
    print_objects,
    print_rows,
    say,
    wide_option,
)
from registry.names.addresses import host_port
from registry.names.labels import PLAIN_NAMES

PICK_COLUMNS = (
    "service_id", "address", "zone", *PLAIN_NAMES, "weight", "breaker", "policy",
)  # fmt: skip
CANDIDATE_COLUMNS = ("service_id", "address", "kept", "weight", "why not")
OPTIONAL_COLUMNS = ("zone", *PLAIN_NAMES, "weight", "policy", "breaker", "service_id")
# The other reasons are statuses, which explain themselves.
REASONS = {
    "subset": "not in the route's subset",
    "filter": "lacks a tag",
    "zone": "in another zone",
    "weight": "its weight is 0",
    "open": "cut off by its breaker",
    "half_open": "on trial after failed calls",
    "forced_open": "cut off by an operator",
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
    # Always ask for the explanation: such a request uses up no trial call of a breaker.
    wanted = {"key": key, "zone": zone, "policy": policy, "explain": "1"}
    query = {option: value for option, value in wanted.items() if value}
    query |= parse_attributes(attributes)
    path = path_of("route", name, tag=tags, **query)
    urls = parse_urls(url)
    try:
        picked = ask(urls, "GET", path, has="instance").fields()
    except CommandFailed as error:
        if output != "json" and error.problem.get("code") == "unknown_service":
            say_problem(outage_lines(callers_of(urls, name)))
        raise
    if output == "json":
        if not explain:
            picked.pop("candidates", None)
        print_json(picked)
        return
    chosen = [
        i | {"policy": picked.get("policy")} for i in objects_in([picked["instance"]])
    ]
    _print(PICK_COLUMNS, chosen, wide=wide)
    note(*notes(picked))
    if explain:
        say("")
        _print(CANDIDATE_COLUMNS, objects_in(picked.get("candidates")), wide=wide)


def _print(
    columns: tuple[str, ...], instances: list[dict[str, object]], *, wide: bool
) -> None:
    """A terminal leads with the address. A pipe keeps the order that scripts know."""
    if not is_terminal():
        print_objects(columns, instances, weight="effective_weight", why_not="reason")
        return
    rows = [
        {"address": host_port(plain(one.get("host")), plain(one.get("port")))}
        | {name: one.get(name) for name in columns[2:] if name != "why not"}
        | {"weight": one.get("effective_weight"), "service_id": one.get("service_id")}
        | {"why not": REASONS.get(str(one.get("reason")), one.get("reason"))}
        for one in instances
    ]
    print_rows(rows, optional=OPTIONAL_COLUMNS, wide=wide)


def parse_attributes(pairs: tuple[str, ...]) -> dict[str, str]:
    """Turn KEY=VALUE pairs into options of the request. Raises WrongSetting."""
    parsed: dict[str, str] = {}
    for pair in pairs:
        key, value = key_and_value("--attr", pair)
        if f"attr.{key}" in parsed:
            raise WrongSetting(f"--attr {key!r} may be given once only")
        parsed[f"attr.{key}"] = value
    return parsed


def notes(picked: dict[str, object]) -> list[str]:
    """Explain what is unusual about a pick."""
    said = []
    if picked.get("failover_from"):
        other, own = plain(picked.get("service")), plain(picked["failover_from"])
        said.append(f"failover to {other}: {own} has no instance left to pick")
    instance = picked.get("instance")
    if isinstance(instance, dict) and (there := instance.get("datacenter")):
        said.append(f"this instance is in the datacenter {plain(there)}")
    if picked.get("panic") is True:
        said.append(
            "panic: too few instances are left, so those cut off are picked, too"
        )
    if picked.get("trial") is True:
        said.append("a trial call: its breaker is half open")
    return said
