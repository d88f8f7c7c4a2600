"""The options common to all kinds of sync, and the code that starts a sync."""

import re
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from registry.commands.arguments.options import Seconds
from registry.commands.asking.own_replica import named_authorities
from registry.commands.asking.replicas import (
    authorization_for,
    parse_urls,
    program_options,
)
from registry.commands.failures import WrongSetting
from registry.state.catalog import limits
from registry.sync.errors import UnusableSetting

if TYPE_CHECKING:
    from registry.sync.source import Source

# The smallest allowed value of --ttl. It leaves time for four heartbeats. It also lets
# a standby (a second process that runs the same sync) take over before the copies
# expire.
MIN_TTL_S = 20.0
_TTL_HELP = "How long the copies stay after this command has exited."


def sync_options[F: Callable[..., object]](
    default_ttl: str, ttl_help: str = _TTL_HELP
) -> Callable[[F], F]:
    """Add the options that ``start`` takes, except ``once``."""
    options = (
        click.option("--dry-run", is_flag=True, help="Only show what would change."),
        click.option(
            "--ttl",
            "ttl_s",
            type=Seconds(MIN_TTL_S, limits.MAX_TTL_SECONDS),
            default=default_ttl,
            show_default=True,
            help=ttl_help,
        ),
        click.option(
            "--listen",
            default="",
            metavar="[HOST]:PORT",
            help="Serve /health, /ready and /metrics of this process there.",
        ),
        program_options,
    )

    def add(command: F) -> F:
        for option in reversed(options):
            command = option(command)
        return command

    return add


def checked_name(name: str, option: str) -> str:
    """Validate a sync's name from an option. Raises WrongSetting."""
    if not re.fullmatch(limits.SERVICE_ID_PATTERN, name):
        raise WrongSetting(f"{option} {name!r} {limits.SERVICE_ID_RULE}")
    return name


def start(
    source: Source,
    *,
    url: str,
    output: str,
    ttl_s: float,
    listen: str,
    dry_run: bool,
    once: bool = False,
) -> None:
    """Run the sync of a source. Raises CommandFailed."""
    # Imported here, as they load aiohttp, which other commands do not need.
    import uvloop

    from registry.commands.connect.syncing.once import apply_once
    from registry.support.private_apis.uvloop_repair import RepairedUvloop
    from registry.sync.following import follow
    from registry.sync.target_registry import TargetRegistry
    from registry.telemetry import logs

    given = click.get_current_context().get_parameter_source("ttl_s")
    if once and (listen or given is ParameterSource.COMMANDLINE):
        raise WrongSetting(
            "--once exits at once, and its copies never expire: leave out --ttl and"
            " --listen"
        )
    urls, address = parse_urls(url), _address(listen) if listen else None
    target = TargetRegistry(urls, authorization_for(urls), named_authorities(urls))
    if once or dry_run:
        applying = apply_once(source, target, is_dry_run=dry_run, output=output)
        uvloop.run(applying, loop_factory=RepairedUvloop)
        return
    logs.configure(log_format="json" if output == "json" else "auto", stream=sys.stdout)
    try:
        uvloop.run(follow(source, target, ttl_s, address), loop_factory=RepairedUvloop)
    except UnusableSetting as error:
        raise WrongSetting(str(error)) from None
    finally:
        logs.flush(timeout_s=2.0)


def _address(listen: str) -> tuple[str, int]:
    """Parse --listen. An empty host means all addresses."""
    host, _, port = listen.rpartition(":")
    if not (port.isdecimal() and limits.MIN_PORT <= int(port) <= limits.MAX_PORT):
        raise WrongSetting(f"--listen {listen!r} must be HOST:PORT or :PORT")
    return host.strip("[]"), int(port)
