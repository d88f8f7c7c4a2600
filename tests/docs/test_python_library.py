"""The pages of the Python library have the code's methods, defaults and errors."""

import inspect

from docs.generators.library_table import PAGE, current_page
from registry.client import AsyncRegistry, Registry, errors
from registry.client.aio import TIMEOUT_S
from registry.client.presence.registrations import DRAIN_S, TTL_S
from tests.support.pages import TOP


def test_the_table_of_methods_is_current() -> None:
    assert PAGE.read_text() == current_page(), "python -m docs.generators.library_table"


def test_the_table_holds_for_the_blocking_client() -> None:
    def defaults(kind: type, method: str) -> dict[str, object]:
        parameters = inspect.signature(getattr(kind, method)).parameters
        return {name: one.default for name, one in parameters.items()}

    # Registry wraps its other methods, but spells these out.
    for method in ("__init__", "registered", "keep_registered", "lock", "call"):
        assert defaults(Registry, method) == defaults(AsyncRegistry, method)


def test_the_guide_has_the_defaults_of_a_registration() -> None:
    text = " ".join((TOP / "docs/guides/python.md").read_text().split())

    assert f"up to {TTL_S:g} s. The option `ttl_s`" in text
    assert f"{DRAIN_S:g} s later. The option `drain_s`" in text
    assert f"starts after {TIMEOUT_S:g} s" in text


def test_the_reference_names_every_error() -> None:
    kinds = [
        name
        for name, kind in vars(errors).items()
        if isinstance(kind, type) and issubclass(kind, errors.RegistryError)
    ]
    text = PAGE.read_text()

    assert kinds
    assert [name for name in kinds if f"`{name}`" not in text] == []
