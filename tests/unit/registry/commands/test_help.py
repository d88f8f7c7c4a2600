"""Help texts, and what the command line imports."""

import subprocess
import sys
from collections.abc import Iterator

import click
import pytest
from click.testing import CliRunner

from registry.commands.root import root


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
        if isinstance(command, click.Group)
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


def test_command_line_starts_without_aiohttp_and_the_server() -> None:
    asked = (
        "import sys; from registry.commands.root import root;"
        "print(*root.commands.values(), *sys.modules)"
    )
    told = subprocess.run([sys.executable, "-c", asked], capture_output=True, text=True)

    assert "registry.commands.doctor" in told.stdout.split()
    assert not {"aiohttp", "cluster", "uvloop", "pysyncobj"} & {*told.stdout.split()}


def test_a_command_imports_no_other_command() -> None:
    asked = (
        "import sys; from registry.commands.root import root;"
        "root(['keygen', '--help'], standalone_mode=False); print(*sys.modules)"
    )
    told = subprocess.run([sys.executable, "-c", asked], capture_output=True, text=True)

    modules = {*told.stdout.split()}
    assert "registry.commands.keygen" in modules
    assert not {"registry.commands.serve", "registry.commands.dev"} & modules
