"""`registry run`: any program as a registered service, without a change to it.

    start it -> its port takes connections -> registered -> it ends -> deregistered

On SIGTERM, ``registry.client`` first takes the instance off the list. Then the signal
arrives here like any other, and is passed on to the program.
"""

import asyncio
import logging
import math
import os
import re
import signal
from asyncio.subprocess import Process
from collections.abc import Sequence
from types import FrameType
from typing import TYPE_CHECKING, Any, Unpack

import click

from registry.addresses import is_wildcard
from registry.catalog.limits import MAX_TTL_SECONDS, MIN_TTL_SECONDS
from registry.client.asking.caller import CALLER_SETTING, NO_CALLER
from registry.client.presence.switch import is_off, off_notice
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.options import Seconds, instance_fields, instance_options
from registry.commands.output import say, show_warnings
from registry.commands.own_replica import named_authorities
from registry.commands.replicas import authorization_for, parse_urls, target_options

if TYPE_CHECKING:
    from registry.client.presence.claim import Details

FORWARDED_SIGNALS = (
    signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2,
    signal.SIGINT, signal.SIGWINCH,
)  # fmt: skip
# A terminal sends these to the program itself, which is in our process group.
TERMINAL_SIGNALS = (signal.SIGINT, signal.SIGQUIT, signal.SIGWINCH)
# After one of these the program ends in order, whatever its exit code.
STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT)
LOOK_EVERY_S = 0.1
CONNECT_S = 1.0
WARN_AFTER_S = 10.0
# Exit codes, as shells have them.
NOT_FOUND, NOT_EXECUTABLE, KILLED = 127, 126, 128


@click.command()
@click.option("--name", required=True, help="The service's name.")
@click.option("--port", type=click.IntRange(1, 65535), required=True, help="Its port.")
@click.option(
    "--host",
    default="",
    help="Its host. Default: this machine, as the registry sees it.",
)
@instance_options
@click.option(
    "--weight", type=click.IntRange(min=0), default=1, help="Its share of the calls."
)
@click.option(
    "--drain",
    "drain_s",
    type=Seconds(0, 600),
    default=1.0,
    show_default=True,
    help="Seconds between taking the instance off the list and passing on SIGTERM.",
)
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND...")
@target_options
def run(command: tuple[str, ...], url: str, output: str, **given: Any) -> None:
    """Run a program, and keep it registered while it runs.

    It is listed as soon as its port takes connections, and leaves the list before it
    gets SIGTERM. Signals and its exit code are passed through. If it crashes, the
    registry is told the cause. With SERVICE_REGISTRY_REGISTER=false it only runs.
    """
    urls = parse_urls(url)
    fields = instance_fields(given)
    fields["ttl_s"] = ttl_s = fields.pop("ttl_seconds")
    # A bad TTL, token or authority must be noticed before the program is started.
    if ttl_s and not MIN_TTL_SECONDS <= ttl_s <= MAX_TTL_SECONDS:
        bounds = f"{MIN_TTL_SECONDS:.0f} to {MAX_TTL_SECONDS:.0f} seconds"
        raise WrongSetting(f"--ttl must be {bounds}, or 0 for forever")
    try:
        is_registered = not is_off()
    except ValueError as error:
        raise WrongSetting(str(error)) from None
    if is_registered:
        authorization_for(urls)
        named_authorities(urls)
    else:
        say(f"registry: {off_notice(fields['name'])}", err=True)
    show_warnings()
    if ttl_s is None:
        logging.getLogger("registry.client").addFilter(_is_not_about_the_ttl)
    code = asyncio.run(_supervise(command, urls, **fields))
    raise SystemExit(code if code >= 0 else KILLED - code)


def _is_not_about_the_ttl(record: logging.LogRecord) -> bool:
    """Drop the warning that a check lengthens a TTL which the user has not chosen.

    Sending no TTL would avoid it, too, but the registry's default is much longer.
    """
    return not re.search(r"ttl_seconds \S+ counts as", record.getMessage())


async def _supervise(
    command: Sequence[str],
    urls: list[str],
    *,
    name: str,
    host: str,
    port: int,
    drain_s: float,
    **details: "Unpack[Details]",
) -> int:
    """Run the program to its end; return its exit code. Raises CommandFailed."""
    # Imported here, as it brings aiohttp, which other commands do not need.
    from registry.client import AsyncRegistry, RegistryError

    environ = os.environ | {CALLER_SETTING: os.environ.get(CALLER_SETTING) or name}
    try:
        process = await asyncio.create_subprocess_exec(*command, env=environ)
    except OSError as error:
        return _not_started(command[0], error)
    received = _forward_signals_to(process)
    ended = asyncio.create_task(process.wait())
    if is_off():
        return await ended
    host = "" if is_wildcard(host) else host
    hosts = await _possible_hosts(host, urls)
    if not await _opens_port(hosts, port, ended):
        if _is_crash(code := await ended, received):
            say(
                f"registry: {name} was never registered: it ended ({_cause(code)})"
                f" before port {port} took connections",
                err=True,
            )
        return code
    try:
        async with (
            AsyncRegistry(urls, caller=NO_CALLER) as registry,
            registry.registered(
                name, port=port, host=host, drain_s=drain_s, **details
            ) as registration,
        ):
            code = await ended
            if _is_crash(code, received):
                registry.registrations.crashed(_cause(code))
            registration.drain_s = 0.0  # No process is left to answer late calls.
    except RegistryError as error:
        process.terminate()
        await ended
        raise CommandFailed(f"{name} cannot be registered: {error}") from None
    return await ended


def _is_crash(code: int, received: set[int]) -> bool:
    # A shell exits with 128 + N if signal N has ended its command.
    was_signalled = -code in received or code - 128 in received
    return code != 0 and not was_signalled and received.isdisjoint(STOP_SIGNALS)


def _cause(code: int) -> str:
    if code > 0:
        return f"exit code {code}"
    try:
        return f"signal {signal.Signals(-code).name}"
    except ValueError:  # Most real-time signals have no name.
        return f"signal {-code}"


def _not_started(program: str, error: OSError) -> int:
    """Say why the program did not start; return the exit code that a shell would."""
    is_missing = isinstance(error, FileNotFoundError)
    reason = "not found" if is_missing else f"cannot be run: {error.strerror}"
    say(f"registry: {program}: {reason}", err=True)
    return NOT_FOUND if is_missing else NOT_EXECUTABLE


def _forward_signals_to(process: Process) -> set[int]:
    """Return a set to which each signal is added when it arrives."""
    received: set[int] = set()

    def forward(number: int, frame: FrameType | None) -> None:
        received.add(number)
        has_got_it = number in TERMINAL_SIGNALS and os.isatty(0)
        if process.returncode is None and not has_got_it:
            process.send_signal(number)

    for number in FORWARDED_SIGNALS:
        signal.signal(number, forward)
    return received


async def _opens_port(
    hosts: Sequence[str], port: int, ended: asyncio.Task[int]
) -> bool:
    """Wait until the port takes connections; False if the program ends before."""
    loop = asyncio.get_running_loop()
    warn_at_s = loop.time() + WARN_AFTER_S
    while not ended.done():
        for host in hosts:
            if await _is_open(host, port):
                return True
        if loop.time() > warn_at_s:
            warn_at_s = math.inf
            say(
                f"registry: port {port} takes no connections at {' or '.join(hosts)};"
                " registering when it does",
                err=True,
            )
        await asyncio.wait([ended], timeout=LOOK_EVERY_S)
    return False


async def _is_open(host: str, port: int) -> bool:
    try:
        async with asyncio.timeout(CONNECT_S):
            _, writer = await asyncio.open_connection(host, port)
    except OSError:
        return False
    writer.close()
    return True


async def _possible_hosts(host: str, urls: list[str]) -> list[str]:
    """Return the addresses where the program may listen; ``host`` may be empty.

    Others may know this machine, or its container, by an address that it does not have
    itself. Then the program is looked for at all addresses of this machine.
    """
    from registry.client.presence.hosts import is_here, own_addresses

    if host and await is_here(host):
        return [host]
    return [*filter(None, [host]), "localhost", *await own_addresses(urls)]
