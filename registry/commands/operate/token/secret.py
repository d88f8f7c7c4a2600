"""Prints a new secret.

The secret is stored nowhere else, so the user must be told if it could not be printed.
"""

import sys
from collections.abc import Callable
from functools import wraps
from typing import cast

import click

from registry.commands.failures import CommandFailed, WrongSetting

_PRINTED = f"{__name__}.printed"


def require_stdout() -> None:
    """Raise WrongSetting if stdout is closed, as a new token would be lost."""
    if sys.stdout is None:
        raise WrongSetting("stdout is closed, and the token would be lost")


def print_secret(text: str, remedy: str) -> None:
    """Write a secret to stdout.

    If that fails, raise CommandFailed with ``remedy`` as the advice.
    """
    try:
        click.echo(text)
    except OSError as error:
        raise CommandFailed(
            f"the token is lost, as stdout takes nothing: {error.strerror}. {remedy}"
        ) from None
    click.get_current_context().meta[_PRINTED] = True


def warns_of_emptied_file[F: Callable[..., object]](command: F) -> F:
    """Make each error of the command say whether the new secret was printed.

    The user may have redirected stdout to the token's file with `>`. The shell empties
    that file at once, so it stays empty if the command fails before it prints.

    We accept that, and never print a secret that the cluster has not confirmed. An
    empty file does less harm than a wrong secret: a running client keeps its old token
    while the file is empty, but it would switch to an invalid token in the file.
    """

    @wraps(command)
    def warning(**values: object) -> object:
        try:
            return command(**values)
        except CommandFailed as error:
            raise error.with_hint(
                "The new secret was printed, and is valid."
                if _PRINTED in click.get_current_context().meta
                else "No secret was printed. If `>` has emptied the token's file,"
                " rotate again before its clients restart. If that was your own token,"
                " use another administrator's, or run this on a replica."
            ) from None

    return cast(F, warning)
