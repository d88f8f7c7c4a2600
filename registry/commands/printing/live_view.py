"""The live view of `registry status --watch`, `registry dev` and `registry watch`.

A command yields frames. In a terminal, each frame replaces the previous one. In a pipe
or a file, each frame's lines are appended.
"""

import sys
from collections.abc import Iterable, Sequence
from typing import Protocol

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.table import Table

from registry.commands.printing.output import plain, say, texts_of
from registry.commands.printing.tables import GAP, styled, table_lines


class Frame(Protocol):
    """What is shown at one moment."""

    def screen(self, width: int, height: int) -> RenderableType:
        """Draw the frame for a terminal of this size."""

    def lines(self) -> Iterable[str]:
        """Return the frame as lines, for a pipe or a file."""


def show(frames: Iterable[Frame], *, as_lines: bool = False) -> None:
    """Show each frame as soon as it comes, until the last one."""
    if as_lines or not sys.stdout.isatty():
        for frame in frames:
            say(*frame.lines(), wrap=False)
            sys.stdout.flush()
        return
    console = Console(highlight=False)
    with Live(console=console, auto_refresh=False) as live:
        for frame in frames:
            live.update(frame.screen(console.width, console.height), refresh=True)


def whole_table(
    columns: Sequence[str], rows: Iterable[Sequence[object]], width: int
) -> RenderableType:
    """Make a table; if it is too wide, a row takes several lines."""
    return Group(*table_lines(columns, map(texts_of, rows), width))


def fitted_table(
    columns: Sequence[str],
    rows: Sequence[Sequence[object]],
    width: int,
    *,
    optional: Sequence[str],
) -> Table:
    """Make a table. Drop the ``optional`` columns, in order, until the table fits."""
    texts = [columns, *map(texts_of, rows)]
    kept = list(range(len(columns)))
    for name in optional:
        widths = [max(len(row[i]) for row in texts) for i in kept]
        if sum(widths) + GAP * (len(kept) - 1) <= width:
            break
        kept.remove(columns.index(name))
    table = Table(box=None, pad_edge=False, header_style="bold")
    for i in kept:
        table.add_column(columns[i], overflow="fold")
    for row in rows:
        table.add_row(*(styled(plain(row[i])) for i in kept))
    return table
