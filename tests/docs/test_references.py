"""Pages for users list all that the code has, and show what it accepts."""

import importlib

import orjson

from registry.catalog.policy import Policy
from registry.commands.root import root
from registry.model import ServiceName
from registry.routing.breakers.transitions import diagram
from registry.routing.policies import rules as policy_rules
from tests.programs import settings_page
from tests.support.pages import TOP, blocks

CLIENT, ROUTING = "docs/guides/python.md", "docs/guides/routing.md"


def test_the_tables_of_settings_have_the_rows_of_the_command() -> None:
    """If this fails, run `make settings`."""
    assert settings_page.PAGE.read_text() == settings_page.updated_page()


def test_the_policy_that_is_shown_is_valid() -> None:
    (shown,) = [text for text in blocks("json", ROUTING) if "failover" in text]
    policy = policy_rules.read(orjson.loads(shown), ServiceName("my-service"))

    assert isinstance(policy, Policy), policy
    assert [share.pct for share in policy.routes[1].split] == [95, 5]


def test_the_diagram_of_the_breaker_is_the_state_table() -> None:
    assert blocks("mermaid", ROUTING) == [diagram()]


def test_the_page_of_the_command_line_names_every_command() -> None:
    text = (TOP / "docs/reference/cli.md").read_text()

    assert [name for name in root.commands if f"`{name}" not in text] == []


def test_the_page_of_the_client_names_every_error() -> None:
    errors = importlib.import_module("registry.client.errors")
    kinds = [
        name
        for name, kind in vars(errors).items()
        if isinstance(kind, type) and issubclass(kind, errors.RegistryError)
    ]
    text = (TOP / CLIENT).read_text()

    assert [name for name in kinds if f"`{name}`" not in text] == []
