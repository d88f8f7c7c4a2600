"""Random commands, and what the catalog of a released version made of them.

During a rolling upgrade two versions apply the same log, so both must give each command
the same outcome, and reach the same state.

    python -m tests.formats.command_histories RELEASE

writes a sample with the code at hand. Run it when a version is released, with that
version; a sample that exists is kept, because users have such replicas.

``histories-0.1.0-spellings`` is about hosts that are written in several ways: what that
version took for one address, it must be until the upgrade is finalized.
"""

import argparse
import dataclasses
import lzma
import sys
from collections.abc import Iterable
from pathlib import Path
from random import Random
from typing import Any

import msgspec

from bench.launchers.releases import RELEASES, SCHEMAS
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog.limits import Limits
from registry.state.keys.limits import KEY_LIMITS, KeyLimits
from tests.formats.mixed_commands import MixedCommands
from tests.support import random_commands
from tests.support.one_by_one import apply_one
from tests.unit.registry.state.catalog.histories import LIMITS
from tests.unit.registry.state.keys.random_commands import SMALL

SAMPLES = Path(__file__).parent
HISTORIES = 36
# Under the release's own schema, and before that under each former one.
COMMANDS, FORMER_COMMANDS = 300, 30
# Tight limits cause refusals and evictions. Under the usual ones nothing is evicted, so
# the last snapshot still shows what the first commands did.
TIGHT = dataclasses.replace(
    random_commands.LIMITS,
    services=6,
    policies=1,
    syncs=4,
    copies_ended=2,
    events=20,
    tokens=2,
)


class Step(msgspec.Struct, array_like=True, frozen=True):
    """One command as it is in the log, and its outcome."""

    position: int
    command: bytes
    outcome: bytes
    # The schema that the cluster agreed on just before this command; 0: no change.
    agreed: int = 0


class History(msgspec.Struct, array_like=True, frozen=True):
    """Commands from the first one on, and the snapshot after the last."""

    steps: list[Step]
    snapshot: list[bytes]
    limits: Limits = LIMITS
    key_limits: KeyLimits = KEY_LIMITS


_OF_NO_LINK = (("order", 0), ("source_name", ""))


def read(sample: Path) -> list[History]:
    """Return the histories in a file."""
    return msgspec.msgpack.decode(
        lzma.decompress(sample.read_bytes()), type=list[History]
    )


def content(chunks: Iterable[bytes]) -> list[Any]:
    """Return the chunks of a snapshot without the order of their fields.

    Fields with an empty list or False are left out, and those of a link in other
    syncs: a later version may write a new field, which releases ignore.
    """
    return [_without_empty(msgspec.msgpack.decode(chunk)) for chunk in chunks]


def _without_empty(value: Any) -> Any:
    if isinstance(value, dict):
        return {
            key: _without_empty(one)
            for key, one in value.items()
            if one != [] and one is not False and (key, one) not in _OF_NO_LINK
        }
    return list(map(_without_empty, value)) if isinstance(value, list) else value


def record(release: str) -> list[History]:
    """Return histories of new clusters, and of clusters from each earlier release."""
    schemas = sorted({one for one in SCHEMAS.values() if one <= SCHEMAS[release]})
    chance = Random(1)
    return [
        _history(
            chance,
            schemas[chance.randrange(len(schemas)) :],
            TIGHT if number % 2 else Limits(),
            SMALL if number % 2 else KEY_LIMITS,
        )
        for number in range(HISTORIES)
    ]


def _history(
    chance: Random, schemas: list[int], limits: Limits, key_limits: KeyLimits
) -> History:
    machine, position = ReplicatedCatalog(limits, key_limits), 256
    commands = MixedCommands(machine, chance)
    steps = []
    for schema in schemas:
        machine.agreed(schema)
        for number in range(COMMANDS if schema == schemas[-1] else FORMER_COMMANDS):
            # Some entries have several commands.
            position += 1 if position % 3 else 256
            command = msgspec.msgpack.encode(commands.draw(schema))
            outcome = apply_one(machine, position, command)
            machine.applied(position >> 8)
            steps.append(Step(position, command, outcome, 0 if number else schema))
    return History(steps, list(machine.snapshot()), limits, key_limits)


def main(release: str) -> int:
    """Write the sample of a release, unless there is one."""
    target = SAMPLES / f"histories-{release}.msgpack.xz"
    if target.exists():
        sys.stderr.write(f"{target} exists: users have such replicas\n")
        return 1
    target.write_bytes(lzma.compress(msgspec.msgpack.encode(record(release))))
    return 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=main.__doc__)
    parser.add_argument("release", choices=RELEASES)
    sys.exit(main(parser.parse_args().release))
