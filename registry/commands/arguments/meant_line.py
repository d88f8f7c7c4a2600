"""Guesses which command line the user meant, when click refuses the typed one.

People use the words and word order of other tools: ``policy edit shop``, ``get
services``, ``token revoke``, ``-o json``. The suggestion is a complete command line
that the user can copy.
"""

import os
import shlex
from collections.abc import Sequence
from typing import NamedTuple

import click
from click.core import ParameterSource

from registry.support.names.addresses import split_host_port
from registry.support.parsing.spelling import Names

# Maps the command names of other tools to ours.
OTHER_WORDS = {
    "catalog services": "services",
    "cluster-info": "status",
    "cordon": "drain --host",
    "describe": "why",
    "discover": "services",
    "elect": "run --elect",
    "endpoint health": "doctor",
    "endpoint status": "status",
    "explain": "why",
    "flock": "lock",
    "get": "services",
    "health": "doctor",
    "info": "status",
    "inspect": "why",
    "list": "services",
    "list locks": "locks",
    "get locks": "locks",
    "ls": "services",
    "operator raft list-peers": "member list",
    "ps": "services",
    "delete": "deregister",
    "remove": "deregister",
    "rm": "deregister",
    "start": "serve",
    "uncordon": "undrain --host",
    "unlock": "locks --break",
    "unregister": "deregister",
    "version": "--version",
}
# Maps nouns of other tools, as in `get nodes`, to our commands.
NOUNS = {
    "backup": "snapshot",
    "instance": "services",
    "node": "member",
    "peer": "member",
    "pod": "services",
    "replica": "member",
    "service": "services",
    "setting": "config",
    "svc": "services",
}
# Each row lists verbs that mean the same. A command group accepts only some of the
# verbs in a row. If the user types a verb that the group does not accept, we suggest an
# accepted verb from the same row.
SYNONYMS = (
    ("list", "ls", "show", "get", "print", "view", "status", "inspect", "describe"),
    ("remove", "delete", "del", "rm", "revoke", "drop", "leave"),
    ("add", "create", "new", "make", "join"),
    ("check", "validate", "verify", "test"),
    ("save", "create", "take", "dump", "backup"),
    ("restore", "load"),
    ("compare", "diff"),
    ("newest", "latest", "last"),
    ("finalize", "finish", "complete", "commit"),
    ("force-open", "open", "trip"),
    ("force-closed", "close"),
    ("reset", "clear", "unset", "remove", "delete", "rm"),
    ("edit", "change", "update"),
    ("set", "put", "apply", "replace"),
)
OTHER_OPTIONS = {
    "--output": ("-o", "-w", "--format", "--write-out"),
    "--output json": ("--json", "-j"),
    "--url": (
        "-u", "-s", "--server", "--endpoint", "--endpoints", "--address", "--http-addr",
    ),
    "--watch": ("-f", "--follow"),
    "--for": ("--time", "--timeout", "--duration"),
    "--reason": ("-m", "--message", "--comment"),
    "--all": ("-a", "-A"),
    "--wait 0": ("-n", "--nonblock", "--no-wait"),
}  # fmt: skip


class _Line(NamedTuple):
    """A command line with a valid command. ``words`` is the path to that command."""

    words: tuple[str, ...]
    command: click.Command
    arguments: tuple[str, ...]


def meant_line(root: click.Group, typed: Sequence[str]) -> str | None:
    """Return a corrected command line, or None if there is no good guess."""
    if not typed or not all(word.isprintable() for word in typed):
        return None
    line = _with_command(root, _options_last(root, tuple(typed)))
    if line is None:
        return None
    arguments = _with_known_options(line)
    if arguments is None:
        return None
    if line.words[0] == "token" and _begins_with_name(line.command, arguments):
        arguments = ("--name", *arguments)
    made = (*line.words, *arguments)
    if made == tuple(typed):
        return None
    missing = _missing(line.command, arguments)
    return None if missing is None else shlex.join(("registry", *made, *missing))


# -- correcting the command's name


def _options_last(root: click.Group, typed: tuple[str, ...]) -> tuple[str, ...]:
    """Move the options that precede the command to the end of the line."""
    if not typed[0].startswith("-"):
        return typed
    known = (number for number, word in enumerate(typed) if word in root.commands)
    start = next(known, 0)
    return typed[start:] + typed[:start]


def _with_command(root: click.Group, typed: tuple[str, ...]) -> _Line | None:
    words = _in_our_words(root, typed)
    first, *rest = words
    command = root.commands.get(first)
    if command is None:
        # An option such as --help needs no command.
        return _Line(words, root, ()) if rest == [] and first[:2] == "--" else None
    if isinstance(command, click.Group):
        return _within_group(command, first, rest)
    verb = rest[0] if rest else ""
    # The user may have typed `services` before another command's name, as in `services
    # register shop …`.
    if first == "services" and len(rest) > 1:
        other = OTHER_WORDS.get(verb, verb)
        if other in root.commands:
            return _with_command(root, (other, *rest[1:]))
    if first == "lock" and verb in SYNONYMS[0] and "--" not in rest:
        return _with_command(root, ("locks", *rest[1:]))
    if first == "locks" and verb in ("break", *SYNONYMS[1]) and len(rest) > 1:
        rest = [*rest[1:], "--break"]
    if first in ("status", "doctor") and verb and not verb.startswith("-"):
        # `status` and `doctor` cover the cluster. For one service, suggest `why`.
        return _with_command(root, ("why", *rest))
    if first == "register" and len(rest) > 1 and (at := split_host_port(rest[1])):
        rest[1:2] = map(str, at)
    return _Line((first,), command, tuple(rest))


def _in_our_words(root: click.Group, typed: tuple[str, ...]) -> tuple[str, ...]:
    """Replace the first words of the command line with one of our command names."""
    first = typed[0]
    if first in root.commands:
        return typed
    if first == "help":
        return (*typed[1:], "--help")
    for length in (3, 2):
        if found := OTHER_WORDS.get(" ".join(typed[:length])):
            return (*found.split(), *typed[length:])
    if len(typed) > 1 and (thing := _command_for_noun(root, typed[1])):
        if thing != "services":
            return (thing, first, *typed[2:])
        typed = (first, *typed[2:])  # Drop the noun, as in `describe service shop`.
    if thing := _command_for_noun(root, first):
        if thing == "services" or len(typed) > 1:
            return (thing, *typed[1:])
        return (thing, "list")
    names = Names(root.commands, also=OTHER_WORDS)
    found = names.meant(first) or names.nearest(first)
    return (*found.split(), *typed[1:]) if found else typed


def _command_for_noun(root: click.Group, word: str) -> str | None:
    """Return the command for a noun, in the singular or the plural."""
    one = word.lower().removesuffix("s").replace("policie", "policy")
    if one in NOUNS:
        return NOUNS[one]
    return one if isinstance(root.commands.get(one), click.Group) else None


def _within_group(group: click.Group, name: str, rest: Sequence[str]) -> _Line | None:
    """Find the group's subcommand, at any position in the command line."""
    found = next((word for word in rest if word in group.commands), None)
    verb = found
    if verb is None:
        for word in rest:
            if verb := _synonym_in(group, word):
                found = word
                break
    if verb is None and rest and not rest[0].startswith("-"):
        found, verb = rest[0], Names(group.commands).nearest(rest[0])
    others = list(rest)
    if verb is None:
        if not group.invoke_without_command:
            return None
        # `breakers` needs no verb to list the breakers.
        if others and others[0] in SYNONYMS[0]:
            del others[0]
        if others and not others[0].startswith("-"):
            others.insert(0, "--service")
        return _Line((name,), group, tuple(others))
    assert found is not None
    others.remove(found)
    words = [name, verb]
    if any(isinstance(one, click.Argument) for one in group.params):
        # The group's argument goes before the verb, as in `policy NAME edit`.
        words.insert(1, others.pop(0) if others else "NAME")
    return _Line(tuple(words), group.commands[verb], tuple(others))


def _synonym_in(group: click.Group, word: str) -> str | None:
    meant = (name for line in SYNONYMS if word in line for name in line)
    return next((name for name in meant if name in group.commands), None)


# -- correcting the options and arguments


def _with_known_options(line: _Line) -> tuple[str, ...] | None:
    """Replace unknown options with the command's own. None if that is not possible."""
    known = {"--help", "-h"}
    for parameter in line.command.params:
        if isinstance(parameter, click.Option) and not parameter.hidden:
            known |= {*parameter.opts, *parameter.secondary_opts}
    also = {
        other: ours
        for ours, others in OTHER_OPTIONS.items()
        if ours.split()[0] in known
        for other in others
    }
    made: list[str] = []
    for number, word in enumerate(line.arguments):
        if word == "--":
            return (*made, *line.arguments[number:])
        name, equals, value = word.partition("=")
        if not word.startswith("-") or name in known:
            made.append(word)
            continue
        found = also.get(name) or Names(known).nearest(name)
        if not found:
            return None
        made += [*found.split(), *([value] if equals else [])]
    return tuple(made)


def _begins_with_name(command: click.Command, arguments: Sequence[str]) -> bool:
    """True if the user seems to have left out `--name` before a token's name.

    In `token remove shop`, for example, click takes "shop" for a file name.
    """
    if not arguments or any(word.startswith("--name") for word in arguments):
        return False
    first = arguments[0]
    is_other = first.startswith("-") or first.endswith(".toml") or os.path.exists(first)
    return not is_other and any(p.name == "name" and p.required for p in command.params)


def _missing(command: click.Command, arguments: Sequence[str]) -> list[str] | None:
    """Return placeholders, such as NAME, for the required values not typed.

    Return None if the user has typed more arguments than the command takes.
    """
    if "--help" in arguments:
        return []
    context = command.make_context(
        command.name, list(arguments), resilient_parsing=True
    )
    if context.args and not isinstance(command, click.Group):
        return None
    missing: list[str] = []
    for parameter in command.params:
        source = context.get_parameter_source(parameter.name or "")
        if parameter.required and source is not ParameterSource.COMMANDLINE:
            name = (parameter.name or "").upper()
            is_option = isinstance(parameter, click.Option)
            missing += [parameter.opts[0], name] if is_option else [name]
    return missing
