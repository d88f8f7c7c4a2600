"""Lays out tables so that ids, addresses and times stay whole, and can be copied.

In a terminal that is too narrow for a table, each row takes several lines:

    service_id                            address        status
      zone  weight  version  last heartbeat
    0b8f1b52-6c0d-4f6e-9d5c-0c5b0f1f2a11  10.0.0.7:8500  healthy
      eu-1  100     1.4.2    2026-12-23T10:15:02Z

Only sentences, which are in the last column, are broken between words. Other values get
no line break, even if they are wider than the terminal. The terminal wraps such a value
itself, so the user can still copy it as one line.

A compact table has one line for each row instead, and leaves out what does not fit.
"""

import re
import textwrap
from bisect import insort
from collections.abc import Iterable, Sequence
from statistics import median_low

from rich.cells import cell_len
from rich.console import Console
from rich.text import Text

from registry.support.wording.phrases import MANY_ERRORS

# How `output.plain` writes a missing value.
NOTHING = "-"

GAP = 2
INDENT = 2
# The minimum width for a column of sentences. If less width is left, that column moves
# to a line of its own.
MIN_SENTENCE = 24
# A few unusually wide cells do not change the layout of the whole table, as long as at
# most one row in ROWS_PER_WIDE_ONE has such a cell. In those rows, the cells after the
# wide cell move to the next line.
ROWS_PER_WIDE_ONE = 4
STATUS_STYLES = {
    "healthy": "green",
    "starting": "yellow",
    "draining": "yellow",
    "unhealthy": "red",
    "cut off": "red",
    "held back": "yellow",
    "up": "green",
    "down": "red",
    "degraded": "yellow",
    "drained": "yellow",
    "good": "green",
    "worse": "red",
    "failing": "red",
    "leader": "bold green",
    "candidate": "yellow",
    "yes": "green",
    "no": "red",
}

_Row = Sequence[Text]
# Where a column's cells begin. A table row may take several lines, so this is a pair:
# the number of the line within the row, and the offset from the left edge.
_Place = tuple[int, int]


def write(
    columns: Sequence[str], rows: Iterable[Sequence[str]], *, keep_empty: bool
) -> None:
    """Write a table to stdout."""
    console = Console(highlight=False)
    # In a pipe there is no width to fit into.
    width = console.width if console.file.isatty() else None
    for line in table_lines(columns, rows, width, keep_empty=keep_empty):
        if width is not None:
            line.rstrip()
        console.print(line, soft_wrap=True)


def write_compact(
    columns: Sequence[str], rows: Iterable[Sequence[str]], optional: Sequence[str]
) -> None:
    """Write a compact table to the terminal, and say what it leaves out."""
    console = Console(highlight=False)
    lines, missing = compact_lines(columns, rows, console.width, optional)
    for line in lines:
        console.print(line, soft_wrap=True)
    if missing:
        console.print(Text(f"--wide adds: {', '.join(missing)}", style="dim"))


def compact_lines(
    columns: Sequence[str],
    rows: Iterable[Sequence[str]],
    width: int,
    optional: Sequence[str],
) -> tuple[list[Text], list[str]]:
    """Return one line for each row, and the names of the columns left out.

    ``optional`` lists the columns that may be left out, the most important first. They
    are shown whole or not at all. A line that is still too long is truncated, but never
    within its first cell: people copy that cell into other commands.
    """
    table = _without_empty_columns(_table(columns, rows))
    names = [cell.plain for cell in table[0]]
    lengths = _lengths(table)
    widths = [max(column) for column in lengths]
    kept = [number for number, name in enumerate(names) if name not in optional]
    if _total([widths[i] for i in kept]) > width:
        # Even the required columns do not fit. So ignore unusually long values when
        # choosing the first column's width. Otherwise a few long addresses would widen
        # all rows.
        header, *firsts = lengths[0]
        usual = 2 * median_low(firsts or [0])
        widths[0] = max([header, *(length for length in firsts if length <= usual)])
    else:
        for number in (names.index(name) for name in optional if name in names):
            if _total([widths[i] for i in (*kept, number)]) <= width:
                insort(kept, number)
    missing = [name for number, name in enumerate(names) if number not in kept]
    lines = [_joined([(row[i], widths[i]) for i in kept]) for row in table]
    if any(line.cell_len > width for line in lines):
        missing.append("whole texts")
    for line, length in zip(lines, lengths[0], strict=True):
        has_room = length + GAP < width
        line.truncate(
            width if has_room else length, overflow="ellipsis" if has_room else "crop"
        )
    return lines, missing


def _joined(cells: Iterable[tuple[Text, int]]) -> Text:
    """Join cells into a line. A cell that is too wide pushes the next cell right."""
    line, start = Text(), 0
    for cell, width in cells:
        if start:
            line.pad_right(max(GAP, start - line.cell_len))
        line.append_text(cell)
        start += width + GAP
    return line


def styled(text: str) -> Text:
    """Render a text without markup; a status gets its colour."""
    return Text(text, style=STATUS_STYLES.get(text, ""))


def table_lines(
    columns: Sequence[str],
    rows: Iterable[Sequence[str]],
    width: int | None,
    *,
    keep_empty: bool = False,
) -> list[Text]:
    """Return the lines of a table. If ``width`` is None, each row takes one line.

    If the table is too wide, columns without any value are left out, unless
    ``keep_empty`` is true.
    """
    table = _table(columns, rows)
    widths = [max(column) for column in _lengths(table)]
    if width is None or _total(widths) <= width:
        for row in table:
            for cell, column_width in zip(row, widths, strict=True):
                cell.pad_right(column_width - cell_len(cell.plain))
        return [Text(" " * GAP).join(row) for row in table]
    if not keep_empty:
        table = _without_empty_columns(table)
    places = _places(_narrowed(table, width), width)
    return [line for row in table for line in _row_lines(row, places, width)]


def _table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> list[_Row]:
    header = [Text(name, style="bold") for name in columns]
    return [header, *(_styled_row(columns, row) for row in rows)]


def _styled_row(columns: Sequence[str], row: Sequence[str]) -> _Row:
    cells = [styled(text) for text in row]
    errors = cells[columns.index("errors")] if "errors" in columns else Text()
    if (pct := re.match(r"[\d.]+(?=%)", errors.plain)) and (
        float(pct[0]) / 100 >= MANY_ERRORS
    ):
        errors.style = "red"
        return [Text(one.plain) if one.style == "green" else one for one in cells]
    return cells


def _lengths(table: Sequence[_Row]) -> list[list[int]]:
    """Return the cell lengths of each column, starting with the header's length."""
    return [[cell_len(cell.plain) for cell in column] for column in _columns(table)]


def _columns(table: Sequence[_Row]) -> list[_Row]:
    return list(zip(*table, strict=True))


def _total(widths: Sequence[int]) -> int:
    return sum(widths) + GAP * (len(widths) - 1)


def _without_empty_columns(table: Sequence[_Row]) -> list[_Row]:
    first, *others = _columns(table)
    kept = [column for column in others if {c.plain for c in column[1:]} != {NOTHING}]
    return list(zip(first, *kept, strict=True))


def _narrowed(table: Sequence[_Row], width: int) -> list[int]:
    """Return the narrowest possible width for each column.

    Sometimes the table is too wide only because of a few long cells in one column. That
    column's width is then chosen without these cells. In a row with such a long cell,
    the cells after it move to the next line.
    """
    lengths = _lengths(table)
    widths = [max(column) for column in lengths]
    if any(" " in row[-1].plain for row in table[1:]):
        words = (word for row in table for word in row[-1].plain.split(" "))
        widths[-1] = min(widths[-1], max(MIN_SENTENCE, *map(cell_len, words)))
    excess = _total(widths) - width
    if excess <= 0:
        return widths
    choices = []
    for number, (header, *others) in enumerate(lengths[:-1]):
        room = widths[number] - excess
        fitting = [length for length in others if length <= room]
        wide = len(others) - len(fitting)
        if header <= room and wide * ROWS_PER_WIDE_ONE <= len(others):
            choices.append((wide, number, max(header, *fitting)))
    if choices:
        _, number, widths[number] = min(choices)
    return widths


def _places(widths: Sequence[int], width: int) -> list[_Place]:
    """Assign the columns to lines, filling each line before starting the next."""
    places: list[_Place] = []
    line = start = 0
    for own in widths:
        if places and start + own > width:
            line, start = line + 1, INDENT
        places.append((line, start))
        start += own + GAP
    return places


def _row_lines(row: _Row, places: Sequence[_Place], width: int) -> list[Text]:
    start_of_last = places[-1][1]
    first, *more = _broken(row[-1], width - start_of_last)
    lines: list[Text] = []
    present = None
    for cell, (line, start) in zip([*row[:-1], first], places, strict=True):
        # Start a new line if this column belongs on one, or if the previous cell is
        # wider than its column and leaves no room for this cell.
        if line != present or cell_len(lines[-1].plain) + GAP > start:
            lines.append(Text())
            present = line
        lines[-1].pad_right(start - cell_len(lines[-1].plain))
        lines[-1].append_text(cell)
    return lines + [Text(" " * start_of_last).append_text(part) for part in more]


def _broken(cell: Text, width: int) -> list[Text]:
    """Break a sentence between its words."""
    if cell_len(cell.plain) <= width:
        return [cell]
    lines = textwrap.wrap(
        cell.plain, width, break_long_words=False, break_on_hyphens=False
    )
    return [Text(line, style=cell.style) for line in lines]
