"""Reads lists of all services, or of only those that the token may discover.

If the token may not discover all services, a user at a terminal gets the partial list
with a note. A script would not see the note, so it must ask for the partial list with
`--permitted`.
"""

import click

from registry.commands.asking.replicas import ask, each_page
from registry.commands.failures import CommandFailed
from registry.commands.printing.output import is_terminal, note
from registry.errors import NotPermitted

PART = "only the services that your token may discover"

permitted_option = click.option(
    "--permitted", is_flag=True, help=f"Show {PART}. A terminal does that by default."
)


class Lists:
    """Reads lists for one command, and remembers whether any list was incomplete."""

    def __init__(self, output: str, *, permitted: bool) -> None:
        wants_part = permitted or (output != "json" and is_terminal())
        # The value of the query parameter `permitted`.
        self.permitted = "true" if wants_part else None
        self.is_partial = False

    def ask(
        self, urls: list[str], name: str, **query: object
    ) -> list[dict[str, object]]:
        """Read a whole list, like ``ask_pages``, and record whether it is partial."""
        try:
            pages = list(each_page(urls, name, **query, permitted=self.permitted))
        except CommandFailed as error:
            is_for_all = not (self.permitted or query.get("service"))
            if is_for_all and error.has_code(NotPermitted.code) and _has_part(urls):
                raise error.with_hint(f"--permitted shows {PART}") from None
            raise
        self.is_partial |= any(page.field("partial") for page in pages)
        return [item for page in pages for item in page.items(name)]

    def fields(self) -> dict[str, object]:
        """Return the JSON field ``partial`` if any list was partial, or else {}."""
        return {"partial": True} if self.is_partial else {}

    def note_part(self) -> None:
        """Print a note if the output is partial."""
        if self.is_partial:
            note(f"this shows {PART}")


def _has_part(urls: list[str]) -> bool:
    """True if --permitted would work.

    It needs replicas of 0.5.0 or newer, and a token with the ``discover`` permission.
    """
    try:
        ask(urls, "GET", "/services?permitted&limit=1")
    except CommandFailed:
        return False
    return True
