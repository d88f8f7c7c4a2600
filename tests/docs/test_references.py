"""Pages for users list all that the code has, and show what it accepts."""

import re

import pytest

from docs.generators import limits_page, settings_page
from registry.commands.root import root
from registry.telemetry.metric_table import METRICS
from tests.support.pages import TOP


def test_the_tables_of_settings_have_the_rows_of_the_command() -> None:
    """If this fails, run `make settings`."""
    assert settings_page.PAGE.read_text() == settings_page.updated_page()


@pytest.mark.slow
def test_the_page_of_limits_was_generated_from_this_code() -> None:
    """If this fails, run `make settings`."""
    assert limits_page.PAGE.read_text() == limits_page.current_page()


def test_the_page_of_limits_names_only_real_metrics() -> None:
    named = set(re.findall(r"`(registry_\w+)`", limits_page.PAGE.read_text()))

    assert named
    assert named <= METRICS.keys()


def test_the_page_of_the_command_line_names_every_command() -> None:
    text = (TOP / "docs/reference/cli.md").read_text()

    assert [name for name in root.commands if f"`{name}" not in text] == []
