"""The input of a scenario. A scenario is a function from a stage to an outcome."""

from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec

from bench.runs.results import Outcome


class Stage(msgspec.Struct, frozen=True):
    """What one scenario has to work with."""

    # Small numbers and few turns: the figures are noisier, or only seen to run.
    quick: bool
    # Empty, for data and logs; the caller removes it.
    folder: Path
    # URLs of running peers by name, and programs of peers by name: `--peer`.
    peers: Mapping[str, str]
    # The code of those peers that are other versions of this project.
    trees: Mapping[str, Path]
    # Whether the scenario's usual peers are left out unless `--peer` names them.
    is_only_named: bool
    # Of each side, instead of the usual number: `--turns`.
    turns: int | None
    # A cluster to measure instead of one that is started here.
    url: str | None
    # Says in one line what is under way.
    tell: Callable[[str], None]


Scenario = Callable[[Stage], Outcome]
