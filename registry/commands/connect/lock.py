"""`registry lock`: runs a command while this process holds a lock.

The steps are: wait for the lock, run the command, wait until all its processes have
ended, keep the lock for the rest of --hold, and release the lock.
"""

import asyncio
import os
import re
import signal
from collections.abc import Awaitable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import click

from registry.client.errors import LockHeld, RegistryError
from registry.client.errors import Unavailable as NoReplica
from registry.client.locking.lock import Lock
from registry.client.presence.switch import is_off
from registry.commands.arguments.known_names import plain_lock_names
from registry.commands.arguments.options import Count, LockTtl, Seconds
from registry.commands.asking.answer import GIVE_A_TOKEN
from registry.commands.asking.own_replica import named_authorities
from registry.commands.asking.replicas import (
    authorization_for,
    parse_urls,
    program_options,
    waiting_for_cluster,
)
from registry.commands.connect.supervising.guarded import (
    ENDING_SIGNALS,
    LOST,
    GuardedProgram,
    why_lost,
)
from registry.commands.connect.supervising.program import STOP_SIGNALS, exit_code, tell
from registry.commands.connect.supervising.watchdog import now_s
from registry.commands.failures import CommandFailed, Unavailable, WrongSetting
from registry.commands.printing.output import show_warnings
from registry.state.catalog.limits import NAME_PATTERN, NAME_RULE
from registry.state.locks.limits import (
    DEFAULT_TTL_S,
    ELECTION_PREFIX,
    MAX_TTL_S,
    MIN_TTL_S,
)
from registry.support.wording.enumerations import listed

if TYPE_CHECKING:
    from registry.client.locking.contender import Contender

NAME_SETTING = "SERVICE_REGISTRY_LOCK_NAME"
FENCE_SETTING = "SERVICE_REGISTRY_LOCK_FENCE"
# The exit code if another process holds the lock. It is EX_TEMPFAIL of sysexits.h.
HELD = 75
MAX_TIME_S = 86_400
# A message lists at most this many processes.
MAX_NAMED = 5


@dataclass(frozen=True, slots=True)
class _Options:
    name: str
    wait_s: float | None
    ttl_s: float
    hold_s: float
    held_code: int


class _Command(click.Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, and require ``--`` before the command to run.

        Without this rule, a user who types `registry lock break nightly` to break a
        lock would instead take the lock "break", and run the program `nightly`.
        """
        behind = tuple(args[args.index("--") + 1 :]) if "--" in args else ()
        # If a command follows NAME without ``--``, the error must say that ``--`` is
        # missing. Click would instead report the command's options as unknown.
        has_command = len(args) > 1 and not any(a.startswith("-") for a in args[:2])
        try:
            rest = super().parse_args(ctx, args)
        except click.NoSuchOption:
            if behind or not has_command:
                raise
            raise _without_dashes() from None
        if not ctx.resilient_parsing and ctx.params["command"] != behind:
            raise _without_dashes()
        return rest


def _without_dashes() -> WrongSetting:
    error = WrongSetting("write `registry lock NAME -- COMMAND`, with the --")
    return error.with_hint("`registry locks` shows and breaks locks")


@click.command(cls=_Command)
@click.argument("name", shell_complete=plain_lock_names)
@click.option(
    "--wait",
    "wait_s",
    type=Seconds(0, MAX_TIME_S),
    help="Give up after this time. With 0, give up if the lock is held. Default: wait"
    " for ever.",
)
@click.option(
    "--ttl",
    "ttl_s",
    type=LockTtl(MIN_TTL_S, MAX_TTL_S),
    default=DEFAULT_TTL_S,
    show_default=True,
    help="If this machine fails, the lock expires after this time.",
)
@click.option(
    "--hold",
    "hold_s",
    type=Seconds(0, MAX_TIME_S),
    default=0.0,
    help="Keep the lock for at least this time, and exit only then. So a short job"
    " does not run again on a machine whose clock is late.",
)
@click.option(
    "-E",
    "--held-exit-code",
    "held_code",
    type=Count(0, 255),
    default=HELD,
    show_default=True,
    metavar="CODE",
    help="The exit code if another process holds the lock.",
)
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND...")
@program_options
def lock(command: tuple[str, ...], url: str, output: str, **given: Any) -> None:
    """Run a command while holding a lock.

    The command finds the lock's fence in SERVICE_REGISTRY_LOCK_FENCE. Signals and the
    command's exit code are passed through. If the lock is lost, all of the command's
    processes get SIGTERM. They get SIGKILL before another process can take the lock.
    The command does not inherit --url, --token-file or --ca-file.

    The exit code is 75 if another process holds the lock, 76 if the lock was lost, 1 if
    the registry refused, and 3 if no replica could answer.

    \b
    Examples:
      registry lock migration -- ./migrate.sh
      registry lock nightly --wait 0 --hold 5m -E 0 -- ./job.sh  # for cron
    """
    options, urls = _Options(**given), parse_urls(url)
    if options.name.startswith(ELECTION_PREFIX):
        raise WrongSetting(f"{options.name} is an election: use `registry run --elect`")
    if not re.fullmatch(NAME_PATTERN, options.name):
        raise WrongSetting(f"NAME {NAME_RULE}")
    try:
        # SERVICE_REGISTRY_REGISTER does not affect locks, but the library would reject
        # an invalid value, so check it now.
        is_off()
    except ValueError as error:
        raise WrongSetting(str(error)) from None
    authorization_for(urls)
    named_authorities(urls)
    show_warnings()
    raise SystemExit(exit_code(asyncio.run(_supervise(command, urls, options))))


async def _supervise(command: Sequence[str], urls: list[str], options: _Options) -> int:
    """Return the exit code, or -N after signal N. Raises CommandFailed."""
    program = GuardedProgram(command, to_all=(*ENDING_SIGNALS, signal.SIGWINCH))
    program.catch_signals()
    async with program:
        code = await _with_lock(program, urls, options)
    if code == -signal.SIGINT:
        _end_by_ctrl_c(program)
    return code


async def _with_lock(
    program: GuardedProgram, urls: list[str], options: _Options
) -> int:
    # Imported here, as they load aiohttp, which other commands do not need.
    from registry.client import AsyncRegistry
    from registry.client.asking.caller import NO_CALLER

    lost = asyncio.Event()

    def on_change(held: Lock) -> None:
        program.bind_to(held)
        if not held.is_held:
            lost.set()

    async with AsyncRegistry(urls, caller=NO_CALLER) as registry:
        contender = registry.locks.contender(
            options.name, ttl_s=options.ttl_s, on_change=on_change
        )
        try:
            granted = asyncio.create_task(_acquire(contender, urls, options))
            await _first_of(granted, program.interrupted.wait())
            if program.received:
                return -min(program.received)
            return await _run(program, granted.result(), lost, options.hold_s)
        except RegistryError as error:
            return _not_granted(error, options)
        finally:
            await program.end(within_s=0)
            if not program.has_survivors:
                await contender.release()


async def _acquire(contender: Contender, urls: list[str], options: _Options) -> Lock:
    began_s, wait_s = now_s(), options.wait_s

    def left_s() -> float | None:
        return None if wait_s is None else max(0.0, began_s + wait_s - now_s())

    with waiting_for_cluster(urls, f"the lock {options.name}"):
        if wait_s == 0 or not _stderr_is_terminal():
            return await contender.acquire(left_s())
        try:
            return await contender.acquire(0)
        except LockHeld as error:
            tell(f"{error.detail}; waiting")  # The detail names the lock's holder.
        except NoReplica:
            pass  # Keep trying. The library logs a warning if the outage lasts.
    return await contender.acquire(left_s())


def _not_granted(error: RegistryError, options: _Options) -> int:
    """Handle a failure to get the lock: return an exit code, or raise an error.

    If another process holds the lock, return the exit code for that case. For any other
    failure, raise CommandFailed.

    A lock that was taken from its holder is not granted again for a while (the lock
    delay). A refusal in that period also raises CommandFailed: the lock has no holder,
    so no machine is running the job.
    """
    code = getattr(error, "code", "")
    if isinstance(error, LockHeld) and code == "lock_held":
        if _stderr_is_terminal():
            tell(f"{error.detail}; the command was not run")
        return options.held_code
    kind = Unavailable if isinstance(error, NoReplica) else CommandFailed
    text = f"the command was not run: {error}"
    if code == "token_required":
        text += f"; {GIVE_A_TOKEN}"
    raise kind(text, {"detail": text, "code": code} if code else None) from None


async def _run(
    program: GuardedProgram, held: Lock, lost: asyncio.Event, hold_s: float
) -> int:
    until_s = now_s() + hold_s
    if why := why_lost(held):
        tell(f"{why}; the command was not run")
        return LOST
    program.bind_to(held)
    environ = {NAME_SETTING: held.name, FENCE_SETTING: str(held.fence)}
    if not program.start(os.environ | environ):
        return program.ended.result()
    # Make the command the terminal's foreground job at once. Skip this in a pipeline,
    # where a pager may need the terminal.
    if os.isatty(0) and os.isatty(1):
        program.lend_terminal()
    await _first_of(_until_gone(program, held.name), lost.wait())
    if why := why_lost(held):
        program.terminate()
        tell(f"{why}; stopping {program.command[0]}")
        await program.end()
        return LOST
    code = program.ended.result()
    if program.received.isdisjoint(STOP_SIGNALS):
        program.interrupted.clear()
        rest = asyncio.sleep(until_s - now_s())
        await _first_of(rest, lost.wait(), program.interrupted.wait())
        if why := why_lost(held):
            tell(f"{why}; the command had exited before")
    return code


async def _until_gone(program: GuardedProgram, name: str) -> None:
    await asyncio.shield(program.ended)
    with suppress(TimeoutError):
        async with asyncio.timeout(1.0):
            return await program.gone()
    # Warn even if stderr is not a terminal, although cron then sends the warning by
    # mail. The user must know: if the command has left a daemon running, the lock would
    # stay held forever.
    if program.has_processes():
        tell(
            f"{program.command[0]} has exited; waiting for the processes it has left:"
            f" {listed(program.processes(), MAX_NAMED)}. The lock {name} stays held"
            " until they end. Start a server with `setsid`, if it needs no lock"
        )
    return await program.gone()


async def _first_of(*events: Awaitable[object]) -> None:
    """Wait for the first event, and cancel the others."""
    tasks = [asyncio.ensure_future(event) for event in events]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def _stderr_is_terminal() -> bool:
    """True if stderr is a terminal.

    We use this to stay quiet under cron, where stderr is not a terminal. Cron would
    send any output by mail.
    """
    return os.isatty(2)


def _end_by_ctrl_c(program: GuardedProgram) -> None:
    """End this process by the signal SIGINT, instead of exiting normally.

    The shell that started us stops its loop or script after Ctrl-C only if it sees that
    we died from SIGINT.
    """
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    if program.has_kept_ctrl_c:
        # The terminal sent SIGINT only to the command's process group, so send it to
        # our own group as well.
        os.killpg(0, signal.SIGINT)
    signal.raise_signal(signal.SIGINT)
