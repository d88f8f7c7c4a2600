"""Backups and disaster recovery: `registry snapshot` and `registry recover`.

The server's modules are imported inside the functions, so that the command starts
fast where it does not need them.
"""

import http.client
import shlex
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click
from msgspec import to_builtins

from registry.client.asking.plain_http import read_answer
from registry.commands.arguments.options import Count
from registry.commands.asking.all_replicas import peers_with_data
from registry.commands.asking.replicas import (
    AGE_HEADER,
    ask,
    parse_urls,
    target_options,
)
from registry.commands.failures import CommandFailed, Unavailable, WrongSetting
from registry.commands.printing.output import (
    output_option,
    print_json,
    print_table,
    say,
)
from registry.commands.printing.waiting import begin_notices
from registry.errors import NoLeader
from registry.state.locks.limits import MAX_TTL_S

if TYPE_CHECKING:
    from registry.replication.backups import Newest, Pruned, Saved
    from registry.replication.offline import StoppedReplica
    from registry.replication.snapshot_files import Settle, Summary

CATCHING_UP = "this replica had an empty disk and was still catching up"
PIECE_BYTES = 256 * 1024
# How long we wait for the next chunk of a snapshot download. The replica that sends the
# snapshot has a shorter timeout.
SILENT_S = 60.0
STALE_HEADER = "X-Registry-Stale"
WHY_LEFT_OUT = (
    "the token that saved it had no `backup = true` in the replica's tokens file. See"
    " docs/operations/backups.md#the-token-for-backups"
)
NO_LOCKS = (
    f"the new cluster grants no lock and elects no leader of a service for its first"
    f" {MAX_TTL_S:g} s. That is safe only if all replicas of the former cluster have"
    " stopped before: docs/operations/recovery.md#locks-after-a-restore"
)
END_SIGNALS = (signal.SIGTERM, signal.SIGHUP)


class StrictPath(click.Path):
    """A path argument that rejects two likely mistakes.

    An empty path probably comes from an unset shell variable. A path that ends with a
    slash, but is not a directory, probably lies on a volume that is not mounted.
    """

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> Path:
        """Refuse an empty text, which would mean the current directory."""
        if value == "":
            self.fail("it is empty; is a shell variable unset?", param, ctx)
        path = Path(str(super().convert(str(value), param, ctx)))
        if str(value).endswith("/") and not path.is_dir():
            self.fail(f"{value} is no directory; is its volume mounted?", param, ctx)
        return path


file_argument = click.argument("file", type=StrictPath())


@click.group()
def snapshot() -> None:
    """Save the catalog in a file, or restore a cluster from one.

    \b
    Examples:
      registry snapshot save catalog.snap
      registry snapshot inspect catalog.snap
    """


def _note(text: str) -> None:
    """Write a note to stderr, in addition to the command's result."""
    say(f"note: {text}", err=True)


def _warn_if_incomplete(summary: Summary, what: str = "this snapshot") -> None:
    if summary.left_out:
        say(f"warning: {what} lacks all {_left_out(summary)}: {WHY_LEFT_OUT}", err=True)


def _left_out(summary: Summary) -> str:
    return " and ".join(f"{count} {part}" for part, count in summary.left_out.items())


@contextmanager
def _reporting_refusals() -> Iterator[None]:
    """End a command with a message if a snapshot or a data directory is refused."""
    from registry.replication.snapshot_files import ArchiveRefused

    try:
        yield
    except ArchiveRefused as error:
        raise CommandFailed(str(error)) from None


# -- looking at saved snapshots


@snapshot.command()
@file_argument
@output_option
@_reporting_refusals()
def inspect(file: Path, output: str) -> None:
    """Verify a snapshot, and summarize its content.

    If FILE is a directory, each snapshot in it is verified. The exit code is 1 if a
    snapshot is damaged, or if this version cannot restore it.

    \b
    Example:
      registry snapshot inspect catalog.snap
    """
    from registry.replication import snapshot_files

    if snapshot_files.is_directory(file.absolute()):
        _inspect_all(file, output=output)
        return
    summary = snapshot_files.inspect(file.absolute())
    _print_summary(f"{file} is whole", summary, output=output)
    if summary.locks:
        _note(f"a restore releases the locks in it ({summary.locks}), and {NO_LOCKS}")


def _inspect_all(directory: Path, *, output: str) -> None:
    """Verify every byte of every snapshot in a directory.

    In contrast, `save --keep` checks only the beginning and the end of older files.
    """
    from registry.replication import backups, snapshot_files

    snapshots: list[dict[str, object]] = []
    newer = 0
    for name in backups.names_in(directory.absolute()):
        found: dict[str, object] = {"file": str(directory / name), "problem": None}
        try:
            summary = snapshot_files.inspect(directory.absolute() / name)
        except snapshot_files.FileRefused as error:
            found["problem"] = str(error)
            newer += isinstance(error, snapshot_files.FileNewer)
            line = f"{name}: {error}"
        else:
            found |= _fields(summary)
            _warn_if_incomplete(summary, name)
            line = f"{name} is whole: {_counts(summary)}, cluster {summary.cluster_id}"
        snapshots.append(found)
        if output != "json":
            say(line)
    if output == "json":
        print_json({"snapshots": snapshots})
    bad = sum(one["problem"] is not None for one in snapshots)
    if bad or not snapshots:
        problem = f"{bad} of {len(snapshots)} snapshots cannot be restored"
        if newer:
            problem += f" by this version; {newer} of them only need a newer one"
        raise CommandFailed(problem if bad else f"{directory} holds no snapshot")


@snapshot.command()
@click.argument("directory", type=StrictPath(file_okay=False))
@_reporting_refusals()
def newest(directory: Path) -> None:
    """Print the name of the newest snapshot in DIRECTORY.

    The files' content decides which is the newest, not the time in their names, because
    a clock may have been wrong. The exit code is 1 if this version cannot restore the
    file, or if the files do not tell which is the newest.

    \b
    Example:
      registry snapshot newest /var/backups/service-registry
    """
    from registry.replication import snapshot_files

    chosen = _choose_newest(directory.absolute(), "{}")
    try:
        summary = snapshot_files.inspect(chosen.saved.path)
    except snapshot_files.FileRefused as error:
        raise _with_older_file_hint(error, chosen) from None
    say(f"{_counts(summary)}, {_about(chosen.saved)}", err=True)
    click.echo(directory / chosen.saved.path.name)


@snapshot.command()
@click.argument("first", type=StrictPath(dir_okay=False))
@click.argument("second", type=StrictPath(dir_okay=False))
@output_option
@_reporting_refusals()
def compare(first: Path, second: Path, output: str) -> None:
    """Show what differs between two snapshots.

    It compares the instances, policies, drains, maintenance, forced breakers,
    expectations, tokens and keys. That shows what you must set again if you keep one
    snapshot and discard the other.

    \b
    Example:
      registry snapshot compare monday.snap tuesday.snap
    """
    from registry.replication import snapshot_files
    from registry.state.catalog.snapshots.comparison import COMPARED, differences
    from registry.state.keys import comparison as of_keys

    loaded = [snapshot_files.load(file.absolute()) for file in (first, second)]
    for file, (_, summary) in zip((first, second), loaded, strict=True):
        if summary.left_out:
            _note(f"{file} lacks all {_left_out(summary)}: {WHY_LEFT_OUT}")
    one, other = (state.machine for state, _ in loaded)
    found = [
        *differences(one.catalog, other.catalog),
        *of_keys.differences(one.keys.store, other.keys.store),
    ]
    if output == "json":
        print_json([to_builtins(one._asdict()) for one in found])
    elif found:
        rows = [
            (one.what, one.service, one.address, _brief(one.first), _brief(one.second))
            for one in found
        ]
        columns = ("what", "service", "address", str(first), str(second))
        print_table(columns, rows, keep_empty=True)
    else:
        keys = ", and the same keys" if one.keys.store.pairs else ""
        tokens = ", and the same tokens" if one.catalog.tokens.holders else ""
        say(f"both hold the same {COMPARED}{keys}{tokens}")


def _brief(found: object) -> object:
    """Return a table cell: texts and numbers unchanged, and "set" for a policy."""
    return found if found is None or isinstance(found, str | int) else "set"


def _choose_newest(directory: Path, command: str) -> Newest:
    """Choose the newest snapshot in a directory.

    If the files do not show which is the newest, raise CommandFailed with the
    candidates. The error shows ``command`` once for each candidate, with ``{}``
    replaced by the candidate's path.
    """
    from registry.replication import backups

    try:
        chosen = backups.newest_in(directory)
    except backups.Undecided as error:
        lines = [f"{error}. Choose one:"]
        for one in error.candidates:
            known = "damaged" if one.summary is None else _counts(one.summary)
            lines += [
                f"{known}, {_about(one.saved)}, the newest of {one.count}",
                "  " + command.replace("{}", shlex.quote(str(one.saved.path)), 1),
            ]
        if error.more:
            lines.append(f"{error.more} other clusters have smaller snapshots there")
        raise CommandFailed("\n  ".join(lines)) from None
    for name, reason in chosen.damaged.items():
        _note(f"{name} is damaged, and cannot be used: {reason}")
    if chosen.later:
        _note(
            f"older files have later times ({chosen.later}). A clock was wrong, or the"
            " disks of the cluster went back in time"
        )
    return chosen


def _with_older_file_hint(error: Exception, chosen: Newest | None) -> CommandFailed:
    """Make the error for a damaged snapshot, and suggest the next older file."""
    from registry.replication.snapshot_files import FileNewer

    failed = CommandFailed(str(error))
    if chosen is None or chosen.former is None or isinstance(error, FileNewer):
        return failed
    former = chosen.former
    return failed.with_hint(f"the one before it: {former.path}, {_about(former)}")


def _about(saved: Saved) -> str:
    """Say when a file was saved, and from where."""
    at = _time(saved.at_ms) or "an unknown time"
    return f"saved at {at} from cluster {saved.cluster_id}, index {saved.meta.index}"


def _print_summary(what: str, summary: Summary, *, output: str, **more: object) -> None:
    """Print what a snapshot holds. ``more`` are extra fields for the JSON output."""
    _warn_if_incomplete(summary)
    if output == "json":
        print_json(_fields(summary) | more)
        return
    at = _time(summary.saved_at_ms)
    click.echo(
        f"{what}: {_counts(summary)}\n"
        f"cluster {summary.cluster_id}, index {summary.index},"
        f" schema {summary.schema or 'unknown'}" + (f", saved at {at}" if at else "")
    )


def _fields(summary: Summary) -> dict[str, object]:
    return {
        "cluster_id": summary.cluster_id,
        "index": summary.index,
        "saved_at": _time(summary.saved_at_ms),
        "schema": summary.schema,
        "services": summary.services,
        "instances": summary.instances,
        "registrations": summary.registrations,
        "keys": summary.keys,
        "sessions": summary.sessions,
        "keys_left_out": summary.keys_left_out,
        "locks": summary.locks,
        "tokens": summary.tokens,
        "tokens_left_out": summary.tokens_left_out,
    }


def _time(at_ms: int) -> str | None:
    """Return a time as text; None if it is not known."""
    if not at_ms:
        return None
    return datetime.fromtimestamp(at_ms / 1000, UTC).isoformat(timespec="seconds")


def _counts(summary: Summary) -> str:
    """Say how large a catalog is."""
    if summary.unverified:
        return "the catalog of a newer version"
    counts = (
        f"{summary.services} services, {summary.instances} instances,"
        f" {summary.registrations} registrations"
    )
    if summary.keys or summary.sessions:
        counts += f", {summary.keys} keys, {summary.sessions} sessions"
    if summary.tokens:
        counts += f", {summary.tokens} tokens"
    if summary.left_out:
        counts += f", without its {_left_out(summary)}"
    return counts


# -- saving: a backup counts only once it is verified


@snapshot.command()
@file_argument
@click.option(
    "--keep",
    type=Count(min=1),
    help="If FILE is a directory, keep only this many of the newest snapshots of this"
    " cluster, and about as many of other clusters.",
)
@click.option(
    "--not-first",
    is_flag=True,
    help="Refuse if FILE, a directory, holds no snapshot yet: its volume may not be"
    " mounted.",
)
@click.option(
    "--stale",
    is_flag=True,
    help="Save what the replica has, even without a leader. By default the snapshot"
    " has every write that was acknowledged before.",
)
@click.option(
    "--data-dir",
    "directory",
    type=StrictPath(file_okay=False),
    help="Read the directory of a stopped replica instead of asking a running one.",
)
@target_options
@_reporting_refusals()
def save(
    file: Path, *, keep: int | None, not_first: bool, stale: bool,
    directory: Path | None, url: str, output: str,
) -> None:  # fmt: skip
    """Save the whole catalog in FILE, as of one moment.

    Any running replica can send the snapshot. FILE appears only when it is complete, on
    disk and verified. If FILE is a directory, the snapshot is saved in it, and is named
    by the time.

    An existing FILE is replaced. But if the old file has later writes or is from
    another cluster, the old file is kept under a second name.

    If the replicas are newer than this command, the command may be able to verify only
    the checksums.

    \b
    Examples:
      registry snapshot save catalog.snap
      registry snapshot save /var/backups/service-registry --keep 48
    """
    from registry.replication import backups, offline, snapshot_files

    path = file.absolute()
    is_named = snapshot_files.is_directory(path)
    if not is_named and (keep is not None or not_first):
        option = "--keep" if keep is not None else "--not-first"
        problem = "is a file"
        if not path.exists():
            problem = "does not exist; is its volume mounted?"
        raise WrongSetting(f"{option} needs a directory, and {file} {problem}")
    if is_named:
        _check_not_empty(path, not_first=not_first)
        now = datetime.now(UTC)
        settle = partial(_take_name, path, now)
        path /= backups.name_at(now)
    else:
        settle = partial(_replace, path)
    backups.remove_unfinished(path.parent, "" if is_named else path.name)
    with _ended_by_signals():
        if directory is not None:
            with offline.stopped(directory.absolute()) as replica:
                path, summary = replica.save(path, settle)
                if not replica.is_whole:
                    _note(f"{CATCHING_UP}: other replicas have more")
        else:
            urls = parse_urls(url)
            path, summary = _download(urls, path, settle, stale=stale)
            # A snapshot that lacks the key-value store or the tokens must not count as
            # a backup.
            if not summary.left_out:
                _confirm(urls)
    file = file / path.name if is_named else file
    pruned = None
    if keep is not None:
        try:
            pruned = backups.prune(path, keep, summary)
        except snapshot_files.ArchiveRefused as error:
            problem = f"saved {file}, but old ones could not be removed: {error}"
            raise CommandFailed(problem) from None
    details = _save_details(file, pruned) | {"unverified": summary.unverified or None}
    _print_summary(f"saved {file}", summary, output=output, **details)
    if summary.unverified:
        _note(
            "all checksums are right, but the content was not verified:"
            f" {summary.unverified}. Upgrade `registry` on this machine to verify or"
            " restore it"
        )
    if pruned is not None and output != "json":
        _print_pruned(pruned, summary)


def _take_name(directory: Path, now: datetime, temporary: Path, _: Summary) -> Path:
    from registry.replication import backups

    return backups.take_name(directory, now, temporary)


def _replace(path: Path, _: Path, summary: Summary) -> Path:
    from registry.replication import backups

    if aside := backups.set_aside(path, summary):
        kept_for = {suffix: what for what, suffix in backups.SUFFIXES.items()}
        if aside.suffix not in kept_for:
            why = "is of another cluster, or has later writes"
        elif summary.unverified:
            why = "is the last one whose content was verified"
        else:
            why = f"is the last one with {kept_for[aside.suffix]}"
        _note(f"the former {path.name} {why}. It is now {aside}")
    return path


def _check_not_empty(directory: Path, *, not_first: bool) -> None:
    """Warn if the backup directory holds no snapshot yet.

    That may mean that its volume is not mounted. With ``not_first``, the user expects
    earlier snapshots, so raise CommandFailed instead of warning.
    """
    from registry.replication import backups

    if not backups.names_in(directory):
        what = f"{directory} holds no snapshot yet"
        if not_first:
            raise CommandFailed(f"{what}. Is its volume mounted? Nothing was saved")
        _note(f"{what}: this is the first one, or its volume is not mounted")


@contextmanager
def _ended_by_signals() -> Iterator[None]:
    """Turn signals into an exception, so that unfinished files are removed.

    The handler is also needed if we run as PID 1 in a container. PID 1 ignores SIGTERM
    by default, and would get SIGKILL later.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def end(number: int, _frame: object) -> None:
        raise SystemExit(f"Error: ended by {signal.Signals(number).name}")

    changed = [n for n in END_SIGNALS if signal.getsignal(n) is signal.SIG_DFL]
    for number in changed:
        signal.signal(number, end)
    try:
        yield
    finally:
        for number in changed:
            signal.signal(number, signal.SIG_DFL)


def _download(
    urls: list[str], path: Path, settle: Settle, *, stale: bool
) -> tuple[Path, Summary]:
    from registry.replication import snapshot_files

    received: list[tuple[Path, snapshot_files.Summary]] = []

    def read(response: http.client.HTTPResponse) -> bytes:
        if response.status != http.HTTPStatus.OK:
            return read_answer(response)
        received.append(snapshot_files.receive(_pieces(response), path, settle))
        if response.getheader(STALE_HEADER):
            _note("this replica had not caught up since its start: others have more")
        elif age_ms := response.getheader(AGE_HEADER):
            silent_s = int(age_ms) / 1000
            _note(f"this replica has not heard a leader for {silent_s:.1f} s")
        return b"{}"

    option = "stale" if stale else "consistent"
    try:
        question = f"/snapshot?{option}=true&confirm=true"
        ask(urls, "GET", question, read=read, timeout_s=SILENT_S, what="the snapshot")
    except Unavailable as error:
        if not error.has_code(NoLeader.code):
            raise
        hint = "--stale saves what a replica has, also without a leader"
        raise error.with_hint(hint) from None
    return received[-1]


def _pieces(response: http.client.HTTPResponse) -> Iterator[bytes]:
    while piece := response.read(PIECE_BYTES):
        yield piece


def _confirm(urls: list[str]) -> None:
    """Tell a replica to count the backup in its metrics, now that it is verified.

    An older replica lacks this route, and counts a backup as soon as it has sent the
    snapshot.
    """
    try:
        ask(urls, "POST", "/snapshot/saved", absent=http.HTTPStatus.NOT_FOUND)
    except CommandFailed as error:
        _note(
            "the snapshot is saved, but no replica could be told, so the metrics do not"
            f" show it: {error.message}"
        )


def _save_details(file: Path, pruned: Pruned | None) -> dict[str, object]:
    """Return the fields of `save`'s JSON output that do not describe the content."""
    details: dict[str, object] = {"file": str(file)}
    if pruned is not None:
        details["kept"] = pruned.own
        details["kept_of_other_clusters"] = pruned.others
        details["removed"] = list(pruned.removed)
        details["damaged"] = sorted(pruned.damaged)
        # The next two fields name snapshot files that may hold data which this cluster
        # has lost. `_print_pruned` explains them to the user.
        details["later_writes"] = pruned.lost or None
        details["former_cluster"] = pruned.former or None
    return details


def _print_pruned(pruned: Pruned, summary: Summary) -> None:
    """Print which files were removed, kept, or not fully checked."""
    kept = f"kept {pruned.own} of this cluster"
    if pruned.other_clusters == 1 and not pruned.lost:
        kept += f", and {pruned.others} of another one"
    elif pruned.others:
        kept += f", and {pruned.others} others"
    if pruned.own + pruned.others > 1:
        kept += "; of the older files only the beginning and the end were checked"
    say(kept)
    if pruned.removed:
        say("removed the oldest: " + ", ".join(pruned.removed))
    for what, path in pruned.restorable.items():
        why = "this version can restore it" if summary.unverified else f"it has {what}"
        _note(f"{path.name} stays, too, because {why}")
    for name, reason in pruned.damaged.items():
        _note(f"{name} is no good backup, and was not counted: {reason}")
    if pruned.lost:
        _note(
            f"{pruned.lost} has later writes of this cluster. If this was not --stale,"
            " its disks went back in time, and these writes are lost: `registry doctor`"
        )
    elif pruned.former:
        _note(
            "this is the first snapshot of this cluster, and the newest of another is"
            f" {pruned.former}. If nobody has set up a new cluster, all disks were"
            " lost: docs/operations/recovery.md#restore-a-snapshot"
        )
    elif pruned.misnamed:
        _note(
            "a clock was wrong: older files have later times in their names"
            f" ({pruned.misnamed}). `registry snapshot newest` goes by their content"
        )


# -- starting a new cluster from old data

directory_option = click.option(
    "--data-dir",
    "directory",
    required=True,
    type=StrictPath(file_okay=False),
    help="The data directory of a replica that does not run.",
)


@snapshot.command()
@file_argument
@directory_option
@_reporting_refusals()
def restore(file: Path, directory: Path) -> None:
    """Begin a new cluster with the catalog in FILE.

    If FILE is a directory, its newest snapshot is used, as `newest` finds it. The data
    directory must be empty. After the restore, start one replica on that directory, and
    the others on empty directories. The others get the catalog from the first replica.
    All registrations are kept, and each lease starts again.

    \b
    Example:
      registry snapshot restore my.snap --data-dir /var/lib/service-registry
    """
    from registry.replication import offline, snapshot_files

    chosen: Newest | None = None
    try:
        path = file.absolute()
        if snapshot_files.is_directory(path):
            target = shlex.quote(str(directory))
            command = f"registry snapshot restore {{}} --data-dir {target}"
            chosen = _choose_newest(path, command)
            path = chosen.saved.path
            say(f"restoring {path.name}, {_about(chosen.saved)}")
        summary = offline.restore(path, directory.absolute())
    except snapshot_files.FileRefused as error:
        raise _with_older_file_hint(error, chosen) from None
    _print_next_steps(summary, directory)
    _warn_of_others(directory)


def _warn_of_others(directory: Path) -> None:
    """Warn if the peers named in this machine's settings already have a cluster."""
    try:
        begin_notices()
        others = peers_with_data()
    except CommandFailed as error:
        _note(f"the other replicas were not asked for their data: {error.message}")
        return
    for node_id, cluster_id in others.items():
        _note(
            f"{node_id} runs already, in cluster {cluster_id}, and will refuse this"
            f" replica. If that has the catalog, empty {directory} again: this replica"
            f" then joins it. If it began with empty disks, stop {node_id} and empty"
            " its data directory instead"
        )


@click.command()
@directory_option
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@_reporting_refusals()
def recover(directory: Path, *, yes: bool) -> None:
    """Begin a new cluster with the data of one surviving replica.

    Use this only if a majority of the replicas have permanently lost their disks. If
    you can get the disks back, start those replicas instead, and nothing is lost.

    \b
    Example:
      registry recover --data-dir /var/lib/service-registry
    """
    from registry.replication import offline

    with offline.stopped(directory.absolute()) as replica:
        if not replica.is_whole:
            advice = "recover from another one, or restore a saved snapshot"
            raise CommandFailed(f"{CATCHING_UP}: {advice}")
        _warn(replica, directory)
        if not yes:
            click.confirm("Begin a new cluster with it?", abort=True, err=True)
        summary = replica.begin_cluster()
    _print_next_steps(summary, directory)


def _warn(replica: StoppedReplica, directory: Path) -> None:
    """Tell the user which data may be lost by recovering from this replica."""
    summary = replica.summary
    others = [name for name in replica.members if name != replica.node_id]
    click.echo(
        f"{directory} holds the log of replica {replica.node_id or '(none yet)'} up to"
        f" index {summary.index}: {_counts(summary)}.",
        err=True,
    )
    if not others:
        click.echo(
            "It was the only replica: start it again, and nothing is lost.", err=True
        )
        return
    click.echo(
        f"Later writes that {' and '.join(others)} acknowledged are lost; services that"
        " are missing from the catalog must register again.\n"
        "The former cluster ends. Its other members, if any are left, can join the new"
        " one only with empty data directories.",
        err=True,
    )


def _print_next_steps(summary: Summary, directory: Path) -> None:
    """Say what a directory holds now, and how to go on."""
    click.echo(
        f"{directory} begins cluster {summary.cluster_id} at index {summary.index}:"
        f" {_counts(summary)}\n"
        "start its replica, and all others of its peer list on empty data directories:"
        " they get the catalog from it. Do not restore it there, too"
    )
    _warn_if_incomplete(summary, "the new cluster")
    _note(NO_LOCKS)
    since = _time(summary.saved_at_ms) or "the last write in this data"
    if summary.tokens:
        _note(
            f"the cluster's tokens are as of {since}: those removed since work again,"
            " and newer ones are lost. Check `registry token list`, then run `registry"
            " token review`: docs/operations/recovery.md#tokens-after-a-restore"
        )
    elif not summary.tokens_left_out:
        _note(f"if tokens were created in the cluster after {since}, they are lost")
    if summary.keys or summary.sessions:
        _note(
            "locks on keys that were granted later are unknown to this cluster. Stop"
            " the programs that hold locks on keys before you start it:"
            " docs/reference/keys.md#after-a-restore"
        )
