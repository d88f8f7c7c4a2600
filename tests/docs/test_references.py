"""Pages for users list all that the code has, and show what it accepts."""

from docs.generators import settings_page
from registry.commands.root import root
from tests.support.pages import TOP


def test_the_tables_of_settings_have_the_rows_of_the_command() -> None:
    """If this fails, run `make settings`."""
    assert settings_page.PAGE.read_text() == settings_page.updated_page()


def test_the_page_of_the_command_line_names_every_command() -> None:
    text = (TOP / "docs/reference/cli.md").read_text()

    assert [name for name in root.commands if f"`{name}" not in text] == []
