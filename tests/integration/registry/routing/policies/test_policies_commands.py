"""`registry policy` against a server: shown, set, edited, reset."""

import asyncio
import json
import sys
import tempfile
from pathlib import Path

import pytest
from click.testing import CliRunner

from registry.commands.root import root
from registry.routing.policies.document import full
from registry.state.catalog.policies.policy import DEFAULT
from tests.support.api.harness import running
from tests.support.api.policies_app import Served, open_ms, served

PATH = "/services/web/policy"
FAST = {"breaker": {"open_ms": 1_000}}
EDITOR = '''
"""Keep what is shown, and save what the test has prepared; a policy before it."""
import http.client, json, pathlib, sys, urllib.parse
folder, shown = pathlib.Path(sys.argv[1]), pathlib.Path(sys.argv[2])
step = len(list(folder.glob("shown-*")))
folder.joinpath(f"shown-{step}").write_text(shown.read_text())
meanwhile = folder / f"meanwhile-{step}"
if meanwhile.exists():
    url, body = meanwhile.read_text().split(" ", 1)
    connection = http.client.HTTPConnection(urllib.parse.urlsplit(url).netloc)
    connection.request("PUT", "/services/web/policy", body)
    connection.getresponse().read()
saved = folder / f"saved-{step}"
if saved.exists():
    shown.write_text(saved.read_text())
'''


class Editing:
    """An editor whose user follows a script."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        script = folder / "editor.py"
        script.write_text(EDITOR)
        editor = f"{sys.executable} {script} {folder}"
        self.env = {"VISUAL": "", "EDITOR": editor}

    def saves(self, *texts: object) -> None:
        """Let these be saved one after the other; afterwards nothing is changed."""
        for step, text in enumerate(texts):
            saved = text if isinstance(text, str) else json.dumps(text)
            self._folder.joinpath(f"saved-{step}").write_text(saved)

    def meanwhile(self, step: int, at: Served, body: object) -> None:
        """Let another user set a policy while the editor is open."""
        text = f"{at.url} {json.dumps(body)}"
        self._folder.joinpath(f"meanwhile-{step}").write_text(text)

    @property
    def shown(self) -> list[str]:
        """What the user saw, each time."""
        files = sorted(self._folder.glob("shown-*"))
        return [file.read_text() for file in files]

    @property
    def kept(self) -> list[str]:
        """What was left behind of what could not be set."""
        return [file.read_text() for file in self._folder.glob("policy-*.json")]


@pytest.fixture
def editing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Editing:
    """Return an editor; what is kept is kept in its folder."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return Editing(tmp_path)


async def test_a_policy_is_shown_with_its_defaults_marked() -> None:
    async with served() as at:
        before = await at.run("policy", "web", "show")
        await at.request("PUT", PATH, FAST)
        after = await at.run("policy", "web", "show")
        as_json = await at.run("policy", "web", "show", "--output", "json")
        got = await at.get(PATH)

    assert before.output.splitlines()[0] == "web: all defaults"
    assert after.output.splitlines()[0].startswith("web: its own policy, set at 20")
    lines = {line.split()[0]: line.split()[1:] for line in after.output.splitlines()}
    assert lines["breaker.open_ms"] == ["1000", "set"]
    assert lines["breaker.window.size"] == ["30000", "default"]
    assert json.loads(as_json.output) == got.json
    assert {before.exit_code, after.exit_code, as_json.exit_code} == {0}


async def test_a_policy_is_set_from_a_file_and_reset(tmp_path: Path) -> None:
    async with served() as at:
        await at.request("PUT", "/services/api/policy", {"retry": {"attempts": 3}})
        file = tmp_path / "policy.json"
        file.write_text((await at.run("policy", "api", "show", "--output=json")).output)
        copied = await at.run("policy", "web", "set", str(file))
        again = await at.run("policy", "web", "set", "-", stdin=json.dumps(FAST))
        now = await at.get(PATH)
        reset = await at.run("policy", "web", "reset")
        then = await at.get(PATH)

    assert copied.output == again.output == "web: policy set\n"
    assert now.json["breaker"] != full(DEFAULT)["breaker"]
    assert now.json["retry"] == full(DEFAULT)["retry"]
    assert reset.output == "web: all defaults\n"
    assert then.json["default"] is True


@pytest.mark.slow
@pytest.mark.parametrize("verb", ["set -", "edit"])
@pytest.mark.parametrize(("version", "warns"), [("v1", False), ("V1", True)])
async def test_a_policy_that_leaves_out_an_instance_is_set_with_a_warning(
    editing: Editing, verb: str, version: str, warns: bool
) -> None:
    text = json.dumps({"routes": [{"subset": {"version": version}}]})
    editing.saves(text)
    async with running() as at:
        await at.register({"name": "web", "host": "web-1", "port": 80, "version": "v1"})
        command = f"policy web {verb} --url {at.url}"
        result = await asyncio.to_thread(
            CliRunner().invoke, root, command, input=text, env=editing.env
        )

    assert result.exit_code == 0
    assert result.stdout.endswith("web: policy set\n")
    assert ("no route of its policy leads to web-1:80" in result.stderr) == warns


async def test_each_mistake_in_a_file_has_a_line() -> None:
    wrong = json.dumps({"breaker": {"open_ms": 1}, "lb": {}})
    async with served() as at:
        refused = await at.run("policy", "web", "set", "-", stdin=wrong)
        as_json = await at.run(
            "policy", "web", "set", "-", "--output", "json", stdin=wrong
        )
        no_json = await at.run("policy", "web", "set", "-", stdin="{")
        now = await at.get(PATH)

    assert refused.exit_code == as_json.exit_code == 1
    assert refused.stderr == (
        "Error: the policy is not valid\n"
        "  lb is not a field of a policy\n"
        "  breaker.open_ms must be a whole number from 100 to 3600000\n"
    )
    assert json.loads(as_json.stderr)["code"] == "invalid_policy"
    assert no_json.exit_code == 2
    assert "<stdin>: " in no_json.stderr
    assert now.json["default"] is True


async def test_a_policy_can_be_edited(editing: Editing) -> None:
    editing.saves(FAST)
    async with served() as at:
        done = await at.run("policy", "web", "edit", env=editing.env)
        now = await at.get(PATH)

    (shown,) = editing.shown
    first, _, rest = shown.partition("\n")
    assert first.startswith("// ")
    assert json.loads(rest) == full(DEFAULT)
    assert (done.exit_code, done.output) == (0, "web: policy set\n")
    assert open_ms(now.json) == 1_000


@pytest.mark.slow
async def test_the_editor_opens_again_with_the_mistakes(editing: Editing) -> None:
    wrong = {"breaker": {"open_ms": 1}, "lb": {}}
    editing.saves(wrong, '{"breaker":', FAST)
    async with served() as at:
        done = await at.run("policy", "web", "edit", env=editing.env)
        now = await at.get(PATH)

    _, second, third = editing.shown
    assert second.splitlines() == [
        "// lb is not a field of a policy",
        "// breaker.open_ms must be a whole number from 100 to 3600000",
        json.dumps(wrong),
    ]
    assert third.splitlines()[0].endswith("column 12: it ends too early")
    assert third.splitlines()[1:] == ['{"breaker":']
    assert done.exit_code == 0
    assert now.json["default"] is False


@pytest.mark.parametrize("saved", [[], [""], ["// all gone\n\n"]])
async def test_an_unchanged_or_empty_file_changes_nothing(
    editing: Editing, saved: list[str]
) -> None:
    editing.saves(*saved)
    async with served() as at:
        done = await at.run("policy", "web", "edit", env=editing.env)

    assert (done.exit_code, done.output) == (0, "web: unchanged\n")
    assert at.cases.consensus.proposed == []


async def test_giving_up_on_a_mistake_changes_nothing(
    editing: Editing,
) -> None:
    editing.saves({"lb": {}})
    async with served() as at:
        done = await at.run("policy", "web", "edit", env=editing.env)

    assert done.exit_code == 1
    assert "nothing was changed\n  lb is not a field" in done.stderr
    assert editing.kept == ['{"lb": {}}\n']


async def test_an_edited_policy_is_kept_if_there_is_no_leader(
    editing: Editing,
) -> None:
    editing.saves(FAST)
    async with served(request_deadline_s=0.05) as at:
        at.cases.consensus.has_leader = False
        done = await at.run("policy", "web", "edit", env=editing.env)

    assert done.exit_code == 3
    assert [json.loads(text) for text in editing.kept] == [FAST]


async def test_a_concurrent_change_is_shown_first(
    editing: Editing,
) -> None:
    mine = {"retry": {"attempts": 5}}
    editing.saves(mine)
    async with served() as at:
        editing.meanwhile(0, at, FAST)
        done = await at.run("policy", "web", "edit", env=editing.env)
        now = await at.get(PATH)

    _, second = editing.shown
    assert "// The policy was changed meanwhile." in second
    assert '//     "open_ms": 1000' in second
    assert second.splitlines()[-1] == json.dumps(mine)
    # Saved as it was: theirs was seen, but nothing was decided.
    assert done.exit_code == 1
    assert now.json["breaker"] != full(DEFAULT)["breaker"]


async def test_a_seen_change_can_be_replaced(editing: Editing) -> None:
    mine = {"retry": {"attempts": 5}}
    editing.saves(mine, json.dumps(mine, indent=1))
    async with served() as at:
        editing.meanwhile(0, at, FAST)
        done = await at.run("policy", "web", "edit", env=editing.env)
        now = await at.get(PATH)

    assert done.exit_code == 0
    assert now.json["breaker"] == full(DEFAULT)["breaker"]


async def test_an_equal_concurrent_change_counts_as_success(editing: Editing) -> None:
    editing.saves(FAST)
    async with served() as at:
        editing.meanwhile(0, at, FAST)
        done = await at.run("policy", "web", "edit", env=editing.env)

    assert (done.exit_code, len(editing.shown)) == (0, 1)


async def test_an_editor_that_fails_changes_nothing() -> None:
    async with served() as at:
        done = await at.run("policy", "web", "edit", env={"EDITOR": "false"})

    assert done.exit_code == 1
    assert "false" in done.stderr
    assert at.cases.consensus.proposed == []
