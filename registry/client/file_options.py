"""Lets command-line options override the environment variables that name files.

The command line uses this for ``--token-file`` and ``--ca-file``. Like an environment
variable, an option applies to all clients in the process. The environment is not
changed, so a program that the command starts does not inherit the command's token.
"""

from collections.abc import Iterator
from contextlib import contextmanager

# Maps each environment variable to the name of the option that overrides it, and to the
# path given with that option. The path is empty if none was given.
_options: dict[str, tuple[str, str]] = {}


@contextmanager
def offered(variable: str, option: str, file: str) -> Iterator[None]:
    """Let a command-line option override an environment variable in this block.

    If ``file`` is empty, the file set by an enclosing block still applies.
    """
    outer = _options.get(variable)
    _options[variable] = (option, file or given(variable))
    try:
        yield
    finally:
        if outer is None:
            _options.pop(variable, None)
        else:
            _options[variable] = outer


def given(variable: str) -> str:
    """Return the file that an option names in place of this variable, if any."""
    return _options.get(variable, ("", ""))[1]


def source(variable: str) -> str:
    """Return the option's name if the user gave it, else the variable's name."""
    option, file = _options.get(variable, ("", ""))
    return option if file else variable


def or_option(variable: str) -> str:
    """Return ", or use OPTION" for an error message; empty if there is no option."""
    option, _ = _options.get(variable, ("", ""))
    return option and f", or use {option}"
