"""The examples in the docstrings of the pure modules are true."""

import doctest
import importlib

import pytest

MODULES = (
    "errors",
    "instance",
    "asking.addresses",
    "asking.queries",
    "asking.asker",
    "asking.reasons",
    "presence.claim",
    "calling.names",
    "picking.outcomes",
    "integrations.target",
    "watching.event_stream",
)


@pytest.mark.parametrize("name", MODULES)
def test_examples_in_docstrings_are_true(name: str) -> None:
    module = importlib.import_module(f"registry.client.{name}")
    failed, tried = doctest.testmod(module, optionflags=doctest.ELLIPSIS)

    assert tried > 0
    assert failed == 0
