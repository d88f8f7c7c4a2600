"""What commands print, and how they parse their arguments."""

import json
import subprocess
import sys
from types import SimpleNamespace

import pytest

from registry.commands.arguments.options import parse_metadata
from registry.commands.asking.answer import objects_in
from registry.commands.failures import WrongSetting
from registry.commands.printing.output import (
    address_of,
    json_text,
    plain,
    print_result,
)
from registry.commands.printing.tables import styled


def test_markup_and_control_characters_are_shown_as_text() -> None:
    assert styled("[red]x[/red]").plain == "[red]x[/red]"
    assert plain("a\x1b[2Jb\n") == r"a\x1b[2Jb\n"
    assert plain({"k": "v\r"}) == r"k=v\r"
    assert plain(["a", "b"]) == "a,b"


def test_addresses_are_shown_as_in_urls() -> None:
    assert address_of(SimpleNamespace(host="fd00::a", port=80)) == "[fd00::a]:80"
    assert address_of(SimpleNamespace(host="web\x1b", port=80)) == r"web\x1b:80"


def test_json_is_exact_and_shows_hidden_characters() -> None:
    value = {"k\u202e": ["a\x9b\x7f\n", "\ud800\U000e0041", "שלום"]}

    assert json.loads(json_text(value)) == value
    assert r"k\u202e" in json_text(value)
    assert "שלום" in json_text(value)
    json_text(value).encode()


def test_hidden_characters_in_a_warning_are_shown() -> None:
    program = (
        "import logging; from registry.commands.printing.output import show_warnings;"
        "show_warnings(); logging.getLogger('registry.client').warning('%s', 'a\\x1b')"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True)

    assert done.stderr == b"a\\x1b\n"


def test_metadata_is_given_as_key_and_value() -> None:
    assert parse_metadata(("a=1=2", "b=")) == {"a": "1=2", "b": ""}
    with pytest.raises(WrongSetting, match="KEY=VALUE"):
        parse_metadata(("a",))


def test_a_result_is_for_programs_or_for_people(
    capsys: pytest.CaptureFixture[str],
) -> None:
    print_result("json", [], "done")
    print_result("table", [], "done")

    assert capsys.readouterr().out == "[]\ndone\n"


def test_only_the_objects_of_a_list_are_used() -> None:
    assert objects_in(["x", {"kept": True}]) == [{"kept": True}]
    assert objects_in(None) == objects_in({"kept": True}) == []
