"""`registry run`: runs any unmodified program as a registered service.

    start it -> its port takes connections -> registered -> it ends -> deregistered

On SIGTERM, ``registry.client`` holds the signal back until it has taken the instance
off the list. Then our handler gets the signal, and forwards it to the program.

With ``--elect``, the program runs as a ``GuardedProgram``, and takes part in its
service's leader election while it is registered.
"""

import asyncio
import errno
import logging
import math
import os
import re
import signal
import socket
from collections.abc import Sequence
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack

import click
from click.core import ParameterSource

from registry.client.asking.caller import CALLER_SETTING, NO_CALLER
from registry.client.presence.listeners import is_idle
from registry.client.presence.switch import is_off, off_notice
from registry.commands.arguments.options import (
    LOOPBACK,
    Count,
    LockTtl,
    Seconds,
    instance_fields,
    instance_options,
)
from registry.commands.asking.own_replica import named_authorities
from registry.commands.asking.replicas import (
    authorization_for,
    parse_urls,
    program_options,
    waiting_for_cluster,
)
from registry.commands.connect.supervising import election
from registry.commands.connect.supervising.election import Election, Terms
from registry.commands.connect.supervising.guarded import LOST, GuardedProgram
from registry.commands.connect.supervising.own_proxy import (
    PROXY_SETTING,
    OwnProxy,
    no_proxy_settings,
)
from registry.commands.connect.supervising.program import (
    STOP_SIGNALS,
    TERMINAL_SIGNALS,
    Program,
    exit_code,
    tell,
)
from registry.commands.connect.supervising.role_file import ROLE_FILE_SETTING, role_file
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.printing.output import note, show_warnings
from registry.commands.printing.waiting import waiting_for
from registry.state.catalog.limits import MAX_TTL_SECONDS, MIN_TTL_SECONDS
from registry.state.locks.limits import DEFAULT_TTL_S, MAX_TTL_S
from registry.support.names.addresses import is_wildcard
from registry.support.names.leader_tag import LEADER
from registry.support.parsing.scalars import flag

if TYPE_CHECKING:
    from registry.client.presence.claim import Details
    from registry.support.outbound.resolver import SystemResolver

POLL_S = 0.1
CONNECT_S = 1.0
WARN_AFTER_S = 10.0
# The shortest and the longest drain time if --drain is not given. Docker kills a
# container 10 s after SIGTERM. The deregistration may take 3 of these 10 s, and the
# program needs time for its own shutdown.
MIN_DRAIN_S, MAX_DRAIN_S = 1.0, 4.0
ROLE_SIGNALS = ("HUP", "USR1", "USR2", "WINCH")


@click.command()
@click.option("--name", required=True, help="The service's name.")
@click.option("--port", type=Count(1, 65535), required=True, help="The program's port.")
@click.option(
    "--host",
    default="",
    help="The program's host. Default: this machine, as the registry sees it.",
)
@instance_options
@click.option("--weight", type=Count(min=0), default=1, help="Its share of the calls.")
@click.option(
    "--drain",
    "drain_s",
    type=Seconds(0, 600),
    default=MIN_DRAIN_S,
    help="Seconds between taking the instance off the list and passing on SIGTERM."
    f" Default: {MIN_DRAIN_S:g}; without --elect, up to {MAX_DRAIN_S:g} while the port"
    " has connections.",
)
@click.option(
    "--proxy",
    is_flag=True,
    help=f"Run `registry proxy` for the program's calls. {PROXY_SETTING} has its URL."
    f" Give its options as {PROXY_SETTING}_*, such as {PROXY_SETTING}_SERVICE=shop.",
)
@click.option(
    "--elect",
    is_flag=True,
    help="Stand for election: one instance gets the tag leader. The program reads its"
    f" role from the file that {ROLE_FILE_SETTING} names: `leader FENCE EXPIRY`, with a"
    " Unix time, or `follower 0 0`.",
)
@click.option(
    "--elect-ttl",
    type=LockTtl(election.MIN_TTL_S, MAX_TTL_S),
    help="If this machine fails, the lead expires after this time. Default:"
    f" {DEFAULT_TTL_S:g} s.",
)
@click.option(
    "--role-file",
    type=click.Path(dir_okay=False, readable=False, path_type=Path),
    help="Where to write the role. Default: a private temporary file.",
)
@click.option(
    "--role-signal",
    type=click.Choice(ROLE_SIGNALS),
    help="Send the program this signal when its role changes. It must handle it.",
)
@click.option(
    "--stop-at-loss",
    is_flag=True,
    help=f"Stop the program when it loses the lead, and exit with {LOST}.",
)
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND...")
@program_options
def run(command: tuple[str, ...], url: str, output: str, **given: Any) -> None:
    """Run a program, and keep it registered while it runs.

    The program is listed as soon as its port takes connections, and is taken off the
    list before it gets SIGTERM. Signals and the program's exit code are passed through.
    If it crashes, the registry is told the cause. With SERVICE_REGISTRY_REGISTER=false,
    the program runs without being registered.

    The program inherits the environment, but not --url, --token-file or --ca-file.

    \b
    Examples:
      registry run --name shop --port 9000 -- ./shop
      registry run --name db --port 5432 --elect -- ./db
      registry run --name checkout --port 9001 --proxy -- ./checkout
    """
    urls = parse_urls(url)
    elects, has_proxy = given.pop("elect"), given.pop("proxy")
    names = ("elect_ttl", "role_file", "role_signal", "stop_at_loss")
    voting = {name: value for name in names if (value := given.pop(name))}
    if voting and not elects:
        raise WrongSetting(f"--{next(iter(voting)).replace('_', '-')} needs --elect")
    fields = instance_fields(given)
    source = click.get_current_context().get_parameter_source("drain_s")
    # Without --drain, let the drain time vary, which None stands for. The drain then
    # ends when the port becomes idle, after at least MIN_DRAIN_S and at most
    # MAX_DRAIN_S. With --elect, keep the fixed default time instead, because the
    # service has no leader for as long as its former leader drains.
    if source is ParameterSource.DEFAULT and not elects:
        fields["drain_s"] = None
    fields["ttl_s"] = ttl_s = fields.pop("ttl_seconds")
    # Validate the TTL, the token and the CA file before the program is started.
    if ttl_s and not MIN_TTL_SECONDS <= ttl_s <= MAX_TTL_SECONDS:
        bounds = f"{MIN_TTL_SECONDS:.0f} to {MAX_TTL_SECONDS:.0f} seconds"
        raise WrongSetting(f"--ttl must be {bounds}, or 0 for forever")
    try:
        is_registered = not is_off()
    except ValueError as error:
        raise WrongSetting(str(error)) from None
    if is_registered or has_proxy:
        authorization_for(urls)
        named_authorities(urls)
    if not is_registered:
        note(f"registry: {off_notice(fields['name'])}")
    if elects and LEADER in fields["tags"]:
        note("registry: --tag leader has no effect: the election gives it")
        fields["tags"] = tuple(tag for tag in fields["tags"] if tag != LEADER)
    caller = os.environ.get(CALLER_SETTING) or fields["name"]
    environ = os.environ | {CALLER_SETTING: caller}

    async def supervise(terms: Terms | None, proxy: OwnProxy | None) -> int:
        async with AsyncExitStack() as at_end:
            if proxy is not None:
                environ[PROXY_SETTING] = await at_end.enter_async_context(proxy)
                environ.update(no_proxy_settings(environ))
            return await _supervise(command, environ, urls, terms, fields)

    with ExitStack() as stack:
        terms = _election_options(voting, stack) if elects else None
        proxy = OwnProxy(urls, fields["zone"], environ) if has_proxy else None
        # Call this after the proxy's fork, as the proxy sets up its own logging.
        show_warnings()
        if ttl_s is None:
            logging.getLogger("registry.client").addFilter(_is_not_about_the_ttl)
        code = asyncio.run(supervise(terms, proxy))
    raise SystemExit(exit_code(code))


def _election_options(given: dict[str, Any], stack: ExitStack) -> Terms:
    """Read the options of ``--elect``, and make the role file. Raises WrongSetting."""
    name = given.get("role_signal")
    return Terms(
        file=stack.enter_context(role_file(given.get("role_file"))),
        ttl_s=given.get("elect_ttl", DEFAULT_TTL_S),
        signal=signal.Signals[f"SIG{name}"] if name else None,
        stops_at_loss="stop_at_loss" in given,
    )


def _is_not_about_the_ttl(record: logging.LogRecord) -> bool:
    """Filter out the log warning that the registry has lengthened the TTL.

    The registry sends this warning if a health check needs longer than the TTL. We hide
    it if the user gave no --ttl, as the TTL is then just the library's default.

    We could also avoid the warning by sending no TTL. But then the registry's default
    TTL would apply, which is much longer than the library's.
    """
    return not re.search(r"ttl_seconds \S+ counts as", record.getMessage())


async def _supervise(
    command: Sequence[str],
    environ: dict[str, str],
    urls: list[str],
    terms: Terms | None,
    fields: dict[str, Any],
) -> int:
    """Run the program to its end; return its exit code. Raises CommandFailed."""
    name = fields["name"]
    if terms is None:
        return await _serve(Program(command), environ, urls, None, **fields)
    file = terms.file
    folders = [str(file.path.parent)] if file.is_temporary else []
    environ[ROLE_FILE_SETTING] = str(file.path)
    # If we run in a terminal, forward the terminal's signals to all of the program's
    # processes. With --elect, the program has its own process group, so the terminal
    # does not send these signals to it.
    to_all = TERMINAL_SIGNALS if any(map(os.isatty, range(3))) else ()
    program = GuardedProgram(command, to_all=to_all, folders=folders)
    async with program:
        candidacy = Election(name, program, terms)
        code = await _serve(program, environ, urls, candidacy, **fields)
        await candidacy.end_program()
    if terms.signal and code == -terms.signal and terms.signal not in program.received:
        tell(
            f"{command[0]} must handle the signal of --role-signal, which has killed it"
        )
    is_lost = candidacy.has_stopped_it and program.received.isdisjoint(STOP_SIGNALS)
    return LOST if is_lost else code


async def _serve(
    program: Program,
    environ: dict[str, str],
    urls: list[str],
    candidacy: Election | None,
    *,
    name: str,
    host: str,
    port: int,
    drain_s: float | None,
    **details: Unpack[Details],
) -> int:
    """Start the program, and keep it registered until it ends."""
    # Imported here, as it loads aiohttp, which other commands do not need.
    from registry.client import AsyncRegistry, RegistryError

    ended, received = program.ended, program.received
    host = "" if is_wildcard(host) else host
    if not is_off() and _is_taken(host, port):
        tell(f"another program has port {port} already, and will be listed as {name}")
    if not program.start(environ):
        return await ended
    if is_off():
        return await ended
    hosts = await _possible_hosts(host, urls)
    with waiting_for(f"{program.command[0]} to take connections at port {port}"):
        is_open = await _opens_port(hosts, port, ended)
    if not is_open:
        if _is_crash(code := await ended, received):
            note(
                f"registry: {name} was never registered: it exited ({_cause(code)})"
                f" before port {port} took connections"
            )
        return code
    try:
        async with (
            AsyncRegistry(urls, caller=NO_CALLER, cache_dir=_cache_dir()) as registry,
            AsyncExitStack() as after_leaving,
            AsyncExitStack() as registered,
        ):
            if drain_s is None:
                drain_s = MAX_DRAIN_S
                registry.registrations.drain = partial(_drain, port, ended)
            with waiting_for_cluster(urls):
                registration = await registered.enter_async_context(
                    registry.registered(
                        name, port=port, host=host, drain_s=drain_s, **details
                    )
                )
            if candidacy is not None:
                campaign = asyncio.create_task(
                    candidacy.run(registry.locks, registration)
                )
                after_leaving.push_async_callback(asyncio.wait_for, campaign, None)
            code = await ended
            was_stopped = candidacy is not None and candidacy.has_stopped_it
            if _is_crash(code, received) and not was_stopped:
                registry.registrations.crashed(_cause(code))
            # Skip the drain, as no process is left to answer late calls.
            registration.drain_s = 0.0
    except RegistryError as error:
        program.send(signal.SIGTERM)
        await ended
        raise CommandFailed(f"{name} cannot be registered: {error}") from None
    return await ended


def _cache_dir() -> str:
    """Return the folder in which replica addresses are cached.

    The proxy uses the same folder for its cache.
    """
    from registry.client.watching.list_files import default_folder

    if flag(os.environ.get(f"{PROXY_SETTING}_NO_CACHE", "")):
        return ""
    return os.environ.get(f"{PROXY_SETTING}_CACHE_DIR") or default_folder()


async def _drain(port: int, ended: asyncio.Future[int], within_s: float) -> None:
    """Give callers time to refresh their lists, then wait for the calls in flight."""
    loop = asyncio.get_running_loop()
    until_s = loop.time() + within_s
    await asyncio.wait([ended], timeout=MIN_DRAIN_S)
    while loop.time() < until_s and not ended.done() and not is_idle(port):
        await asyncio.sleep(POLL_S)


def _is_crash(code: int, received: set[int]) -> bool:
    # ``code`` is -N if the program died from signal N. It is 128 + N if the program is
    # a shell whose command died from signal N.
    was_signalled = -code in received or code - 128 in received
    return code != 0 and not was_signalled and received.isdisjoint(STOP_SIGNALS)


def _cause(code: int) -> str:
    if code > 0:
        return f"exit code {code}"
    try:
        return f"signal {signal.Signals(-code).name}"
    except ValueError:  # Most real-time signals have no name.
        return f"signal {-code}"


def _is_taken(host: str, port: int) -> bool:
    """True if a local IPv4 port is in use. Needs no connection and no DNS lookup."""
    address = LOOPBACK if host in ("", "localhost") else host
    try:
        socket.inet_pton(socket.AF_INET, address)
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((address, port))
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


async def _opens_port(
    hosts: Sequence[str], port: int, ended: asyncio.Future[int]
) -> bool:
    """Wait until the port accepts connections. False if the program exits first."""
    from registry.support.outbound.resolver import SystemResolver

    loop, resolver = asyncio.get_running_loop(), SystemResolver()
    warn_at_s = loop.time() + WARN_AFTER_S
    while not ended.done():
        for host in hosts:
            if await _is_open(resolver, host, port):
                return True
        if loop.time() > warn_at_s:
            warn_at_s = math.inf
            note(
                f"registry: port {port} takes no connections at {' or '.join(hosts)};"
                " registering when it does"
            )
        await asyncio.wait([ended], timeout=POLL_S)
    return False


async def _is_open(resolver: SystemResolver, host: str, port: int) -> bool:
    try:
        async with asyncio.timeout(CONNECT_S):
            _, writer = await resolver.open_connection(host, port)
    except OSError:
        return False
    writer.close()
    return True


async def _possible_hosts(host: str, urls: list[str]) -> list[str]:
    """Return the addresses where the program may listen; ``host`` may be empty.

    ``host`` may be a public address that this machine or container does not have
    itself. In that case, all local addresses are tried, too.
    """
    from registry.client.presence.hosts import is_here, own_addresses

    if host and await is_here(host):
        return [host]
    return [*filter(None, [host]), "localhost", *await own_addresses(urls)]
