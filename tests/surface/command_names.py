"""The command line: commands with their options, and the settings of a replica."""

import json
import subprocess
import sys
from collections.abc import Iterator
from tempfile import TemporaryDirectory
from unittest import mock

import click

from bench.launchers.replica import TOP, environment
from registry.cli import main
from tests.surface.names import REQUIRED, Names, one_of


def command_names() -> Names:
    """Return commands with their options and arguments; click knows the whole tree."""
    started: list[click.Command] = []

    def start(command: click.Command, **_: object) -> None:
        started.append(command)

    with mock.patch.object(click.Command, "main", start):
        main()
    return dict(_command("registry", *started))


def _command(name: str, command: click.Command) -> Iterator[tuple[str, str]]:
    yield name, "group" if isinstance(command, click.Group) else "command"
    arguments = [one for one in command.params if isinstance(one, click.Argument)]
    for position, argument in enumerate(arguments):
        where = f"; position {position}"
        yield f"{name} {str(argument.name).upper()}", _parameter(argument, where)
    for option in command.params:
        if isinstance(option, click.Option) and not option.hidden:
            spelled = "/".join([*option.opts, *option.secondary_opts])
            yield f"{name} {spelled}", _parameter(option)
    for inner in getattr(command, "commands", {}).values():
        yield from _command(f"{name} {inner.name}", inner)


def _parameter(parameter: click.Parameter, where: str = "") -> str:
    about = parameter.to_info_dict()
    kind = about["type"]
    is_flag = about.get("is_flag", False)
    choices = kind.get("choices")
    said = "flag" if is_flag else one_of(choices) if choices else kind["name"]
    for key in ("min", "max"):
        if kind.get(key) is not None:
            said += f" {key}={kind[key]}"
    if about["multiple"] or about["nargs"] != 1:
        said += "; several"
    said += where
    if about["required"]:
        said += REQUIRED
    elif about["default"] not in (None, False, ""):
        said += f"; default {about['default']}"
    if about["envvar"]:
        said += f"; environment {about['envvar']}"
    return said


def setting_names() -> Names:
    """Return the keys of the configuration, their environment names and defaults."""
    names = {}
    shown = json.loads(_run("config", "show", "--output", "json"))
    for line in _run("config", "reference").splitlines()[2:]:
        key, variable, *_ = (cell.strip(" `") for cell in line.split("|")[1:])
        value = shown[key]
        is_default = value["source"] == "default"
        default = json.dumps(value["value"]) if is_default else value["source"]
        names[key] = f"{variable or 'no environment name'}; default {default}"
    return names


def _run(*words: str) -> str:
    """Run a command where it finds no configuration; return what it prints."""
    with TemporaryDirectory() as folder:
        done = subprocess.run(
            [sys.executable, "-m", "registry", *words],
            cwd=folder,
            env={**environment({}), "PYTHONPATH": str(TOP)},
            capture_output=True,
            check=True,
            text=True,
        )
    return done.stdout
