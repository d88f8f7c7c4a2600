"""Lets a person change a value in an editor."""

import re
from codecs import BOM_UTF8
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile

import click

from registry.commands.asking.keys import StoredKey
from registry.commands.failures import CommandFailed
from registry.commands.printing.output import note


@contextmanager
def edited(old: StoredKey) -> Iterator[bytes]:
    """Yield the edited value. After a failure, the user's edits are kept in a file."""
    if not _is_text(old.value):
        raise CommandFailed(f"{old.key} is not UTF-8 text; use `get` and `put`")
    ending = re.search(r"\.\w{1,10}\Z", old.key)
    suffix = ending[0] if ending else ".txt"
    with NamedTemporaryFile(prefix="key-", suffix=suffix, delete=False) as file:
        file.write(old.value)
    path = Path(file.name)
    try:
        click.edit(filename=file.name)
        if not _is_text(saved := path.read_bytes()):
            raise CommandFailed("nothing was changed: save the text as UTF-8")
        yield _in_style_of(old.value, saved)
    except BaseException:
        if path.exists() and path.read_bytes() != old.value:
            note(f"your text is kept in {path}")
        else:
            path.unlink(missing_ok=True)
        raise
    path.unlink()


def _is_text(value: bytes) -> bool:
    return b"\0" not in value and value.decode(errors="ignore").encode() == value


def _in_style_of(old: bytes, new: bytes) -> bytes:
    """Undo an editor's changes to line ends and the byte-order mark.

    If the new text is empty, the edit is cancelled, and the old value is returned.
    """
    new = new.removeprefix(BOM_UTF8)
    if not new.strip():
        return old
    if len(ends := set(re.findall(rb"\r?\n", old))) == 1:
        new = re.sub(rb"\r?\n", ends.pop(), new)
    if not old.endswith(b"\n"):
        new = re.sub(rb"\r?\n\Z", b"", new)
    return BOM_UTF8 + new if old.startswith(BOM_UTF8) else new
