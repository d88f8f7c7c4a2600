"""The options --token-file and --ca-file, and their use in suggested commands."""

import shlex
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

import click
from click.core import ParameterSource

from registry.client import authorities, credentials, file_options
from registry.commands.failures import WrongSetting

TOKEN_OPTION, CA_OPTION = "--token-file", "--ca-file"
# The parameter names of the two options. They have a prefix because `registry import`
# has its own ``ca_file`` parameter, for the registry that it imports from.
TOKEN, CA = "cluster_token_file", "cluster_ca_file"
_OPTIONS = {
    TOKEN: (TOKEN_OPTION, credentials.FILE_SETTING, "The file with your token."),
    CA: (CA_OPTION, authorities.CA_SETTING, "The replicas' certificate authority."),
}


def add_options[F: Callable[..., object]](command: F, *, has_ca_option: bool) -> F:
    """Add --token-file and --ca-file to a command. ``in_use`` applies their values."""
    for name in (CA, TOKEN) if has_ca_option else (TOKEN,):
        option, variable, text = _OPTIONS[name]
        command = click.option(
            option,
            name,
            # Click is used only for shell completion of the file name; ``_check``
            # validates the name. Unlike Click's errors, our errors can be JSON, and
            # they never print a token that was passed in place of a file name.
            type=click.Path(readable=False),
            metavar="FILE",
            help=f"{text} [{variable}]",
        )(command)
    return command


@contextmanager
def in_use(values: Mapping[str, object]) -> Iterator[None]:
    """Make all requests use the command's token and CA files. Raises WrongSetting."""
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
    """Build a command to suggest, with the --url and login options that were typed."""
    return shlex.join(("registry", *words, *_typed_options()))


def to_copy(*words: str) -> str:
    """Return ``command_line`` in backticks, for use in a sentence."""
    return f"`{command_line(*words)}`"


def typed_url() -> str:
    """Return the --url typed for this command or its group, or an empty string."""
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
            # Show a placeholder for a shell's process substitution, <(...), as that
            # pipe cannot be read again.
            yield from (option, "FILE" if Path(file).match("/*/fd/*") else file)
