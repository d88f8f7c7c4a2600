"""How `registry policy` shows documents, and parses edited text."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from registry.commands.asking.answer import JsonAnswer
from registry.commands.change.policy import (
    MAX_CHARS,
    SETTING,
    commented,
    differing,
    mistakes_of,
    parsed,
    policy_of,
    rows,
    text_of,
    uncommented,
)
from registry.commands.failures import CommandFailed
from registry.commands.root import root
from registry.routing.policies.document import full
from registry.state.catalog.policies.policy import DEFAULT


def test_each_field_is_a_row_that_marks_defaults() -> None:
    document = full(DEFAULT)
    document["retry"] = {"attempts": 7, "new": 1}
    document["later"] = {"field": True}
    document["failover"] = ["web-dr"]
    document["routes"] = [{"subset": {"version": "v1"}}]

    made = {str(row[0]): row[1:] for row in rows(document)}

    assert made["balancing.policy"] == (SETTING, "default")
    assert made["breaker.mode"] == (SETTING, "default")
    assert made["breaker.window.type"] == ("time", "default")
    assert made["retry.attempts"] == (7, "set")
    assert made["retry.new"] == (1, "set")
    assert made["later.field"] == (True, "set")
    assert made["failover"] == (["web-dr"], "set")
    assert made["routes"] == ('[{"subset": {"version": "v1"}}]', "set")


def test_differing_fields_are_those_without_default() -> None:
    document = full(DEFAULT)
    document["retry"] = {"attempts": 2, "budget_pct": 30}

    assert differing(document) == {"retry": {"budget_pct": 30}}


def test_fields_that_answers_add_are_removed() -> None:
    body = {"service_name": "web", "default": False, "position": 7, "updated_at": "x"}

    assert policy_of(JsonAnswer(200, body | {"retry": {}}, repeated=False)) == {
        "retry": {}
    }
    assert parsed(text_of(body | {"retry": {}})) == {"retry": {}}
    with pytest.raises(CommandFailed):
        policy_of(JsonAnswer(200, [], repeated=False))


@pytest.mark.parametrize(
    "text", ["", "{", "[]", "null", '{"a": NaN}', " " * (MAX_CHARS + 1)]
)
def test_text_that_is_not_a_policy_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"\w"):
        parsed(text)


@pytest.mark.parametrize(
    ("encoding", "exit_code", "reason"),
    [
        ("utf-8-sig", 3, "nothing listens there"),
        ("utf-16", 3, "nothing listens there"),
        ("cp1252", 2, "line 1, column 5: this is not UTF-8"),
    ],
)
def test_file_may_have_any_encoding_of_unicode(
    tmp_path: Path, encoding: str, exit_code: int, reason: str
) -> None:
    file = tmp_path / "policy.json"
    file.write_bytes('/* für web */ {"retry": {},}'.encode(encoding))
    command = ["policy", "web", "set", str(file), "--url", "http://127.0.0.1:1"]
    result = CliRunner().invoke(root, command)

    assert result.exit_code == exit_code
    assert reason in result.output


def test_comments_are_removed_at_any_indentation() -> None:
    text = text_of({"failover": ["a//b"], "x": "//"})

    assert uncommented(commented(["one", "two"]) + text) == text
    assert uncommented("   // moved\n{}\n//") == "{}\n"


def test_mistakes_are_listed_one_by_one() -> None:
    listed = JsonAnswer(400, {"mistakes": ["a", "b"], "detail": "a; b"}, repeated=False)
    told = JsonAnswer(400, {"detail": "a; b"}, repeated=False)
    other = JsonAnswer(400, "no", repeated=False)

    assert mistakes_of(listed) == mistakes_of(told) == ["a", "b"]
    assert mistakes_of(other) == ["refused"]
