"""`registry docs`: shows a page of the manual, or searches all pages."""

import re
import shutil

import click

from registry.commands.failures import CommandFailed
from registry.commands.get_started.manual.pages import CONTENTS, LINK, Manual, Page
from registry.commands.get_started.manual.search import Search
from registry.commands.printing.output import is_terminal, note, say

MAX_HITS = 8
# Characters that people easily copy along with a path from a message.
_PUNCTUATION = "\"'`().,:;"


@click.command()
@click.argument("words", nargs=-1, metavar="[PAGE | WORDS...]")
@click.option(
    "--search", "must_search", is_flag=True, help="Search, even for a page's name."
)
def docs(words: tuple[str, ...], must_search: bool) -> None:
    """Show or search the manual, without a network.

    PAGE is a path that a message or an alert cites, or a page's name. Other words are
    searched for. Without an argument, the command lists all pages. If the output is
    piped, the page is printed as Markdown. The path of an example file prints that
    file.

    \b
    Examples:
      registry docs concepts
      registry docs docs/operations/on-call.md#no-replica-leads
      registry docs renew a certificate
    """
    manual = Manual()
    asked = " ".join(words).strip(_PUNCTUATION + " ")
    if must_search and not asked:
        raise click.UsageError("--search needs the words to search for.")
    if not must_search and (example := manual.example(asked)):
        click.echo(example, nl=False)
        return
    named = manual.paths_named(asked.partition("#")[0])
    if not must_search and (not asked or named or ".md" in asked):
        _show(*manual.find(asked or CONTENTS))
        if others := named[1:]:
            note(f"Other pages with this name: {', '.join(others)}")
        return
    hits = Search(manual).hits(asked)
    if not hits:
        raise CommandFailed(f"the manual has nothing on {asked!r}")
    if not any(hit.fits_well for hit in hits[:3]):
        note("Nothing fits well. These sections have only some of your words:")
    for hit in hits[:MAX_HITS]:
        say(hit.title, f"  registry docs {hit.citation}")


def _show(page: Page, text: str) -> None:
    def with_whole_path(link: re.Match[str]) -> str:
        """Rewrite a Markdown link's target into a path that this command accepts."""
        if link[0].startswith("!"):
            return f"(Picture: {link[1]})"
        return f"[{link[1]}]({page.target(link[2])})"

    text = LINK.sub(with_whole_path, text).rstrip()
    if not is_terminal():
        click.echo(text)
        return
    # Imported here, as rich is slow to import.
    from registry.commands.get_started.manual.terminal import laid_out

    size = shutil.get_terminal_size()
    text = laid_out(text, size.columns)
    if text.count("\n") + 1 < size.lines:
        click.echo(text)
    else:
        click.echo_via_pager(text)
