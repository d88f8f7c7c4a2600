"""Prints the mean results of some cases."""

import logging
from dataclasses import replace
from statistics import fmean

import click
import orjson

from tests.programs.outliers.cases import CASES
from tests.programs.outliers.world import run
from tests.support.seeds import run_seed


@click.command()
@click.option("--seeds", default=5, help="The runs of each case.")
@click.option("--breaker", help="The policy's field `breaker`, as JSON.")
@click.option("--verbose", is_flag=True, help="Show each transition of a breaker.")
@click.argument("words", nargs=-1)
def main(seeds, breaker, verbose, words):
    """Run the cases whose names have all these words. `a,b` means either."""
    logging.disable()
    first, say = run_seed(), click.echo if verbose else lambda _: None
    click.echo(f"{f'SEED={first}':36} % bad  % ejected")
    for name, case in CASES.items():
        if all(set(word.split(",")) & set(name.split()) for word in words):
            more = {"breaker": orjson.loads(breaker)} if breaker else {}
            changed = replace(case, policy=case.policy | more)
            results = [run(changed, first + n, say) for n in range(seeds)]
            bad, ejected, _ = map(fmean, zip(*results, strict=True))
            click.echo(f"{name:36} {bad:5.1f} {ejected:10.1f}")


main()
