"""`registry snapshot`: looks at saved snapshots, and chooses among them.

`snapshot_save` and `new_cluster` have the commands that write something. The server's
modules are imported inside the commands, so that others start faster.
"""

import shlex
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click
from msgspec import to_builtins

from registry.commands.failures import CommandFailed
from registry.commands.lazy import LazyCommands
from registry.commands.output import output_option, print_json, print_table, say

if TYPE_CHECKING:
    from registry.replication.backups import Newest, Saved
    from registry.replication.snapshot_files import Summary

CATCHING_UP = "this replica had an empty disk and was still catching up"


class Place(click.Path):
    """A path. Neither an unset variable nor a missing volume leads to another place."""

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> Path:
        """Refuse an empty text, which would be the current directory."""
        if value == "":
            self.fail("it is empty; is a shell variable unset?", param, ctx)
        path = Path(str(super().convert(str(value), param, ctx)))
        if str(value).endswith("/") and not path.is_dir():
            self.fail(f"{value} is no directory; is its volume mounted?", param, ctx)
        return path


place_argument = click.argument("file", type=Place())


@click.group(
    commands=LazyCommands(
        {"restore": "new_cluster:restore", "save": "snapshot_save:save"}
    )
)
def snapshot() -> None:
    """Save the catalog in a file, and start a new cluster with it."""


def note(text: str) -> None:
    """Tell people something beside the result."""
    say(f"note: {text}", err=True)


@snapshot.command()
@place_argument
@output_option
def inspect(file: Path, output: str) -> None:
    """Check all of FILE, and summarize its content.

    If FILE is a directory, check each snapshot that was saved into it. Ends with 1 if
    one is damaged, or if this version cannot restore it.
    """
    from registry.replication import snapshot_files

    try:
        if snapshot_files.is_directory(file.absolute()):
            _inspect_all(file, output=output)
            return
        summary = snapshot_files.inspect(file.absolute())
    except snapshot_files.ArchiveRefused as error:
        raise CommandFailed(str(error)) from None
    print_summary(f"{file} is whole", summary, output=output)


def _inspect_all(directory: Path, *, output: str) -> None:
    """Read all snapshots whole, which `save --keep` does not."""
    from registry.replication import backups, snapshot_files

    snapshots: list[dict[str, object]] = []
    for name in backups.names_in(directory.absolute()):
        found: dict[str, object] = {"file": str(directory / name), "problem": None}
        try:
            summary = snapshot_files.inspect(directory.absolute() / name)
        except snapshot_files.FileRefused as error:
            found["problem"] = str(error)
            line = f"{name}: {error}"
        else:
            found |= _fields(summary)
            line = f"{name} is whole: {counts(summary)}, cluster {summary.cluster_id}"
        snapshots.append(found)
        if output != "json":
            say(line)
    if output == "json":
        print_json({"snapshots": snapshots})
    bad = sum(one["problem"] is not None for one in snapshots)
    if bad or not snapshots:
        problem = f"{bad} of {len(snapshots)} snapshots cannot be restored"
        raise CommandFailed(problem if bad else f"{directory} holds no snapshot")


@snapshot.command()
@click.argument("directory", type=Place(file_okay=False))
def newest(directory: Path) -> None:
    """Print which file in DIRECTORY is the newest, for scripts.

    The content decides, as names are times and a clock may have been wrong. Ends with 1
    if the file is damaged, or if the files do not tell which one is right.
    """
    from registry.replication import snapshot_files

    chosen = choose_newest(directory.absolute(), "{}")
    try:
        summary = snapshot_files.inspect(chosen.saved.path)
    except snapshot_files.FileRefused as error:
        raise with_former(error, chosen) from None
    say(f"{counts(summary)}, {about(chosen.saved)}", err=True)
    click.echo(directory / chosen.saved.path.name)


@snapshot.command()
@click.argument("first", type=Place(dir_okay=False))
@click.argument("second", type=Place(dir_okay=False))
@output_option
def compare(first: Path, second: Path, output: str) -> None:
    """Show what differs between two snapshots.

    It compares the instances, policies, drains, maintenance and forced breakers. So it
    tells what to set again when one of the two is given up.
    """
    from registry.catalog.comparison import COMPARED, differences
    from registry.replication import snapshot_files

    try:
        catalogs = [
            snapshot_files.load(file.absolute())[0].machine.catalog
            for file in (first, second)
        ]
    except snapshot_files.ArchiveRefused as error:
        raise CommandFailed(str(error)) from None
    found = list(differences(*catalogs))
    if output == "json":
        print_json([to_builtins(one._asdict()) for one in found])
    elif found:
        rows = [
            (
                one.what,
                one.service,
                one.address,
                *map(_in_brief, (one.first, one.second)),
            )
            for one in found
        ]
        columns = ("what", "service", "address", str(first), str(second))
        print_table(columns, rows, keep_empty=True)
    else:
        say(f"both hold the same {COMPARED}")


def _in_brief(found: object) -> object:
    """Return a text as it is; a policy is too long for a table."""
    return found if found is None or isinstance(found, str) else "set"


def choose_newest(directory: Path, command: str) -> "Newest":
    """Choose a file. If somebody must choose, raise CommandFailed with the candidates.

    ``command`` is shown for each of them, with its path instead of the braces.
    """
    from registry.replication import backups, snapshot_files

    try:
        chosen = backups.newest_in(directory)
    except backups.Undecided as error:
        lines = [f"{error}. Choose one:"]
        for one in error.candidates:
            known = "damaged" if one.summary is None else counts(one.summary)
            lines += [
                f"{known}, {about(one.saved)}, the newest of {one.count}",
                "  " + command.replace("{}", shlex.quote(str(one.saved.path)), 1),
            ]
        if error.more:
            lines.append(f"{error.more} other clusters have smaller snapshots there")
        raise CommandFailed("\n  ".join(lines)) from None
    except snapshot_files.ArchiveRefused as error:
        raise CommandFailed(str(error)) from None
    for name, reason in chosen.damaged.items():
        note(f"{name} is damaged, and cannot be used: {reason}")
    if chosen.later:
        note(
            f"older files have later times ({chosen.later}). A clock was wrong, or the"
            " disks of the cluster went back in time"
        )
    return chosen


def with_former(error: Exception, chosen: "Newest | None") -> CommandFailed:
    """Say which file comes next if the newest cannot be used."""
    failed = CommandFailed(str(error))
    if chosen is None or chosen.former is None:
        return failed
    former = chosen.former
    return failed.with_hint(f"the one before it: {former.path}, {about(former)}")


def about(saved: "Saved") -> str:
    """Say when a file was saved, and from where."""
    at = _time(saved.at_ms) or "an unknown time"
    return f"saved at {at} from cluster {saved.cluster_id}, index {saved.meta.index}"


def print_summary(
    what: str, summary: "Summary", *, output: str, more: dict[str, object] | None = None
) -> None:
    """Say what a snapshot holds; ``more`` is for programs only."""
    if output == "json":
        print_json(_fields(summary) | (more or {}))
        return
    at = _time(summary.saved_at_ms)
    click.echo(
        f"{what}: {counts(summary)}\n"
        f"cluster {summary.cluster_id}, index {summary.index},"
        f" schema {summary.schema}" + (f", saved at {at}" if at else "")
    )


def _fields(summary: "Summary") -> dict[str, object]:
    return {
        "cluster_id": summary.cluster_id,
        "index": summary.index,
        "saved_at": _time(summary.saved_at_ms),
        "schema": summary.schema,
        "services": summary.services,
        "instances": summary.instances,
        "registrations": summary.registrations,
    }


def _time(at_ms: int) -> str | None:
    """Return a time as text; None if it is not known."""
    if not at_ms:
        return None
    return datetime.fromtimestamp(at_ms / 1000, UTC).isoformat(timespec="seconds")


def counts(summary: "Summary") -> str:
    """Say how large a catalog is."""
    return (
        f"{summary.services} services, {summary.instances} instances,"
        f" {summary.registrations} registrations"
    )
