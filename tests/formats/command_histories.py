"""Random commands, and what the catalog of a released version made of them.

During a rolling upgrade two versions apply the same log, so both must give each command
the same outcome, and reach the same state.

    python -m tests.formats.command_histories

writes a sample with the code at hand. Run it when a version is released, with that
version; a sample that exists is kept, because users have such replicas.

``histories-0.1.0-spellings`` is about hosts that are written in several ways: what that
version took for one address, it must be until the upgrade is finalized.
"""

import lzma
import sys
from pathlib import Path
from typing import Any

import msgspec
from hypothesis import HealthCheck, Phase, given, settings

from registry.catalog import outcomes
from registry.catalog.commands import decode
from registry.catalog.machine import CatalogMachine
from registry.version import VERSION
from tests.support.oracles.pair import Pair
from tests.unit.registry.catalog.histories import LIMITS, histories

SAMPLES = Path(__file__).parent
EXAMPLES = 1_500


class Step(msgspec.Struct, array_like=True, frozen=True):
    """One command as it is in the log, and its outcome."""

    position: int
    command: bytes
    outcome: bytes


class History(msgspec.Struct, array_like=True, frozen=True):
    """Commands from the first one on, and the snapshot after the last."""

    steps: list[Step]
    snapshot: list[bytes]


class RecordingMachine(CatalogMachine):
    """A catalog that remembers its commands and outcomes."""

    def __init__(self) -> None:
        super().__init__(LIMITS)
        self.steps: list[Step] = []

    def apply_all(
        self, position: int, commands: list[bytes], answered: list[bytes]
    ) -> None:
        """See CatalogMachine."""
        super().apply_all(position, commands, answered)
        for place, command in enumerate(commands):
            self.steps.append(Step(position + place, command, answered[place]))


def read(sample: Path) -> list[History]:
    """Return the histories in a file."""
    return msgspec.msgpack.decode(
        lzma.decompress(sample.read_bytes()), type=list[History]
    )


def record() -> list[History]:
    """Return histories that differ in what came of their commands."""
    found: list[History] = []
    seen: set[tuple[object, ...]] = set()

    @settings(
        max_examples=EXAMPLES,
        deadline=None,
        database=None,
        derandomize=True,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(histories)
    def run(history: list[Any]) -> None:
        pair = Pair()
        machine = pair.machine = RecordingMachine()
        for step in history:
            pair.step(step)
        results = {_result(step) for step in machine.steps}
        if not results <= seen:
            seen.update(results)
            found.append(History(machine.steps, list(machine.snapshot())))

    run()
    return found


def _result(step: Step) -> tuple[object, ...]:
    outcome = outcomes.decode(step.outcome)
    return type(decode(step.command)), outcome.code, outcome.items


def main() -> int:
    """Write the sample of this version, unless there is one."""
    target = SAMPLES / f"histories-{VERSION}.msgpack.xz"
    if target.exists():
        sys.stderr.write(f"{target} exists: users have such replicas\n")
        return 1
    target.write_bytes(lzma.compress(msgspec.msgpack.encode(record())))
    return 0


if __name__ == "__main__":
    sys.exit(main())
