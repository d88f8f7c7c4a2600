"""Lays out Markdown for a terminal."""

from textwrap import dedent
from typing import ClassVar

from rich.console import Console, ConsoleOptions, RenderResult
from rich.markdown import Markdown, MarkdownElement, TableElement
from rich.table import Table
from rich.theme import Theme

from registry.commands.get_started.manual.pages import CODE_BLOCK

MAX_WIDTH = 120
# Rich's own style for code has a black background, which does not suit light terminals.
_THEME = Theme({"markdown.code": "cyan"})


class _WholeTable(TableElement):
    """A table that wraps long words in narrow columns.

    By default, rich cuts them off.
    """

    def __rich_console__(
        self, console: Console, options: ConsoleOptions
    ) -> RenderResult:
        for table in super().__rich_console__(console, options):
            if isinstance(table, Table):
                for column in table.columns:
                    column.overflow = "fold"
            yield table


class _Prose(Markdown):
    elements: ClassVar[dict[str, type[MarkdownElement]]] = {
        **Markdown.elements,
        "table_open": _WholeTable,
    }


def laid_out(markdown: str, width: int) -> str:
    """Fit the prose to the width. Code stays as it is, so that it can be pasted."""
    console = Console(width=min(width, MAX_WIDTH), force_terminal=True, theme=_THEME)
    parts = []
    for number, part in enumerate(CODE_BLOCK.split(markdown)):
        is_code = number % 2 == 1
        if is_code:
            parts.append(dedent(part).rstrip())
        elif part.strip():
            with console.capture() as captured:
                # Text that continues a list item is indented. Strip it, or Markdown
                # would treat it as code.
                console.print(_Prose(part.strip(), hyperlinks=False))
            parts.append(captured.get().strip("\n"))
    return "\n\n".join(parts)
