"""Which exceptions are crashes."""

import asyncio

import pytest
from aiohttp.web import GracefulExit
from click.exceptions import Exit

from registry.client.presence.crashes import crash_of


@pytest.mark.parametrize(
    ("error", "cause"),
    [
        (ExceptionGroup("tasks", [OSError("secret")]), "OSError"),
        (SystemExit("secret"), "exit code 1"),
        (SystemExit(0), ""),
        (asyncio.CancelledError(), ""),
        (KeyboardInterrupt(), ""),
        (GeneratorExit(), ""),
        (GracefulExit(), ""),
        (Exit(), ""),
    ],
)
def test_cause(error: BaseException, cause: str) -> None:
    assert crash_of(error) == cause


def test_exit_code_after_ctrl_c_is_no_crash() -> None:
    error = SystemExit(130)
    error.__context__ = KeyboardInterrupt()
    assert crash_of(error) == ""
