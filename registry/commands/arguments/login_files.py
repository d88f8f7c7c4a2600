"""``--token-file`` and ``--ca-file``, and suggested commands that repeat them."""

import shlex
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

import click
from click.core import ParameterSource

from registry.client import authorities, credentials, file_options
from registry.commands.failures import WrongSetting

TOKEN_OPTION, CA_OPTION = "--token-file", "--ca-file"
# The names of the options' parameters. In `import`, ``ca_file`` means something else.
TOKEN, CA = "cluster_token_file", "cluster_ca_file"
_OPTIONS = {
    TOKEN: (TOKEN_OPTION, credentials.FILE_SETTING, "The file with your token."),
    CA: (CA_OPTION, authorities.CA_SETTING, "The replicas' certificate authority."),
}


def add_options[F: Callable[..., object]](command: F, *, has_ca_option: bool) -> F:
    """Add the options. Their values take effect by ``in_use``."""
    for name in (CA, TOKEN) if has_ca_option else (TOKEN,):
        option, variable, text = _OPTIONS[name]
        command = click.option(
            option,
            name,
            # Click only completes the name. Our own errors can be JSON, and hide a
            # token that was given in place of its file.
            type=click.Path(readable=False),
            metavar="FILE",
            help=f"{text} [{variable}]",
        )(command)
    return command


@contextmanager
def in_use(values: Mapping[str, object]) -> Iterator[None]:
    """Let all requests use the files in a command's parameters. Raises WrongSetting."""
    with ExitStack() as stack:
        for name, (option, variable, _) in _OPTIONS.items():
            if name not in values:
                continue
            file = values[name]
            if file is not None:
                _check(option, str(file))
            stack.enter_context(file_options.offered(variable, option, str(file or "")))
        yield


def _check(option: str, file: str) -> None:
    name = credentials.file_name(file)
    if not name:
        raise WrongSetting(f"{option} is empty; is a shell variable unset?")
    try:
        if option == TOKEN_OPTION:
            credentials.header_from(file, option)
        elif credentials.is_pipe(name):
            raise ValueError(f"{option} is read several times, so it cannot be a pipe")
        else:
            authorities.trusting_setting(name, option)
    except ValueError as error:
        raise WrongSetting(str(error)) from None


def command_line(*words: str) -> str:
    """Return a command to copy, which reaches the cluster as the present one does."""
    return shlex.join(("registry", *words, *_typed_options()))


def to_copy(*words: str) -> str:
    """Return ``command_line`` for use in a sentence."""
    return f"`{command_line(*words)}`"


def typed_url() -> str:
    """Return the --url on the line, also a group's; empty if there is none."""
    context = click.get_current_context(silent=True)
    while context is not None:
        if context.get_parameter_source("url") is ParameterSource.COMMANDLINE:
            return str(context.params["url"])
        context = context.parent
    return ""


def _typed_options() -> Iterator[str]:
    if url := typed_url():
        yield from ("--url", url)
    for option, variable, _ in _OPTIONS.values():
        if file := credentials.file_name(file_options.given(variable)):
            # The pipe of a shell's <(...) is gone by the next command.
            yield from (option, "FILE" if Path(file).match("/*/fd/*") else file)
