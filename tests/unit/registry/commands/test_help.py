"""Help texts, and what the command line imports."""

import re
import shlex
import subprocess
import sys
from collections.abc import Iterator

import click
import pytest
from click.testing import CliRunner

from registry.commands.arguments.login_files import CA, TOKEN
from registry.commands.root import TASKS, root
from tests.support.version_notes import VERSION_NOTE


def all_commands(
    command: click.Command, name: str
) -> Iterator[tuple[str, click.Command]]:
    """Walk a command and all below it."""
    yield name, command
    if isinstance(command, click.Group):
        for sub_name, sub in command.commands.items():
            yield from all_commands(sub, f"{name} {sub_name}")


def test_no_list_of_commands_is_cut_at_80_columns() -> None:
    groups = [
        name.split()[1:]
        for name, command in all_commands(root, "registry")
        if isinstance(command, click.Group) and command is not root
    ]
    cut = []
    for group in groups:
        arguments = [*group, "--help"]
        # Of 80 columns click leaves two free.
        output = CliRunner().invoke(root, arguments, terminal_width=78).output
        listed = output.partition("Commands:")[2]
        assert listed
        cut += [line for line in listed.splitlines() if line.endswith("...")]

    assert cut == []


def test_the_first_help_lists_each_command_by_task_on_one_screen() -> None:
    lines = CliRunner().invoke(root, ["--help"], terminal_width=78).output.splitlines()
    rows = [line for line in lines if line.startswith(" ")]
    names = [name for row in rows for name in re.split(r"  +", row)[1].split(", ")]

    assert sorted(names) == sorted(root.commands)
    assert names[:2] == ["why", "doctor"]
    assert len(rows) == sum(map(len, TASKS.values())), "a summary takes two lines"
    assert len(lines) <= 50
    assert "`registry dev --demo`" in lines[-1]


def test_only_the_help_of_upgrade_speaks_of_versions() -> None:
    found = []
    for name, command in all_commands(root, "registry"):
        text = command.get_help(click.Context(command, terminal_width=10_000))
        if not name.startswith("registry upgrade"):
            found += [line for line in text.splitlines() if VERSION_NOTE.search(line)]

    assert found == []


def examples_of(command: click.Command) -> list[list[str]]:
    """Return the words of each example, without comments and the shell's part."""
    text = command.get_help(click.Context(command, terminal_width=78))
    block = re.search(r"^  Examples?:\n((?:    .*\n)+)", text, re.MULTILINE)
    found = re.findall(r"registry (.*?)(?:  | [|>#]|\)|\n)", block[1] if block else "")
    return [shlex.split(line) for line in found]


def parsed(words: list[str]) -> str:
    """Return the command that a line would run. Raises click's errors."""
    names, context = ["registry"], root.make_context("registry", words)
    # Click has no public way to the word that names the subcommand.
    while rest := [*context._protected_args, *context.args]:
        assert isinstance(context.command, click.Group)
        name, command, rest = context.command.resolve_command(context, rest)
        assert name
        assert command
        names.append(name)
        context = command.make_context(name, rest, parent=context)
    return " ".join(names)


def test_every_command_has_an_example_that_parses(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for kind in (click.Path, click.File):  # The files of the examples do not exist.
        monkeypatch.setattr(kind, "convert", lambda _, value, *more: value)
    without = []
    for name, command in all_commands(root, "registry"):
        shown = [f"{parsed(words)} " for words in examples_of(command)]
        has_example = any(one.startswith(f"{name} ") for one in shown)
        if not (has_example or command.hidden or command is root):
            without.append(name)

    assert without == []


def test_every_command_that_asks_a_cluster_takes_a_token_and_a_ca() -> None:
    shared, asking = set(), set()
    for name, command in all_commands(root, "registry"):
        options = {option.opts[0]: option.name for option in command.params}
        if "--url" in options:
            asking.add(name)
            assert {"--token-file", "--ca-file"} <= options.keys(), name
            if (options["--token-file"], options["--ca-file"]) == (TOKEN, CA):
                shared.add(name)

    # There the released options are for the source, and for the timer.
    assert asking - shared == {"registry import", "registry systemd backup"}


def test_no_help_shows_a_range_as_a_formula() -> None:
    for name, command in all_commands(root, "registry"):
        text = command.get_help(click.Context(command))
        assert not re.search(r'RANGE|FLOAT|INTEGER|x[<>]=|default:\s+""', text), name
    words = CliRunner().invoke(root, ["lock", "--help"]).output.split()
    assert "2s to 1m]" in " ".join(words)


def test_every_option_has_a_help_text() -> None:
    bare = [
        f"{name} {option.opts[0]}"
        for name, command in all_commands(root, "registry")
        if not name.startswith("registry config ")
        for option in command.params
        if isinstance(option, click.Option) and not option.hidden and not option.help
    ]

    assert bare == []


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("--url http://h:1 status", "options go after the command"),
        ("ls", "Did you mean:\n  registry services\n"),
        ("policy shop file.json set", "\n  registry policy shop set file.json\n"),
        ("services -o json", "\n  registry services --output json\n"),
        ("ls --url http://me:secret@h", "--url http://(hidden)@h\n"),
    ],
)
def test_a_wrong_beginning_gets_advice(line: str, advice: str) -> None:
    done = CliRunner().invoke(root, line.split())

    assert done.exit_code == 2
    assert advice in done.output


def test_the_version_names_the_product() -> None:
    output = CliRunner().invoke(root, ["--version"]).output

    assert output.split()[0] == "service-registry"
    assert output.split()[1][0].isdigit()
    assert len(output.split()) == 2


@pytest.mark.slow
def test_command_line_starts_without_aiohttp_and_the_server() -> None:
    asked = (
        "import sys; from registry.commands.root import root;"
        "print(*root.commands.values(), *sys.modules)"
    )
    told = subprocess.run([sys.executable, "-c", asked], capture_output=True, text=True)

    assert "registry.commands.diagnose.doctor.command" in told.stdout.split()
    assert not {"aiohttp", "cluster", "uvloop", "pysyncobj"} & {*told.stdout.split()}


@pytest.mark.slow
def test_the_proxy_spends_no_memory_on_the_catalog_or_the_demo() -> None:
    asked = (
        "import sys, registry.commands.connect.proxy, registry.proxy.server;"
        "print(*sys.modules)"
    )
    modules = subprocess.check_output([sys.executable, "-c", asked], text=True).split()

    assert "registry.state.catalog.stores" not in modules
    assert "registry.commands.get_started.dev" not in modules


def test_a_command_imports_no_other_command() -> None:
    asked = (
        "import sys; from registry.commands.root import root;"
        "root(['--help'], standalone_mode=False);"
        "root(['keygen', '--help'], standalone_mode=False); print(*sys.modules)"
    )
    told = subprocess.run([sys.executable, "-c", asked], capture_output=True, text=True)

    modules = {*told.stdout.split()}
    assert "registry.commands.operate.keygen" in modules
    assert (
        not {"registry.commands.operate.serve", "registry.commands.get_started.dev"}
        & modules
    )
