"""Options that several commands share, and the types of their values."""

from collections.abc import Callable
from typing import Any, TypeVar

import click

from registry.commands.failures import WrongSetting
from registry.labels import (
    LABELS,
)
from registry.texts import scalars

F = TypeVar("F", bound=Callable[..., object])


class _InSeconds:
    """Lets the numbers of a range be written with units: 90, 1.5, 5m, 1m30s."""

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> Any:
        """Return the number of seconds; click reports a value that is no number."""
        number = scalars.seconds(value) if isinstance(value, str) else None
        text = value if number is None else f"{number:.15g}"
        return super().convert(text, param, ctx)  # type: ignore[misc]


class Seconds(_InSeconds, click.FloatRange):
    """A range of seconds."""


class WholeSeconds(_InSeconds, click.IntRange):
    """A range of whole seconds."""


def for_option(until: str) -> Callable[[F], F]:
    """Make ``--for``; ``until`` says what ends an order that has no time limit."""
    text = f"End it after this time, such as 90 or 5m. Default: until {until}."
    return click.option(
        "--for", "--seconds", "seconds", type=WholeSeconds(min=1), help=text
    )


def reason_option(*, required: bool = False) -> Callable[[F], F]:
    return click.option("--reason", required=required, help="Shown by `registry why`.")


_INSTANCE_OPTIONS = (
    click.option(
        "--health-endpoint", default="", help="Path to check, such as /health."
    ),
    click.option("--tag", "tags", multiple=True, help="A tag; may be repeated."),
    click.option(
        "--metadata", multiple=True, metavar="KEY=VALUE", help="May be repeated."
    ),
    *(click.option(f"--{one.name}", default="", help=one.about) for one in LABELS),
)


def instance_options(command: F) -> F:
    """Add what `register` and `run` pass on, named like a registration's fields."""
    for option in reversed(_INSTANCE_OPTIONS):
        command = option(command)
    return command


def key_and_value(option: str, pair: str) -> tuple[str, str]:
    """Split the KEY=VALUE of an option. Raises WrongSetting."""
    key, equals, value = pair.partition("=")
    if not equals or not key:
        raise WrongSetting(f"{option} {pair!r} must be KEY=VALUE")
    return key, value


def parse_metadata(pairs: tuple[str, ...]) -> dict[str, str]:
    return dict(key_and_value("--metadata", pair) for pair in pairs)
