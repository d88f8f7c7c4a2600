"""`python -m bench [NAME …]`: measures, shows a table, writes JSON and an HTML report.

.venv/bin/python -m bench                the usual scenarios, about five minutes
.venv/bin/python -m bench NAME …         some scenarios
.venv/bin/python -m bench --all          all of them, about 90 minutes
.venv/bin/python -m bench --published    those of the manual, about 25 minutes
.venv/bin/python -m bench compare A.json B.json    what changed beyond noise
.venv/bin/python -m bench report A.json  the HTML report of a run
.venv/bin/python -m bench page A.json    write its figures into the manual
.venv/bin/python -m bench gate           CPU beside the last release; 1 if too slow

`make bench ARGS="…"` is the same, but makes the venv first, and prefers a
profile-optimised interpreter.

docs/internals/benchmarking.md has the scenarios, and docs/reference/benchmarks.md the
method.
"""

import argparse
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

import msgspec

from bench import running, stopping
from bench.launchers.releases import RELEASES
from bench.peers.peer import NotHere
from bench.peers.versions import BASELINE
from bench.runs import compare, origin, page, report, results
from bench.runs.page_rows import PUBLISHED
from bench.runs.plots import PlotsMissing
from bench.scenarios import ALIASES, SCENARIOS, USUAL

COMMANDS = ("compare", "report", "page", "gate")
STOPPING = "stopping: what was started is ended, what was finished is kept …"


class Parser(argparse.ArgumentParser):
    """Tells what is wrong in one line."""

    def error(self, message: str) -> NoReturn:
        """Exit with 2; the usage fills a screen, and is told by ``--help``."""
        self.exit(2, f"{message}; see --help\n")


def main(arguments: list[str] | None = None) -> int:
    """Do what the command line asks for; return the exit code."""
    given = sys.argv[1:] if arguments is None else arguments
    if given and given[0] in COMMANDS:
        return _command(given)
    choice = _choice(given)
    try:
        run = running.run(choice)
    except NotHere as missing:
        print(f"nothing to measure: {missing}")
        return 2
    return exit_code(run.outcomes)


def exit_code(outcomes: Sequence[results.Outcome]) -> int:
    """Print the limits that strict scenarios have missed; return 1 if there are any."""
    missed = [
        figure
        for outcome in outcomes
        if SCENARIOS[ALIASES.get(outcome.scenario, outcome.scenario)].is_strict
        for figure in outcome.figures
        if figure.verdict == "missed"
    ]
    for one in missed:
        print(f"missed: {one.name}: {results.number(one.value)} {one.unit}")
    return 1 if missed else 0


def _command(given: list[str]) -> int:
    parser = Parser(prog=running.COMMAND)
    commands = parser.add_subparsers(dest="command", required=True)
    comparing = commands.add_parser(
        "compare",
        description=compare.__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    comparing.add_argument("runs", nargs=2, type=Path, metavar="RUN.json")
    reporting = commands.add_parser("report", description=report.__doc__)
    reporting.add_argument("run", type=Path, metavar="RUN.json")
    reporting.add_argument(
        "--html", type=Path, metavar="FILE", help="instead of beside RUN.json"
    )
    writing = commands.add_parser("page", description=page.__doc__)
    writing.add_argument("run", type=Path, metavar="RUN.json")
    gating = commands.add_parser(
        "gate",
        description="Compare CPU per request with the last release; 1 if too slow.",
    )
    gating.add_argument(
        "--release",
        choices=list(RELEASES)[list(RELEASES).index(BASELINE) + 1 :],
        help="measure this release's row for bench/gate_limits.py instead",
    )
    chosen = parser.parse_args(given)
    if chosen.command == "compare":
        return compare.main(chosen.runs)
    if chosen.command == "report":
        return _report(chosen.run, chosen.html or chosen.run.with_suffix(".html"))
    if chosen.command == "page":
        return page.main(chosen.run)
    from bench import gate  # starts servers, which nothing else here needs

    return gate.main(chosen.release)


def _report(path: Path, html: Path) -> int:
    try:
        report.write(results.load(path), html)
    except (OSError, msgspec.DecodeError, PlotsMissing) as error:
        print(f"no report: {error}")
        return 2
    print(f"report: {html}")
    return 0


def _choice(given: list[str]) -> running.Choice:
    parser = Parser(
        prog=running.COMMAND,
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help=f"of {', '.join(SCENARIOS)}")
    add("--all", action="store_true", help="every scenario")
    add("--published", action="store_true", help="the scenarios that `page` needs")
    add("--quick", action="store_true", help="tiny numbers, to see that it runs")
    add(
        "--folder",
        type=Path,
        metavar="DIR",
        help="where data is written: the disk to be measured",
    )
    add(
        "--url",
        metavar="URL[,URL]",
        help="a cluster that runs, instead of one that is started here; the variables "
        "SERVICE_REGISTRY_TOKEN, _TOKEN_FILE and _CA_FILE apply",
    )
    add(
        "--peer",
        action="append",
        default=[],
        type=_peer,
        metavar="NAME=URL",
        help="a peer that runs; NAME=PROGRAM of a known one; NAME=COMMIT or "
        "NAME=FOLDER of another version of this project; may be given several times",
    )
    add(
        "--only-named",
        action="store_true",
        help="compare reads and writes only with the peers that --peer names",
    )
    add(
        "--turns",
        type=int,
        metavar="N",
        help="turns of each side, instead of five; not with --quick",
    )
    add(
        "--instances",
        type=_sizes,
        default=(),
        metavar="N[,N]",
        help="the numbers of instances for check-scale and sizing",
    )
    add("--consul", metavar="URL", help="the same as --peer consul=URL")
    add("--json", type=Path, metavar="FILE", help="where the results are written")
    add("--html", type=Path, metavar="FILE", help="where the report is written")
    chosen = parser.parse_args(given)
    unknown = [name for name in chosen.names if name not in SCENARIOS | ALIASES]
    if unknown:
        parser.error(f"there is no {', '.join(unknown)}")
    if chosen.folder is not None and not chosen.folder.is_dir():
        parser.error(f"{chosen.folder} is no folder")
    for path in (chosen.json, chosen.html):
        if path is not None and (reason := _unwritable(path)):
            parser.error(reason)
    if chosen.all + chosen.published + bool(chosen.names) > 1:
        parser.error("--all, --published and names exclude each other")
    if chosen.turns is not None and chosen.turns < 1:
        parser.error("--turns must be at least 1")
    if chosen.turns is not None and chosen.quick:
        parser.error("--quick and --turns exclude each other")
    peers = dict(chosen.peer)
    if chosen.consul:
        peers["consul"] = chosen.consul
    if chosen.published:
        chosen.names = PUBLISHED
        made = origin.made((), is_quick=chosen.quick, named=peers)
        if missing := page.missing_programs(made):
            where = "docs/internals/benchmarking.md#peers"
            parser.exit(2, f"{'; '.join(missing)}; see {where}\n")
    return running.Choice(
        names=tuple(chosen.names or (SCENARIOS if chosen.all else USUAL)),
        quick=chosen.quick,
        folder=chosen.folder,
        peers=peers,
        url=chosen.url,
        json=chosen.json,
        html=chosen.html,
        is_only_named=chosen.only_named,
        turns=chosen.turns,
        instances=chosen.instances,
        arguments=tuple(given),
    )


def _unwritable(path: Path) -> str:
    """Say why a file cannot be written, before half an hour is spent on it."""
    if not path.parent.is_dir():
        return f"{path}: there is no folder {path.parent}"
    if path.is_dir():
        return f"{path} is a folder"
    return "" if os.access(path.parent, os.W_OK) else f"{path} cannot be written"


def _sizes(text: str) -> tuple[int, ...]:
    if not all(one.isdecimal() and int(one) for one in text.split(",")):
        raise argparse.ArgumentTypeError(f"{text!r} is not like 1000,10000")
    return tuple(map(int, text.split(",")))


def _peer(text: str) -> tuple[str, str]:
    name, is_given, where = text.partition("=")
    if not (name and is_given and where):
        raise argparse.ArgumentTypeError(
            f"{text!r} is not NAME=URL, NAME=PROGRAM or NAME=COMMIT"
        )
    return name, where


if __name__ == "__main__":
    sys.exit(stopping.in_order(main, STOPPING))
