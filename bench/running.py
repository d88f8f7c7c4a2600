"""One run: scenarios one after another, then the report."""

import tempfile
from collections.abc import Mapping
from datetime import UTC, datetime
from importlib import import_module
from pathlib import Path

import msgspec

from bench.launchers.replica import ReplicaProcess
from bench.peers import versions
from bench.peers.ours import NAME as OURS
from bench.peers.table import extra
from bench.peers.url import split
from bench.runs import interpreter, origin, report
from bench.runs.plots import PlotsMissing
from bench.runs.results import FOLDER, Outcome, Run, save, unjudged
from bench.runs.screen import Screen
from bench.scenarios import ALIASES, SCENARIOS
from bench.scenarios.stage import Stage

# As it is run in a clone, after `make bench` has made the venv.
COMMAND = ".venv/bin/python -m bench"
LEFT_OUT = (
    "it cannot use a running cluster without harm, so --url leaves it out;"
    " `registry bench` and `registry drill` test such a cluster"
)


class Choice(msgspec.Struct, frozen=True):
    """What was asked for at the command line."""

    names: tuple[str, ...]
    quick: bool
    # Where data is written: the disk that is measured.
    folder: Path | None
    peers: Mapping[str, str]
    url: str | None
    json: Path | None
    html: Path | None
    is_only_named: bool = False
    turns: int | None = None
    instances: tuple[int, ...] = ()
    # All of this, as it was written.
    arguments: tuple[str, ...] = ()


def run(choice: Choice) -> Run:
    """Run what was chosen; tell and return what was found.

    What one scenario found stays when a later one fails, or a signal ends the run: it
    is written first.
    """
    with tempfile.TemporaryDirectory(dir=choice.folder, prefix="bench-") as folder:
        return _run(choice, versions.prepare(choice.peers, Path(folder)))


def _run(choice: Choice, trees: Mapping[str, Path]) -> Run:
    at = datetime.now(UTC)
    machine, state = origin.machine(), origin.commit()
    made = origin.made(choice.arguments, is_quick=choice.quick, named=choice.peers)
    outcomes: list[Outcome] = []
    print(machine, _interpreter_line(), sep="\n", flush=True)
    if made.caveat:
        print(made.caveat, flush=True)
    if choice.json is None:
        FOLDER.mkdir(exist_ok=True)
    # A quick run need not wait for each replica's imports.
    ReplicaProcess.is_forked = choice.quick
    try:
        with Screen() as screen:
            for number, name in enumerate(choice.names, 1):
                place = f"{number} of {len(choice.names)}, {name}"
                screen.tell(f"{place} …")
                with tempfile.TemporaryDirectory(
                    dir=choice.folder, prefix="bench-"
                ) as folder:
                    outcome = _outcome(name, choice, trees, Path(folder), screen, place)
                if made.caveat or choice.url is not None:
                    # The targets are for full runs, with a core for the replicas.
                    outcome = unjudged(outcome)
                screen.add(outcome)
                outcomes.append(outcome)
    finally:
        result = Run(
            at.isoformat(timespec="seconds"),
            machine,
            state,
            tuple(outcomes),
            made,
            interpreter.described(),
        )
        # Before anything is told: what it is told to may be gone.
        written = _write(result, choice, at) if outcomes else []
        if outcomes:
            print(_interpreter_line())
        for line in written:
            print(line)
        if 0 < len(outcomes) < len(choice.names):
            print(f"finished: {len(outcomes)} of {len(choice.names)}")
    return result


def _interpreter_line() -> str:
    is_plain = interpreter.profile_optimised() == "no"
    warning = "; this plain build is slower than the image's" if is_plain else ""
    return interpreter.described() + warning


def _outcome(
    name: str,
    choice: Choice,
    trees: Mapping[str, Path],
    folder: Path,
    screen: Screen,
    place: str,
) -> Outcome:
    """Run one scenario, unless `--url` rules it out."""
    scenario = SCENARIOS[ALIASES.get(name, name)]
    module = import_module(f"bench.scenarios.{scenario.module}")
    if choice.url is not None:
        if not scenario.takes_url:
            return Outcome(name, module.WORKLOAD, absent=(LEFT_OUT,))
        split(OURS, choice.url)  # NotHere, before anything is registered
    added = extra(choice.peers) if scenario.takes_any_peer else []
    own = [p for p in scenario.peers if p in choice.peers or not choice.is_only_named]
    unused = [
        f"{peer}: {name} does not measure this peer"
        for peer in choice.peers
        if peer not in (OURS, *added, *own)
    ]
    for line in unused:
        print(line, flush=True)
    stage = Stage(
        quick=choice.quick,
        folder=folder,
        peers=choice.peers,
        trees=trees,
        others=(*added, *own),
        turns=choice.turns,
        instances=choice.instances,
        url=choice.url,
        tell=lambda line: screen.tell(f"{place}: {line}"),
    )
    found: Outcome = module.run(stage)
    return msgspec.structs.replace(
        found, scenario=name, absent=(*found.absent, *unused)
    )


def _write(result: Run, choice: Choice, at: datetime) -> list[str]:
    """Write JSON and the report; return what is to be said of them."""
    stem = at.strftime("%Y-%m-%dT%H%M%SZ") + ("-quick" if choice.quick else "")
    json = choice.json or FOLDER / f"{stem}.json"
    html = choice.html or json.with_suffix(".html")
    save(result, json)
    said = [f"results: {json}"]
    try:
        report.write(result, html)
    except PlotsMissing as missing:
        return [*said, f"no report: {missing}; then: {COMMAND} report {json}"]
    return [*said, f"report: {html}"]
