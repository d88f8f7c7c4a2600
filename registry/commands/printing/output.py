"""Prints the results of commands: tables for people, JSON for programs.

Names, hosts and notes come from clients. So they are never interpreted as markup, and
invisible characters are escaped. Every command prints through this module.

Scripts parse stdout as rows, so stdout gets only a command's result. A sentence about
the rows is a ``note``, which goes to stderr. If there are no rows, a command may print
one sentence to stdout in place of the table's header.
"""

import json
import logging
import os
import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol, TextIO

import click

from registry.support.names.addresses import host_port
from registry.support.wording.visible import visible, visible_json

INDENT = 2
# Matches a suggested command that has no backticks. Such a command extends to the end
# of the line.
_COMMAND = r"(?:(?:^|(?<=: ))(?:registry|pip)|make run) .*"
_PIECE = re.compile(rf"( *)({_COMMAND}|(?:`[^`]*`|[^ ])+)")

output_option = click.option(
    "--output",
    type=click.Choice(["table", "json"]),
    default="table",
    show_default=True,
    help="A table for people, or JSON for programs.",
)
wide_option = click.option(
    "--wide",
    is_flag=True,
    help="Show all columns, exact times and whole texts, even if rows take more lines.",
)


def is_terminal() -> bool:
    """True if stdout is a terminal."""
    return sys.stdout is not None and sys.stdout.isatty()


def say(*lines: str, err: bool = False, wrap: bool = True, colour: str = "") -> None:
    """Write lines of text. A line break within a line is written as an escape.

    In a terminal, long lines are broken between words, unless ``wrap`` is false.
    """
    width = _terminal_width(sys.stderr if err else sys.stdout) if wrap else 0
    for line in map(visible, lines):
        text = "\n".join(wrapped(line, width)) if width else line
        if colour and not os.environ.get("NO_COLOR"):
            text = click.style(text, fg=colour)
        click.echo(text, err=err)


def note(*lines: str) -> None:
    """Write remarks to stderr, so that a script does not mistake them for rows."""
    say(*lines, err=True)


def wrapped(line: str, width: int) -> list[str]:
    """Break a line between words; the lines after the first are indented.

    Ids, addresses and times stay whole, so that they can be copied. Commands stay whole
    too, because a pasted command with a line break would run too early. A piece that is
    wider than the terminal gets a line of its own, which the terminal wraps.
    """
    from rich.cells import cell_len  # Imported here, as scripts do not need it.

    text = line.lstrip(" ")
    if cell_len(line) <= width or not text:
        return [line]
    indent = len(line) - len(text)
    (_, first), *others = _PIECE.findall(text)
    lines = [" " * indent + first]
    for gap, piece in others:
        if cell_len(lines[-1] + gap + piece) <= width:
            lines[-1] += gap + piece
        elif indent + INDENT + cell_len(piece) <= width:
            lines.append(" " * (indent + INDENT) + piece)
        else:
            lines.append(piece)
    return lines


def _terminal_width(stream: TextIO | None) -> int:
    """Return the terminal's width; 0 if it is unknown, or this is not a terminal."""
    try:
        return os.get_terminal_size(stream.fileno()).columns if stream else 0
    except OSError, ValueError:
        return 0


def show_warnings() -> None:
    """Write the warnings of the client library to stderr.

    Invisible characters in them are escaped, as in all other text that we print.
    """
    handler = logging.StreamHandler()
    handler.setLevel(logging.WARNING)
    handler.addFilter(_make_visible)
    logging.getLogger().addHandler(handler)


def _make_visible(record: logging.LogRecord) -> bool:
    record.msg, record.args = visible(record.getMessage()), ()
    return True


def print_json(value: object) -> None:
    """Write one JSON document."""
    click.echo(json_text(value))


def print_result(output: str, document: object, *lines: str) -> None:
    """Write the document for ``--output json``, and otherwise the lines."""
    if output == "json":
        print_json(document)
    else:
        say(*lines)


def json_text(value: object, indent: int | None = 2) -> str:
    """Return a value as JSON, with JSON's own escapes for invisible characters."""
    text = json.dumps(value, indent=indent, ensure_ascii=False)
    return "\n".join(map(visible_json, text.split("\n")))


def print_table(
    columns: Sequence[str],
    rows: Iterable[Sequence[object]],
    *,
    keep_empty: bool = False,
) -> None:
    """Write a table; a status gets its colour.

    With ``keep_empty``, even a narrow terminal shows columns that have no value.
    """
    # Imported here, as importing rich takes longer than a request to a replica.
    from registry.commands.printing import tables

    tables.write(columns, map(texts_of, rows), keep_empty=keep_empty)


def print_rows(
    rows: Sequence[Mapping[str, object]], *, optional: Sequence[str], wide: bool
) -> None:
    """Print a table for a command that has ``--wide``. A row maps columns to values.

    Unless ``wide`` is true, each row takes exactly one line of a terminal: see
    `tables.compact_lines`.
    """
    from registry.commands.printing import tables

    if not rows:
        return
    columns, texts = list(rows[0]), [texts_of(list(row.values())) for row in rows]
    if wide or not is_terminal():
        tables.write(columns, texts, keep_empty=False)
    else:
        tables.write_compact(columns, texts, optional)


def texts_of(row: Sequence[object]) -> list[str]:
    """Render the values of a row."""
    return [plain(value) for value in row]


class _Addressed(Protocol):
    host: str
    port: int


def address_of(one: _Addressed) -> str:
    """Render the ``host:port`` of an instance, a change or a breaker."""
    return host_port(plain(one.host), one.port)


def plain(value: object) -> str:
    """Render a value as one line."""
    # A missing or empty value is shown as "-". That includes msgspec's UNSET, for which
    # ``not value`` is true. Testing for UNSET by name would mean importing msgspec,
    # which some commands do not need otherwise.
    if not value and not isinstance(value, int | float):
        return "-"
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, list):
        return ",".join(plain(item) for item in value)
    if isinstance(value, dict):
        return ",".join(f"{plain(k)}={plain(v)}" for k, v in value.items())
    return visible(str(value))
