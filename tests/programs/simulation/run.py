"""``make simulate``: many seeds, or one again with its whole story."""

import argparse
import os
import sys
import time
from collections import Counter
from collections.abc import Iterator

from registry.node import garbage
from tests.programs.simulation.profiles import PROFILES
from tests.programs.simulation.seeds import (
    SECONDS,
    WORKLOADS,
    Seed,
    Totals,
    run_seed,
    run_seeds,
)
from tests.programs.simulation.world import Result

SHOWN_FAILURES = 3


def main(arguments: list[str]) -> int:
    """Run the seeds that were asked for; 1 if any of them broke a promise."""
    asked = _parse(arguments)
    garbage.tune()
    failed = 0
    for workload in WORKLOADS if asked.workload == "all" else [asked.workload]:
        asked.workload = workload
        failed |= _run_workload(asked)
    return failed


def _run_workload(asked: argparse.Namespace) -> int:
    seeds = [
        Seed(
            number,
            asked.profile,
            asked.nodes,
            asked.seconds,
            asked.workload,
            asked.readers,
        )
        for number in range(asked.start, asked.start + asked.seeds)
    ]
    began_s = time.monotonic()
    totals = Totals(Counter(), [])
    for result in _results(seeds, jobs=asked.jobs, verbose=asked.verbose):
        totals.add(result)
        if asked.digest:
            print(f"{result.seed} {result.digest} {result.profile}")
        if result.violation is not None:
            if len(totals.failures) <= SHOWN_FAILURES:
                _show_failure(result, asked)
            else:
                print(f"seed {result.seed}: {result.violation}")
    _show_totals(totals, asked, wall_s=time.monotonic() - began_s)
    return 1 if totals.failures else 0


def _results(seeds: list[Seed], *, jobs: int, verbose: bool) -> Iterator[Result]:
    if verbose:
        return (run_seed(seed, echo=print) for seed in seeds)
    return run_seeds(seeds, jobs=jobs)


def _parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.programs.simulation.run")
    add = parser.add_argument
    add("--seeds", type=int, default=20, help="how many (default 20)")
    add("--start", type=int, default=0, help="the first one")
    add("--nodes", type=int, choices=(1, 3, 5, 7), help="default: drawn, up to 5")
    add("--readers", type=int, default=0, choices=range(9), help="read replicas")
    add("--jobs", type=int, default=1, help="processes")
    add("--seconds", type=float, default=SECONDS, help="of faults, in virtual time")
    add("--profile", default="mixed", choices=("mixed", *PROFILES))
    add("--workload", default="lists", choices=(*WORKLOADS, "all"))
    add("--digest", action="store_true", help="print each seed's fingerprint")
    add("--verbose", action="store_true", help="tell the story while it happens")
    return parser.parse_args(arguments)


def _show_failure(result: Result, asked: argparse.Namespace) -> None:
    nodes = f" --nodes {asked.nodes}" if asked.nodes else ""
    nodes += f" --readers {asked.readers}" if asked.readers else ""
    print(f"\nseed {result.seed} ({result.profile}, {result.nodes} nodes):")
    print("\n".join(f"  {line}" for line in result.timeline))
    print(f"  {result.violation}")
    print(
        "  again: .venv/bin/python -m tests.programs.simulation.run"
        f" --seeds 1 --start {result.seed}"
        f" --profile {asked.profile}{nodes}"
        f" --workload {asked.workload} --seconds {asked.seconds:g} --verbose\n"
    )


def _show_totals(totals: Totals, asked: argparse.Namespace, *, wall_s: float) -> None:
    for name, count in sorted(totals.counts.items()):
        print(f"  {name:32} {count:10,}")
    speed = totals.simulated_s / max(totals.took_s, 1e-9)
    print(
        f"{asked.workload}: {totals.seeds} seeds from {asked.start}, "
        f"{totals.simulated_s:,.0f} simulated seconds in "
        f"{wall_s:.1f} s ({speed:.0f} per second of processor time), "
        f"{totals.counts['acknowledged']:,} acknowledged, "
        f"{len(totals.failures)} violations"
    )


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # sets must have one order, too
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(
            sys.executable,
            [sys.executable, "-m", "tests.programs.simulation.run", *sys.argv[1:]],
        )
    sys.exit(main(sys.argv[1:]))
