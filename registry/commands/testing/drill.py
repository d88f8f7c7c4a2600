"""`registry drill`: a chaos test that checks that a leader failover loses nothing."""

import math
import shlex
import shutil
import sys
from functools import partial

import click
import msgspec

from registry.commands.arguments.options import Count, Seconds
from registry.commands.asking.replicas import parse_urls, program_options
from registry.commands.failures import WrongSetting
from registry.commands.printing.output import note, print_result
from registry.commands.testing import session
from registry.loadtest.drill import clients
from registry.loadtest.drill.faults import Fault
from registry.loadtest.drill.run import Drill, Plan

FAULTS, BY_HAND_S = 3, 600.0
_EXIT_CODES = {"passed": 0, "failed": 1, "inconclusive": session.INCONCLUSIVE}


@click.command()
@click.argument("command", nargs=-1)
@click.option(
    "--faults",
    type=Count(1, 10_000),
    help=f"End after so many faults. Default with a COMMAND: {FAULTS}.",
)
@click.option(
    "--for",
    "seconds",
    type=Seconds(1, 86_400),
    help="End after this time, once all replicas are back. Default without a COMMAND:"
    f" {BY_HAND_S / 60:g}m.",
)
@click.option(
    "--patience",
    type=Seconds(1, 86_400),
    default="5m",
    show_default=True,
    help="How long to wait for COMMAND, and for all replicas to be back.",
)
@session.shared_options
@program_options
def drill(
    command: tuple[str, ...], url: str, output: str, faults: int | None,
    seconds: float | None, patience: float, prefix: str, *, yes: bool,
) -> None:  # fmt: skip
    """Chaos test: check that a failover loses nothing.

    It writes, reads, watches and holds leases while faults happen. Cause the faults
    yourself, or give a COMMAND, in which {leader} and {host} stand for the leader's id
    and host. The exit code is 0 if the test passed, and 3 if the result is unknown. It
    is 1 after a lost write, a stale read or an early expiry.

    \b
    Examples:
      registry drill --faults 1
      registry drill -- kubectl delete pod {leader}
    """
    if command and not shutil.which(command[0]):
        raise WrongSetting(f"there is no program {command[0]!r}").with_hint(
            "give the command as separate words after --; no shell runs it"
        )
    if not (faults or seconds):
        faults, seconds = (FAULTS, None) if command else (None, BY_HAND_S)
    plan = Plan(prefix, faults or math.inf, seconds or math.inf, patience, command)
    urls = parse_urls(url)
    status = session.prepare(urls, prefix, ("register", "discover"))
    ends = [f"{faults} fault{'s' * (faults > 1)}"] if faults else []
    ends += [f"{seconds:g} s"] if seconds else []
    causes = f"The leader is '{status.leader}'. Kill it, or cause any other fault."
    if command:
        causes = f"Whenever all replicas are there, it runs `{shlex.join(command)}`."
    session.confirm(
        status,
        f"This sends {clients.WRITES_PER_S} writes a second, and some reads and"
        f" heartbeats, to {', '.join(urls)}. The services are named {prefix}*, and"
        " raise no alerts.",
        f"{causes} Real clients feel these faults, too.",
        f"It ends after {' or '.join(ends)}, or at Ctrl-C.",
        yes=yes,
    )
    begun = partial(note, "", "The drill is running.")
    result = session.run(
        urls,
        lambda target, stopped: Drill(
            target, plan, status, stopped, begun, _show
        ).run(),
    )
    if not result.is_clean:
        note(session.NOT_CLEAN)
    found = (result.lost_writes, result.stale_reads, result.early_expiries)
    examples = [f"  {line}" for findings in found for line in findings.examples]
    print_result(output, msgspec.to_builtins(result), result.summary, *examples)
    sys.exit(_EXIT_CODES[result.verdict])


def _show(number: int, fault: Fault) -> None:
    back = "not all replicas were back"
    if fault.seconds is not None:
        back = f"all replicas were back after {fault.seconds:.1f} s"
    note(
        f"Fault {number}, at {fault.at_seconds:.0f} s: {'; '.join(fault.signs)}.",
        f"  Writes paused for {fault.write_pause_seconds:.2f} s,"
        f" {fault.failed_lookups:,} lookups failed, watchers had each write within"
        f" {fault.watcher_delay_seconds:.2f} s, and {back}.",
    )
