"""The group `registry sync`, and its subcommands that list or change syncs."""

import click

from registry.client.asking.addresses import path_of
from registry.commands.asking.answer import read_as
from registry.commands.asking.replicas import ask, ask_pages, parse_urls, target_options
from registry.commands.connect.syncing.datacenter import checked_datacenter, datacenter
from registry.commands.connect.syncing.docker import docker
from registry.commands.connect.syncing.files import files
from registry.commands.connect.syncing.kubernetes import checked_namespace, kubernetes
from registry.commands.connect.syncing.starting import checked_name
from registry.commands.failures import CommandFailed
from registry.commands.printing.output import (
    note,
    plain,
    print_json,
    print_result,
    print_table,
    say,
)
from registry.errors import NotFound
from registry.support.names.remote_names import linked_datacenter
from registry.wire.syncs import Sync, SyncRemoved

COLUMNS = ("name", "kind", "state", "copies", "holder", "reported at")
WITH_LINKS = (*COLUMNS, "delay", "failover")


@click.group()
def sync() -> None:
    """Sync from pods, containers, files or another datacenter.

    \b
    Examples:
      registry sync kubernetes --cluster prod --all-namespaces
      registry sync docker
      registry sync list
    """


@sync.command("list")
@target_options
def list_(url: str, output: str) -> None:
    """Show all syncs, and what is wrong with them.

    \b
    Example:
      registry sync list
    """
    listed = ask_pages(parse_urls(url), "syncs")
    if output == "json":
        print_json({"syncs": listed})
        return
    if not (syncs := read_as(listed, list[Sync])):
        say("there is no sync; `registry sync --help` says how to start one")
        return
    columns = WITH_LINKS if any(one.datacenter for one in syncs) else COLUMNS
    print_table(columns, (_row(one)[: len(columns)] for one in syncs))
    for one in syncs:
        for finding in one.findings:
            if finding.code != "sync_problems":
                note(f"- {finding.text}", f"    try: {plain(finding.advice)}")
        note(*(f"- {one.name}: {plain(problem)}" for problem in one.problems))
        if one.problems and (count := one.problem_count) != len(one.problems):
            note(f"- {one.name} has {count} problems; its log names them all")


def _row(one: Sync) -> tuple[object, ...]:
    cells = (one.name, one.kind, one.state, one.copies, one.holder, one.reported_at)
    if not one.datacenter:
        return *cells, None, None
    failover = f"{plain(one.failover)} (order {one.order})" if one.failover else "off"
    return *cells, f"{one.age_seconds}s", failover


@sync.command()
@click.argument("name")
@click.option(
    "--force",
    is_flag=True,
    help="For administrators: remove the sync of another token even if it runs, and"
    " keep that token from the name for 5 minutes.",
)
@target_options
def remove(name: str, url: str, output: str, *, force: bool) -> None:
    """Remove a stopped sync with all its copies.

    The link to the datacenter west is the sync @west.

    \b
    Examples:
      registry sync remove databases
      registry sync remove @west
    """
    if linked_datacenter(name) != name:
        checked_datacenter(name)
    else:
        checked_name(name, "NAME")
    path = path_of("syncs", name, force="true" if force else None)
    answer = ask(parse_urls(url), "DELETE", path, has="removed")
    ended = answer.read(SyncRemoved).removed
    print_result(output, answer.body, f"{name} removed; copies ended: {ended}")


@sync.command()
@click.argument("name")
@click.argument("service")
@click.option(
    "--to",
    metavar="NAMESPACE",
    help="Give the name to this namespace. The former pods stay listed until it has a"
    " ready one.",
)
@target_options
def release(name: str, service: str, to: str | None, url: str, output: str) -> None:
    """Release a service's name from its namespace.

    The sync NAME reserves the name SERVICE for the Kubernetes namespace that had it
    first. Without --to, that namespace keeps the name as long as the name is in use
    there.

    \b
    Example:
      registry sync release prod shop --to team-b
    """
    if to is not None:
        to = checked_namespace(to, "--to")
    path = path_of("syncs", checked_name(name, "NAME"), "names", service, to=to)
    answer = ask(parse_urls(url), "DELETE", path, absent=NotFound.status, has="owner")
    if answer.refusal.code == NotFound.code:
        # An older replica does not know this path. Do not show its 404 response, which
        # suggests a similar path: a DELETE on that path would remove the whole sync.
        raise CommandFailed("this command needs replicas of version 0.4.0 or newer")
    if answer.status == NotFound.status:
        raise CommandFailed(answer.problem(), answer.document())
    result = "is released, unless its namespace still has a Service with that name"
    if to:
        result = (
            f"moves to the namespace {to} as soon as the sync sees a ready pod there."
            " `registry sync list` shows a problem until then"
        )
    print_result(output, answer.body, f"{plain(service)} {result}")


sync.add_command(datacenter)
sync.add_command(docker)
sync.add_command(files)
sync.add_command(kubernetes)
