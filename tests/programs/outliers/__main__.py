"""Prints the mean results of some cases, and fails if one exceeds its limit."""

from concurrent.futures import ProcessPoolExecutor
from functools import partial

import click

from tests.programs.outliers.cases import CASES
from tests.programs.outliers.limits import judge
from tests.programs.outliers.world import run
from tests.support.seeds import run_seed


@click.command()
@click.option("--seeds", default=1, help="The fewest runs of each case.")
@click.option("--jobs", default=1, help="The number of processes.")
@click.option("--replay", is_flag=True, help="Show each transition of a breaker.")
@click.argument("words", nargs=-1)
def main(seeds, jobs, replay, words):
    """Run the cases whose names have all these words. `a,b` means either."""
    wanted, first = [set(word.split(",")) for word in words], run_seed()
    names = [name for name in CASES if all(w & set(name.split()) for w in wanted)]
    if not names:
        raise click.UsageError("no case has these words")
    click.echo(f"SEED={first}")
    if replay:
        for name in names:
            click.echo(f"{name}: {run(CASES[name], first, click.echo)}")
        return
    failed, each = [], partial(judge, seeds=range(first, first + seeds))
    with ProcessPoolExecutor(jobs) as pool:
        for is_kept, line in pool.map(each, names):
            click.echo(line)
            failed += [] if is_kept else [line]
    if failed:
        raise click.ClickException("\n".join(("limits are exceeded:", *failed)))


if __name__ == "__main__":
    main()
