"""The input of a scenario. A scenario is a function from a stage to an outcome."""

from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec


class Size(msgspec.Struct, frozen=True):
    """The usual amounts of work, for scenarios that need no others."""

    # That are sent one after another.
    requests: int
    # The length of a turn under load.
    seconds: float
    turns: int
    # That the catalog holds.
    registrations: int
    connections: int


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
    # The peers to compare with: those of the command line, then the scenario's own.
    others: tuple[str, ...]
    # The turns of each side, if `--turns` replaces the usual number.
    turns: int | None
    # A cluster to measure instead of one that is started here.
    url: str | None
    # Says in one line what is under way.
    tell: Callable[[str], None]
    # The sizes that `--instances` asks for.
    instances: tuple[int, ...] = ()

    @property
    def size(self) -> Size:
        """Return the full size, or just enough to see that a scenario runs."""
        if self.quick:
            return Size(
                requests=20, seconds=0.2, turns=1, registrations=300, connections=8
            )
        return Size(
            requests=1_000,
            seconds=4.0,
            turns=self.turns or 5,
            registrations=100_000,
            connections=64,
        )
