"""Simulates releases, prints the manual's table, and fails if a bound is exceeded."""

# ruff: noqa: T201

import argparse
import gc
import sys
from concurrent.futures import ProcessPoolExecutor

from tests.programs.canaries.kinds import KINDS, scenario_of
from tests.programs.canaries.release import release
from tests.programs.canaries.results import (
    HEAD,
    joint_violations,
    row,
    sample,
    violations,
)
from tests.support.seeds import run_seed


def main() -> int:
    parser = argparse.ArgumentParser(prog="make canaries", description=__doc__)
    add = parser.add_argument
    kinds = f"KIND, or KIND@CALLS_PER_S; by default all: {', '.join(KINDS)}"
    add("kinds", nargs="*", help=kinds)
    add("--seeds", type=int, default=300, help="the fewest releases of each kind")
    add(
        "--start",
        type=int,
        default=run_seed(),
        help="the first seed; by default the commit's",
    )
    add("--jobs", type=int, default=1, help="the number of processes")
    add("--replay", type=int, metavar="SEED", help="print each verdict of one release")
    options = parser.parse_args()
    names = options.kinds or list(KINDS)
    if unknown := [name for name in names if name.partition("@")[0] not in KINDS]:
        parser.error(f"there is no kind {unknown[0]}; --help lists the kinds")
    if options.replay is not None:
        for name in names:
            print(scenario := scenario_of(name, options.replay))
            print(release(scenario, print))
        return 0
    seeds, samples = range(options.start, options.start + options.seeds), {}
    print(f"The first seed is {seeds.start}.\n\n{HEAD}", flush=True)
    with ProcessPoolExecutor(options.jobs, initializer=gc.freeze) as pool:
        for name in names:
            samples[name] = sample(name, seeds, pool.map)
            print(row(name, samples[name]), flush=True)
    lines = [line for name in samples for line in violations(name, samples[name])]
    lines += joint_violations(samples, seeds)
    for line in lines:
        print(line, file=sys.stderr)
    return int(bool(lines))


if __name__ == "__main__":
    sys.exit(main())
