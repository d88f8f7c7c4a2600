"""`registry keys`: read and write the key-value store."""

import json
import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from typing import IO

import click

from registry.commands.arguments.known_names import key_names
from registry.commands.arguments.options import Count
from registry.commands.asking import keys as store
from registry.commands.asking.keys import StoredKey
from registry.commands.asking.replicas import each_page, parse_urls, target_options
from registry.commands.change.keys import exports
from registry.commands.change.keys.editing import edited
from registry.commands.failures import CommandFailed, Unavailable, WrongSetting
from registry.commands.printing.output import (
    is_terminal,
    note,
    print_json,
    print_result,
    print_table,
    say,
)
from registry.commands.printing.waiting import end_notices
from registry.errors import NotFound, NotPermitted
from registry.state.keys.limits import MAX_VALUE_BYTES
from registry.support.names.prefix_patterns import prefix_of
from registry.support.parsing.streams import read_at_most
from registry.support.wording.visible import visible
from registry.wire.keys import Keys

COLUMNS = ("name", "keys", "size_bytes", "session")
PARTIAL = "registry: this covers only the keys that your token may read"
# How long a blocking read waits. This must be shorter than the request's timeout.
WAIT = "5s"
WATCH_PAUSE_S, RETRY_PAUSE_S = 0.1, 1.0

key_argument = click.argument("key", shell_complete=key_names)
folder_argument = click.argument("folder", required=False, shell_complete=key_names)
force_option = click.option("--force", is_flag=True, help="Even if a key is locked.")


@click.group()
def keys() -> None:
    """Read and write the key-value store.

    The FOLDER app covers the key app and all keys below app/, but not apple.

    \b
    Example:
      registry keys put config/shop/colour green
    """


@keys.command()
@key_argument
@target_options
def get(key: str, url: str, output: str) -> None:
    """Print a value. A pipe gets its exact bytes.

    \b
    Example:
      registry keys get config/shop/logo > logo.png
    """
    if (one := store.read_key(parse_urls(url), key)) is None:
        raise CommandFailed(f"there is no key {key}", code=NotFound.code)
    if output == "json":
        print_json(exports.entry_of(one) | {"index": one.index, "session": one.session})
    elif is_terminal():
        for line in _text(one).replace("\r\n", "\n").removesuffix("\n").split("\n"):
            click.echo("\t".join(map(visible, line.split("\t"))))
    else:
        click.echo(one.value, nl=False)


@keys.command()
@key_argument
@click.argument("value", metavar="VALUE|-", type=os.fsencode)
@click.option("--flags", type=Count(0, exports.MAX_FLAGS), help="Replace its flags.")
@force_option
@target_options
def put(
    key: str, value: bytes, flags: int | None, url: str, output: str, *, force: bool
) -> None:
    """Set a key to VALUE. If VALUE is -, read standard input.

    \b
    Examples:
      registry keys put config/shop/retries -- -1
      cat logo.png | registry keys put config/shop/logo -
    """
    # For a value such as "@name", Consul's CLI would read the file of that name.
    # Refuse, rather than silently store the text "@name".
    if value.startswith(b"@") and os.path.isfile(value[1:]):
        raise WrongSetting("to send this file, or this text, pipe it to `put KEY -`")
    if value == b"-":
        value = sys.stdin.buffer.read(MAX_VALUE_BYTES + 1)
    if len(value) > MAX_VALUE_BYTES:
        raise WrongSetting(exports.TOO_LARGE)
    store.write_key(parse_urls(url), key, value, flags=flags, force=force)
    print_result(output, {"written": 1}, f"{key}: written")


@keys.command()
@key_argument
@force_option
@target_options
def edit(key: str, url: str, output: str, *, force: bool) -> None:
    """Change or create a key in $EDITOR. An empty text cancels.

    \b
    Example:
      registry keys edit config/shop/application.yml
    """
    urls = parse_urls(url)
    old = store.read_key(urls, key) or StoredKey(key)
    old.refuse_if_locked(force=force)
    with edited(old) as value:
        if value == old.value:
            print_result(output, {"written": 0}, f"{key}: unchanged")
        elif store.write_key(urls, key, value, flags=old.flags, index=old.index):
            print_result(output, {"written": 1}, f"{key}: written")
        else:
            raise CommandFailed(f"{key} was changed meanwhile, and that change stays")


@keys.command()
@key_argument
@click.option("--recurse", is_flag=True, help="Delete a whole folder.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@force_option
@target_options
def delete(
    key: str, url: str, output: str, *, recurse: bool, yes: bool, force: bool
) -> None:
    """Delete a key, or a folder.

    \b
    Example:
      registry keys delete config/shop --recurse
    """
    urls = parse_urls(url)
    if not recurse and store.read_key(urls, key):
        store.write_key(urls, key, None, force=force)
        return print_result(output, {"deleted": 1}, f"{key}: deleted")
    if not (found := _visible_tree(urls, key) if recurse else _tree(urls, key)):
        return print_result(output, {"deleted": 0}, f"{key}: nothing to delete")
    what = f"{_count(found)} ({sum(bool(one.session) for one in found)} locked)"
    if not recurse or not (yes or sys.stdin.isatty()):
        option = "--yes" if recurse else "--recurse"
        raise WrongSetting(f"the folder {key} has {what}; to delete it, add {option}")
    for one in found:
        one.refuse_if_locked(force=force)
    if not yes:
        click.confirm(visible(f"Delete {key}, with {what}?"), abort=True, err=True)
    # Delete only the keys that were listed above, and only if they have not changed
    # since.
    _in_batches(urls, store.delete_batch, [replace(one, value=b"") for one in found])
    return print_result(output, {"deleted": len(found)}, f"{key}: deleted {what}")


@keys.command(name="list")
@folder_argument
@click.option("--recurse", is_flag=True, help="List the keys of all subfolders, too.")
@target_options
def list_(folder: str | None, url: str, output: str, *, recurse: bool) -> None:
    """List the keys and subfolders of a folder, without values.

    \b
    Example:
      registry keys list config
    """
    urls, name = parse_urls(url), folder or ""
    rows = ([] if recurse else list(_level(urls, name))) or [
        (one.key, None, len(one.value), one.session or None)
        for one in _visible_tree(urls, name)
    ]
    if output == "json":
        print_json([dict(zip(COLUMNS, row, strict=True)) for row in rows])
    elif rows:
        print_table(COLUMNS, rows)
    else:
        say("no keys")


@keys.command()
@folder_argument
@target_options
def watch(folder: str | None, url: str, output: str) -> None:
    """Print the values of a key or folder, and then each change.

    It runs until ctrl-C. If a key changes several times in quick succession, it may
    show only the last change.

    \b
    Example:
      registry keys watch config/shop --output json
    """
    known: dict[str, StoredKey] = {}
    with suppress(KeyboardInterrupt):
        for now in _states(parse_urls(url), folder or ""):
            for key in sorted(known.keys() | now.keys()):
                if (one := now.get(key)) and one.has_content_of(known.get(key)):
                    continue
                line = f"set {key} = {_text(one)}" if one else f"deleted {key}"
                entry = exports.entry_of(one) if one else {"key": key, "deleted": True}
                say(json.dumps(entry) if output == "json" else line, wrap=False)
            known = now


@keys.command()
@folder_argument
@target_options
def export(folder: str | None, url: str, output: str) -> None:
    """Print a folder, or all keys, in the format of Consul.

    \b
    Example:
      registry keys export config > config.json
    """
    if not (found := _visible_tree(parse_urls(url), folder or "")):
        note("registry: there are no keys to export")
    click.echo(json.dumps(list(map(exports.entry_of, found)), indent="\t"))


@keys.command(name="import")
@click.argument("file", metavar="FILE|-", type=click.File("rb"))
@force_option
@target_options
def import_(file: IO[bytes], url: str, output: str, *, force: bool) -> None:
    """Write the keys of an export. Other keys stay.

    \b
    Example:
      consul kv export config/ | registry keys import -
    """
    try:
        wanted = exports.read_export(read_at_most(file.read, store.MAX_JSON_BYTES + 1))
    except ValueError as error:
        raise WrongSetting(f"{getattr(file, 'name', '<stdin>')}: {error}") from None
    urls, changes = parse_urls(url), []
    present = store.read_keys(urls, wanted)
    for key, one in wanted.items():
        if not one.has_content_of(present.get(key)):
            old = present.get(key) or StoredKey(key)
            old.refuse_if_locked(force=force)
            changes.append(replace(one, index=old.index))
    _in_batches(urls, store.write_batch, changes)
    same = len(wanted) - len(changes)
    counts = {"written": len(changes), "unchanged": same}
    print_result(output, counts, f"{_count(changes)} written, {same} unchanged")


def _in_batches(
    urls: list[str],
    send: Callable[[list[str], list[StoredKey]], bool],
    changes: list[StoredKey],
) -> None:
    done = 0
    try:
        for batch in store.batches(changes):
            if not send(urls, batch):
                raise CommandFailed("another client has changed one of the keys")
            done += len(batch)
    except (CommandFailed, KeyboardInterrupt) as cause:
        error = cause if isinstance(cause, CommandFailed) else CommandFailed("stopped")
        hint = f"done: at least {done} of {_count(changes)}; a second run does the rest"
        raise error.with_hint(hint) from None


def _prefix(folder: str) -> str:
    return folder and folder.removesuffix("/") + "/"


def _tree(urls: list[str], name: str) -> list[StoredKey]:
    found, prefix = store.read_tree(urls, name), _prefix(name)
    if prefix_of(name) is not None and not found:
        raise WrongSetting(f"there is no key {name}; name a folder without the star")
    return [one for one in found if one.key == name or one.key.startswith(prefix)]


def _visible_tree(urls: list[str], name: str) -> list[StoredKey]:
    """Like ``_tree``, but warn if some keys may be hidden from the token."""
    found = _tree(urls, name)
    if not store.sees_whole_tree(urls, _prefix(name)):
        if not found:
            text = "your token sees no key here, but may not read the whole folder"
            raise CommandFailed(text, code=NotPermitted.code)
        note(PARTIAL)
    return found


def _level(urls: list[str], folder: str) -> Iterator[tuple[object, ...]]:
    for answer in each_page(urls, "keys", prefix=_prefix(folder) or None):
        page = answer.read(Keys)
        yield from ((one.name, one.key_count, None, None) for one in page.folders)
        for key in page.keys:
            yield key.name, None, key.size_bytes, key.holder.id if key.holder else None
    if not page.whole and (page.folders or page.keys):
        note(PARTIAL)


def _states(urls: list[str], name: str) -> Iterator[dict[str, StoredKey]]:
    """Yield the folder's keys whenever the folder's index changes.

    A decrease of the index counts as a change, too: the cluster may have been replaced.
    """
    index, is_partitioned = None, False
    if not store.sees_whole_tree(urls, _prefix(name)):
        note(PARTIAL)
    while True:
        try:
            # The blocking read lists only the key names of one folder level, so that an
            # idle watch loads no values.
            latest = store.ask_key(
                urls, "GET", name, keys="", separator="/", index=index, wait=WAIT
            ).field("index")
            if latest != index or is_partitioned:
                yield {one.key: one for one in _tree(urls, name)}
            if is_partitioned:
                note("registry: changes arrive again")
            index, is_partitioned = latest, False
            end_notices()
        except Unavailable as error:
            if index is None:
                raise
            if not is_partitioned:
                note(*f"registry: still trying, but {error.message}".split("\n"))
            is_partitioned = True
        time.sleep(RETRY_PAUSE_S if is_partitioned else WATCH_PAUSE_S)


def _text(one: StoredKey) -> str:
    return one.value.decode(errors="backslashreplace")


def _count(found: list[StoredKey]) -> str:
    return "1 key" if len(found) == 1 else f"{len(found)} keys"
