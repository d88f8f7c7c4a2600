"""`registry purge`: removes leaked registrations, keys and more in bulk."""

import sys
from collections.abc import Iterator
from typing import get_args

import click

from registry.client.asking.addresses import path_of
from registry.commands.asking.answer import JsonAnswer
from registry.commands.asking.replicas import ask_upgraded, parse_urls, target_options
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.printing.output import note, print_result
from registry.support.names.prefix_patterns import prefix_of
from registry.wire.leaks import Examples, Purged, PurgeKind, PurgePreview

# The timeout is long, because a preview scans all objects of a kind, and a busy replica
# serves other requests first.
TIMEOUT_S = 60.0
# For each kind: the noun for its objects, and why such objects count as in use.
WORDS = {
    "services": ("registrations", "they send heartbeats, pass checks or are synced,"
        " or their service has callers and they may be alive"),
    "machines": ("records of machines", "they have instances, or hold a maintenance"),
    "policies": ("policies", "their services have instances"),
    "expectations": ("expectations", "their services have instances"),
    "drains": ("drains", "their instances are registered"),
    "keys": ("keys", "they are locked"),
    "sessions": ("sessions", "they are renewed, or hold keys"),
    "locks": ("locks", "they are renewed"),
}  # fmt: skip


@click.command()
@click.argument("kind", type=click.Choice(get_args(PurgeKind)), metavar="KIND")
@click.argument("pattern")
@click.option(
    "--numbered/--all-names",
    default=None,
    help="Only names with a number after the prefix, or all. By default, the others"
    " stay if they are fewer.",
)
@click.option("--force", is_flag=True, help="Also remove what is in use.")
@click.option("--dry-run", is_flag=True, help="Only show what would be removed.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@target_options
def purge(
    kind: str, pattern: str, url: str, output: str,
    *, numbered: bool | None, force: bool, dry_run: bool, yes: bool,
) -> None:  # fmt: skip
    """Remove leaked objects in bulk, after a preview.

    KIND is services (their registrations), machines, policies, expectations, drains,
    keys, sessions or locks. PATTERN is a name, or a prefix and a star. The command asks
    for confirmation. Objects that are in use stay, such as a registration that gets
    heartbeats.

    \b
    Examples:
      registry purge services 'job-*'
      registry purge keys 'cache/tmp/*' --dry-run
    """
    if pattern == "*":
        raise WrongSetting("the prefix is empty; is a shell variable unset?")
    urls, noun = parse_urls(url), WORDS[kind][0]
    query = {"match": pattern, "force": force or None, "numbered": None}

    def ask(method: str, has: str, index: int | None = None) -> JsonAnswer:
        path = path_of("purge", kind, **query, index=index)
        return ask_upgraded(
            urls, method, path, has=has, timeout_s=TIMEOUT_S, subject="purges"
        )

    answer = ask("GET", "selected")
    found = answer.read(PurgePreview)
    # Protect real names that share the prefix of the leaked names. Leaked names usually
    # end in a number, such as job-4711. So by default, if fewer than half of the
    # selected names lack a number, keep those names and purge just the numbered ones.
    kept = found.unnumbered
    if numbered or (numbered is None and 0 < 2 * kept.count < found.selected.count):
        query["numbered"] = True
        answer = ask("GET", "selected")
        found = answer.read(PurgePreview)
    count, lines = found.selected.count, [*_preview(kind, pattern, found, force=force)]
    if query["numbered"] and kept.count:
        lines.append(
            f"  without a number after the prefix: {_some(kept)}. They stay unless you"
            " add --all-names"
        )
    if not (count or found.in_use.count or kept.count or prefix_of(pattern)):
        lines.append("  nothing has exactly this name; a prefix ends with *")
    if dry_run or not count:
        return print_result(output, answer.fields() | {"removed": 0}, *lines)
    note(*lines)
    if not yes:
        if not sys.stdin.isatty():
            raise WrongSetting("nothing was removed; to remove them, add --yes")
        click.confirm(f"Remove these {noun}?", abort=True, err=True)
    removed, done = 0, Purged(0, more=True)
    try:
        while done.more:
            done = ask("POST", "removed", found.index).read(Purged)
            removed += done.removed
            if done.more and sys.stderr.isatty():
                click.echo(f"{removed:,} of {count:,}\r", nl=False, err=True)
    except (CommandFailed, KeyboardInterrupt) as cause:
        error = cause if isinstance(cause, CommandFailed) else CommandFailed("stopped")
        hint = f"done: at least {removed:,} of {count:,}"
        raise error.with_hint(f"{hint}; a second run does the rest") from None
    text = f"{noun} removed: {removed:,}"
    return print_result(output, answer.fields() | {"removed": removed}, text)


def _preview(
    kind: str, pattern: str, found: PurgePreview, *, force: bool
) -> Iterator[str]:
    noun, why = WORDS[kind]
    yield f"{noun} to remove for {pattern!r}: {_some(found.selected)}"
    if found.services.count:
        yield f"  services: {_some(found.services)}"
        yield f"  services with callers: {_some(found.called)}"
    if 0 < found.unnumbered.count < found.selected.count:
        odd = _some(found.unnumbered)
        yield f"  without a number after the prefix: {odd}; --numbered keeps them"
    used = f"  in use: {_some(found.in_use)}"
    fate = "THEY ARE REMOVED, TOO" if force else "They stay unless you add --force"
    yield f"{used}; {why}. {fate}" if found.in_use.count else used


def _some(group: Examples) -> str:
    more = ", ..." * (group.count > len(group.examples))
    names = f" ({', '.join(group.examples)}{more})" if group.examples else ""
    return f"{group.count:,}{names}"
