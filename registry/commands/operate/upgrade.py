"""`registry upgrade`: follow a rolling upgrade, and finalize it."""

import click

from registry.commands.asking.answer import JsonAnswer
from registry.commands.asking.replicas import ask, parse_urls, target_options
from registry.commands.printing.output import plain, print_json, print_table, say
from registry.wire.cluster import Upgrade


@click.group()
def upgrade() -> None:
    """Follow a rolling upgrade, and finalize it.

    \b
    Examples:
      registry upgrade status
      registry upgrade finalize
    """


@upgrade.command()
@target_options
def status(url: str, output: str) -> None:
    """Show the schemas in use, and the next step.

    \b
    Example:
      registry upgrade status
    """
    _print(ask(parse_urls(url), "GET", "/upgrade", has="written"), output)


@upgrade.command()
@target_options
def finalize(url: str, output: str) -> None:
    """Let the new version write its new schema.

    Do this when all replicas run the new version. Until then, you can roll the upgrade
    back. Afterwards, the cluster refuses the former version.

    \b
    Example:
      registry upgrade finalize
    """
    _print(ask(parse_urls(url), "POST", "/upgrade/finalize", has="written"), output)


def _print(answer: JsonAnswer, output: str) -> None:
    if output == "json":
        print_json(answer.body)
        return
    state = answer.read(Upgrade)
    if state.understood:
        print_table(("member", "understands schema"), list(state.understood.items()))
    if readers := list(state.read_replicas.items()):
        print_table(("read replica", "understands schema"), readers)
    say(f"schema {state.written} is written")
    brings, missing = state.brings, state.waits_for
    if not state.agreed:
        say(
            "no upgrade is pending: this cluster is new, and has yet to reach all"
            " members"
        )
        say(*(f"not possible until then: {plain(each)}" for each in brings))
        if missing:
            say(f"start these: {plain(missing)}. The rest happens by itself")
    elif not state.pending:
        say("no upgrade is pending")
    else:
        say(*(f"the upgrade brings {plain(each)}" for each in brings))
        if missing:
            say(f"upgrade, or start, these first: {plain(missing)}")
        else:
            say("all members are upgraded: `registry upgrade finalize` completes it")
