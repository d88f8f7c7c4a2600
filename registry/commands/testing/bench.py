"""`registry bench`: a load test that finds how many instances a cluster can handle."""

import os
import sys

import click
import msgspec

from registry.commands.arguments.options import Count, Number, Seconds
from registry.commands.asking.replicas import parse_urls, program_options
from registry.commands.failures import WrongSetting
from registry.commands.module_command import module_command
from registry.commands.printing.output import note, print_result
from registry.commands.testing import session
from registry.loadtest.bench import worker
from registry.loadtest.bench.mix import CALLED, MAX_INSTANCES, Mix
from registry.loadtest.bench.page import LEGEND, page, step_row
from registry.loadtest.bench.results import OTHER_P99_MS, UNKNOWN, Period
from registry.loadtest.bench.run import Bench, Plan, steps

FIRST, STEP_S, HOLD_S = 500, 20.0, 60.0
# With --checked, each step of the load test must last at least this long. The test can
# notice that a health check was missed only after the check's interval has passed.
CHECKED_S = 15.0
MAX_PROCESSES = 64
# Without a terminal, a long step prints a progress line this often.
PROGRESS_EACH_S = 60
_USUAL = Mix()
_SIZE, _PERCENT = Count(1, MAX_INSTANCES), Number(0, 100)


@click.command(context_settings={"show_default": True})
@click.option(
    "--instances", type=_SIZE, help="Hold this size, instead of taking steps."
)
@click.option("--from", "first", type=_SIZE, help=f"The first step. Default: {FIRST}.")
@click.option("--up-to", "last", type=_SIZE, help="The last step.")
@click.option(
    "--for",
    "seconds",
    type=Seconds(1, 86_400),
    help=f"How long each size is held. Default: {STEP_S:g}s, or {HOLD_S:g}s with"
    " --instances.",
)
@click.option(
    "--p99-ms", type=Count(1, 5_000), default=100, help="The limit for lookups."
)
@click.option(
    "--ttl",
    "ttl_seconds",
    type=Seconds(3, 300),
    default=_USUAL.ttl_seconds,
    help="The lease of an instance, with three heartbeats in it.",
)
@click.option(
    "--lookups",
    "lookups_per_second",
    type=Number(0, 100),
    metavar="RATE",
    default=_USUAL.lookups_per_second,
    help="Lookups of each instance in a second.",
)
@click.option(
    "--callers",
    "callers_pct",
    type=_PERCENT,
    metavar="PERCENT",
    default=_USUAL.callers_pct,
    help="Instances that watch services, and report calls.",
)
@click.option(
    "--restarts",
    "restarts_pct_per_minute",
    type=_PERCENT,
    metavar="PERCENT",
    default=_USUAL.restarts_pct_per_minute,
    help="Instances that end and start again in a minute.",
)
@click.option(
    "--checked",
    "checked_pct",
    type=_PERCENT,
    metavar="PERCENT",
    default=_USUAL.checked_pct,
    help="Instances with a health check, at ports that this command opens.",
)
@click.option(
    "--check-host",
    metavar="HOST",
    help="Where the replicas reach these ports. Default: the address that it connects"
    " from.",
)
@click.option(
    "--processes",
    type=Count(1, MAX_PROCESSES),
    help="Processes that make the load. Default: half the cores, at most 4.",
)
@click.option(
    "--html",
    type=click.Path(dir_okay=False, writable=True, readable=False, allow_dash=True),
    metavar="FILE",
    help="Write a page with charts; - is stdout.",
)
@session.shared_options
@program_options
def bench(
    url: str, output: str, instances: int | None, first: int | None, last: int | None,
    seconds: float | None, p99_ms: int, check_host: str | None,
    processes: int | None, html: str | None, prefix: str, *, yes: bool,
    **mix: float,
) -> None:  # fmt: skip
    """Load test: find out how many instances a cluster carries.

    It simulates instances, and adds more in steps until the cluster misses a limit. It
    also stops if the cluster is overloaded, and it removes its instances at the end.
    The exit code is 0 if at least one step has passed, 1 if none has, and 3 if the test
    was inconclusive.

    \b
    Examples:
      registry bench --html bench.html
      registry bench --instances 5000 --for 10m --checked 50
    """
    if instances and (first or last):
        raise WrongSetting(
            "--instances holds one size, so it takes no --from or --up-to"
        )
    if first and last and first > last:
        raise WrongSetting("--from is larger than --up-to")
    if mix["checked_pct"] and seconds and seconds < CHECKED_S:
        raise WrongSetting(
            f"--checked needs --for {CHECKED_S:g}s or more to see checks"
        )
    is_page_shown = html == "-"
    if html and not is_page_shown and not _can_write(html):
        raise WrongSetting(f"--html {html}: that folder is missing, or not writable")
    if is_page_shown and output == "json":
        raise WrongSetting("stdout takes either --html - or --output json")
    plan = Plan(
        Mix(**mix),
        [instances] if instances else [*steps(first or FIRST, last or MAX_INSTANCES)],
        seconds or (HOLD_S if instances else STEP_S),
        p99_ms,
        prefix,
        module_command(worker.MODULE),
        processes or max(1, min(4, (os.cpu_count() or 1) // 2)),
        check_host or "",
    )
    urls, permissions = parse_urls(url), ["register", "discover"]
    status = session.prepare(
        urls, prefix, permissions + ["report"] * bool(mix["callers_pct"])
    )
    session.confirm(status, *_announced(plan, urls), yes=yes)
    result = session.run(
        urls, lambda target, stopped: Bench(target, plan, stopped, _Progress()).run()
    )
    if not result.is_clean:
        note(session.NOT_CLEAN)
    if is_page_shown:
        note(result.summary)
    else:
        print_result(output, msgspec.to_builtins(result), result.summary)
    if html:
        with click.open_file(html, "w", encoding="utf-8") as file:
            file.write(page(result, _described(plan)))
    if not result.carries:
        sys.exit(session.INCONCLUSIVE if result.limit in UNKNOWN else 1)


def _can_write(path: str) -> bool:
    return os.path.exists(path) or os.access(os.path.dirname(path) or ".", os.W_OK)


def _announced(plan: Plan, urls: list[str]) -> list[str]:
    first, last = plan.sizes[0], plan.sizes[-1]
    sizes = f"{first:,} instances, and more in steps, up to {last:,}. Each size lasts"
    if first == last:
        sizes = f"{first:,} instances, for"
    return [
        f"This puts load on {', '.join(urls)}: {sizes} {plan.seconds:g} s.",
        _described(plan),
        f"The services are named {plan.prefix}*, and raise no alerts. Real clients may"
        " get slower responses. The load stops when the cluster suffers.",
    ]


def _described(plan: Plan) -> str:
    mix = plan.mix
    return (
        f"Each instance has a connection, a lease of {mix.ttl_seconds:g} s, and"
        f" {mix.lookups_per_second:g} lookups a second. {mix.callers_pct:g} % watch"
        f" {CALLED} services and report calls, {mix.checked_pct:g} % have a check, and"
        f" {mix.restarts_pct_per_minute:g} % restart each minute. A size passes if no"
        f" request fails, and the p99 is at most {plan.p99_ms:g} ms for lookups and"
        f" {max(OTHER_P99_MS, plan.p99_ms):,.0f} ms for the rest."
    )


class _Progress:
    """Prints a row on stderr for each step.

    In a terminal, the current step's row is updated every second.
    """

    def __init__(self) -> None:
        self._shown_s: float | None = None

    def __call__(self, period: Period, is_step: bool) -> None:
        row, is_terminal = step_row(period), sys.stderr.isatty()
        widths = [max(len(name), 7) for name in row]
        if self._shown_s is None:
            self._shown_s = 0.0
            note("", LEGEND)
            click.echo(" ".join(map(str.rjust, row, widths, strict=False)), err=True)
        line = " ".join(map(str.rjust, row.values(), widths, strict=False))
        is_due = period.at_seconds >= self._shown_s + PROGRESS_EACH_S
        if is_step or (is_due and not is_terminal):
            self._shown_s = period.at_seconds
            click.echo(line, err=True)
        elif is_terminal:
            click.echo(f"{line}\r", nl=False, err=True)
