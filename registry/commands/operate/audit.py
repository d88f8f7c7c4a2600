"""`registry audit`: shows the recent audit records of all replicas."""

import click

from registry.client.asking.addresses import path_of
from registry.commands.arguments.options import WholeSeconds
from registry.commands.asking.replicas import ask_upgraded, parse_urls, target_options
from registry.commands.printing.output import (
    is_terminal,
    note,
    print_json,
    print_table,
    say,
)
from registry.wire.audit import KINDS, SHOWN_RECORDS, AuditList, AuditRecord

COLUMNS = ("time", "replica", "who", "from", "result", "request", "details")


@click.command()
@click.option("--who", metavar="NAME", help="Only requests of this token.")
@click.option(
    "--kind",
    type=click.Choice(KINDS),
    help="Only changes that need an administrator, operations such as drains and"
    " policies, other writes, or refusals.",
)
@click.option("--since", type=WholeSeconds(min=1), help="An age, such as 2h.")
@click.option(
    "--limit",
    metavar="NUMBER",
    default=SHOWN_RECORDS,
    show_default=True,
    help="The largest number of records.",
)
@target_options
def audit(url: str, output: str, **wanted: object) -> None:
    """Show recent changes and refusals at all replicas, newest first.

    It needs an administrator's token, and exits with 1 if a replica's records are
    missing.

    \b
    Examples:
      registry audit --who shop --since 2h
      registry audit --kind admin
    """
    urls, path = parse_urls(url), path_of("audit", **wanted)
    answer = ask_upgraded(urls, "GET", path, has="records", subject="`registry audit`")
    found = answer.read(AuditList)
    rows = [
        (one.at, one.node_id, one.who, one.remote, one.result, one.request, one.details)
        for one in found.records
    ]
    if output == "json":
        print_json(answer.body)
    else:
        if rows and is_terminal():
            print_table(COLUMNS[:-1], map(_short_row, found.records))
        elif rows:
            print_table(COLUMNS, rows)
        else:
            say("no record matches among the replicas and periods that are covered")
        note(*found.notes)
    if found.missing:
        raise SystemExit(1)


def _short_row(one: AuditRecord) -> tuple[str, ...]:
    """Make a table row in which the details are part of the request column.

    The request's path may have placeholders, such as ``{name}``. Each is replaced by
    the record's detail of that name. The remaining details follow the path, as
    ``name=value``.
    """
    details = {name.removeprefix("of_"): text for name, text in one.details.items()}
    path = "/".join(
        details.pop(part[1:-1], part) if part.startswith("{") else part
        for part in one.request.split("/")
    )
    request = " ".join([path, *(f"{name}={text}" for name, text in details.items())])
    return one.at, one.node_id, one.who, one.remote, one.result, request
