"""Options that several commands share, and the types of their values."""

import math
import re
from collections.abc import Callable
from typing import Any

import click
from click import Context, Parameter

from registry.commands.failures import WrongSetting
from registry.state.catalog.limits import MAX_PORT
from registry.support.names.labels import LABELS
from registry.support.parsing import scalars
from registry.support.parsing.check_settings import (
    CHECK_KINDS,
    INTERVAL_S,
    TIMEOUT_S,
    check_of,
)

LOOPBACK = "127.0.0.1"


class _InWords:
    """A mixin for Click's range types that shows the range in plain words.

    The help then says ``NUMBER`` and ``1 to 9``, where Click would say ``FLOAT RANGE``
    and ``1<=x<=9.0``.
    """

    min: Any
    max: Any
    metavar = "NUMBER"

    def get_metavar(self, param: Parameter, *_: object, **__: object) -> Any:
        return self.metavar if isinstance(param, click.Option) else None

    def _shown(self, number: float) -> str:
        return str(number)

    def _describe_range(self) -> str:
        most = "or more" if self.max is None else f"to {self._shown(self.max)}"
        return f"{self._shown(self.min)} {most}"


class Count(_InWords, click.IntRange):
    """A range of whole numbers."""


class Number(_InWords, click.FloatRange):
    """A range of numbers that may have a fraction."""

    def convert(self, value: Any, param: Parameter | None, ctx: Context | None) -> Any:
        """Reject NaN, which Click would accept in any range."""
        if math.isnan(number := super().convert(value, param, ctx)):
            self.fail(f"{value!r} is not a number", param, ctx)
        return number


class _InSeconds(_InWords):
    """Lets the numbers of a range be written with units: 90, 1.5, 5m, 1m30s."""

    metavar = "TIME"

    def _shown(self, number: float) -> str:
        for unit, each_s in (("d", 86_400), ("h", 3_600), ("m", 60)):
            if number and number % each_s == 0:
                return f"{number / each_s:g}{unit}"
        return f"{number:g}s"

    def convert(self, value: Any, param: Parameter | None, ctx: Context | None) -> Any:
        """Convert a duration such as 5m to seconds.

        A value that is not a duration is passed to Click unchanged, and Click reports
        the error.
        """
        number = scalars.seconds(value) if isinstance(value, str) else None
        text = value if number is None else f"{number:.15g}"
        return super().convert(text, param, ctx)  # type: ignore[misc]


class Seconds(_InSeconds, click.FloatRange):
    """A range of seconds."""

    def convert(self, value: Any, param: Parameter | None, ctx: Context | None) -> Any:
        """Convert a duration, with a helpful error if it cannot be parsed.

        For a wrong unit, Click's own error would only say "not a valid float range".
        """
        try:
            return super().convert(value, param, ctx)
        except click.BadParameter:
            if isinstance(value, str) and scalars.seconds(value) is None:
                self.fail(f"{value!r} is not a time such as 90, 30s or 5m", param, ctx)
            raise


class LockTtl(Seconds):
    """The type of an option that sets a lock's TTL.

    If the value exceeds the maximum, the error explains that the TTL need not cover the
    whole job, because the lock is renewed.
    """

    def convert(self, value: Any, param: Parameter | None, ctx: Context | None) -> Any:
        if self.max and (scalars.seconds(str(value)) or 0) > self.max:
            self.fail(
                f"it may be {self.max:g} s at most. It need not cover the work, as the"
                " lock is renewed while the program runs",
                param,
                ctx,
            )
        return super().convert(value, param, ctx)


class WholeSeconds(_InSeconds, click.IntRange):
    """A range of whole seconds."""


def for_option[F: Callable[..., object]](until: str) -> Callable[[F], F]:
    """Make the ``--for`` option, which sets a time limit for a change.

    ``until`` is for the help text. It says when the change ends if --for is not given.
    """
    text = f"End it after this time, such as 90 or 5m. Default: until {until}."
    return click.option(
        "--for", "--seconds", "seconds", type=WholeSeconds(min=1), help=text
    )


def reason_option[F: Callable[..., object]](
    *, required: bool = False
) -> Callable[[F], F]:
    return click.option(
        "--reason",
        required=required,
        # Replace bytes that are not UTF-8, so that a badly encoded --reason cannot make
        # a drain fail.
        callback=lambda _c, _p, text: text and text.encode(errors="replace").decode(),
        help="The reason, which `registry why` shows.",
    )


_INSTANCE_OPTIONS = (
    click.option(
        "--ttl",
        "ttl_seconds",
        type=Seconds(min=0),
        help="The lease: the instance expires after this time without a heartbeat or a"
        " passing check. With 0 it never expires.",
    ),
    click.option(
        "--health-endpoint",
        default="",
        help="Path to check, such as /health. For https, give the whole URL.",
    ),
    click.option(
        "--check",
        type=click.Choice(CHECK_KINDS, case_sensitive=False),
        help="How the registry checks its port; tcp only connects.",
    ),
    click.option(
        "--interval",
        type=Seconds(*INTERVAL_S),
        help="Time between two checks, such as 5s.",
    ),
    click.option(
        "--timeout",
        type=Seconds(*TIMEOUT_S),
        help="How long a check waits for its response.",
    ),
    click.option("--tag", "tags", multiple=True, help="A tag; may be repeated."),
    click.option(
        "--metadata",
        multiple=True,
        metavar="KEY=VALUE",
        help="An entry of its metadata; may be repeated.",
    ),
    *(click.option(f"--{one.name}", default="", help=one.about) for one in LABELS),
)


def instance_options[F: Callable[..., object]](command: F) -> F:
    """Add the options that `register` and `run` share. See ``instance_fields``."""
    for option in reversed(_INSTANCE_OPTIONS):
        command = option(command)
    return command


def instance_fields(given: dict[str, Any]) -> dict[str, Any]:
    """Turn ``instance_options`` into a registration's fields. Raises WrongSetting."""
    fields: dict[str, Any] = {**given, "metadata": parse_metadata(given["metadata"])}
    times = fields.pop("interval"), fields.pop("timeout")
    try:
        check = check_of("--", fields["check"], fields["health_endpoint"], *times)
    except ValueError as error:
        raise WrongSetting(str(error)) from None
    return fields | {"check": check}


def key_and_value(option: str, pair: str) -> tuple[str, str]:
    """Split the KEY=VALUE of an option. Raises WrongSetting."""
    key, equals, value = pair.partition("=")
    if not equals or not key:
        raise WrongSetting(f"{option} {pair!r} must be KEY=VALUE")
    return key, value


def parse_metadata(pairs: tuple[str, ...]) -> dict[str, str]:
    return dict(key_and_value("--metadata", pair) for pair in pairs)


def listen_address(text: str, option: str) -> tuple[str, int]:
    """Parse an address. ``PORT`` means loopback, and ``:PORT`` means all addresses."""
    host, colon, port = text.rpartition(":")
    if not re.fullmatch("[0-9]{1,5}", port) or int(port) > MAX_PORT:
        raise WrongSetting(f"{option} {text!r} must be PORT or HOST:PORT")
    return host.strip("[]") if colon else LOOPBACK, int(port)
