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
import random
import sys
from pathlib import Path
from typing import Any

import msgspec
from hypothesis import HealthCheck, Phase, given, settings

from registry.catalog import commands
from registry.catalog.limits import Limits
from registry.catalog.machine import CatalogMachine
from registry.model import REPORTED_KIND, CheckState, Finding, NamedCheck
from tests.support.one_by_one import apply_one
from tests.support.oracles.pair import Pair
from tests.support.releases import RELEASES
from tests.unit.registry.catalog.histories import IDS, LIMITS, NAMES, histories

SAMPLES = Path(__file__).parent
EXAMPLES = 30
# Named checks count towards the limit of bytes, so they need more room.
ROOMY = dataclasses.replace(LIMITS, bytes=4_000)
SPELLINGS = ("h1", "h2", "H2", "fd00::a", "[FD00:0::A]", "10.0.0.7", "::ffff:10.0.0.7")
CHECKS = (
    NamedCheck(REPORTED_KIND, id="ttl", ttl_seconds=10.0, remove_after_seconds=60.0),
    NamedCheck(REPORTED_KIND, id="told", initial_state=CheckState.PASSING),
    NamedCheck("http", "/health", id="api", warning_status=429),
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


def read(sample: Path) -> list[History]:
    """Return the histories in a file."""
    return msgspec.msgpack.decode(
        lzma.decompress(sample.read_bytes()), type=list[History]
    )


def record() -> list[History]:
    """Return random histories, each with an upgrade that is finalized on the way."""
    found: list[History] = []
    chance = random.Random(1)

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
        machine = pair.machine = CatalogMachine(ROOMY)
        steps: list[Step] = []

        def apply(command: commands.AnyCommand, agreed: int = 0) -> None:
            if agreed:
                machine.agreed(agreed)
            pair.position += 1 if pair.position % 3 else 256
            encoded = msgspec.msgpack.encode(command)
            outcome = apply_one(machine, pair.position, encoded)
            machine.applied(pair.position >> 8)
            pair.remember()
            steps.append(Step(pair.position, encoded, outcome, agreed))

        for _ in range(3):
            apply(_register(chance))
        apply(_register(chance), agreed=commands.SCHEMA)
        for step in history:
            apply(_newer_command(chance, machine))
            command = pair.fill_in(step)
            if isinstance(command, commands.SetStatus) and command.by_check:
                findings = (Finding("api", chance.choice(list(CheckState)), "seen"),)
                command = msgspec.structs.replace(command, schema=7, findings=findings)
            apply(command)
        found.append(History(steps, list(machine.snapshot()), ROOMY))

    run()
    return found


def _register(chance: random.Random, **fields: Any) -> commands.Register:
    address = (chance.choice(NAMES[:2]), chance.choice(SPELLINGS), 8500)
    return commands.Register(
        *address, service_id=chance.choice(IDS), at_ms=1, ttl_seconds=300.0, **fields
    )


def _newer_command(
    chance: random.Random, machine: CatalogMachine
) -> commands.AnyCommand:
    """Return a command of schema 6 or 7, mostly about a registration that exists."""
    pick = chance.choice
    service_id = pick([*machine.state.leases, pick(IDS)])
    results = machine.state.results.entries.get(service_id)
    result = pick(results) if results else None
    check_id = result.check_id if result else "ttl"
    position = result.position - pick((0, 0, 0, 1)) if result else 0
    about: dict[str, Any] = {
        "service_id": service_id,
        "name": pick(("", "", NAMES[0])),
        "at_ms": chance.randrange(30),
    }
    register = _register(
        chance,
        schema=7,
        checks=tuple(chance.sample(CHECKS, pick((0, 1, 2)))),
        annotations=pick(((), (("given.by", "a client"),))),
        expected=pick((-1, -1, 0)),
    )
    finding = Finding(check_id, pick(list(CheckState)), pick(("", "said so")))
    expiry = commands.CheckExpiry(service_id, check_id, position)
    keys = (*machine.catalog.keys()[:2], (NAMES[0], pick(SPELLINGS), 8500))
    choices: list[commands.AnyCommand] = [
        register,
        register,
        commands.ReportCheck(finding=finding, **about),
        commands.ExpireChecks(items=(expiry,), at_ms=2),
        commands.SetMaintenance(
            is_on=pick((True, False)), reason=pick(("", "new disk")), **about
        ),
        commands.Respell(keys=keys, at_ms=3),
    ]
    return pick(choices)


def main(release: str) -> int:
    """Write the sample of a release, unless there is one."""
    target = SAMPLES / f"histories-{release}.msgpack.xz"
    if target.exists():
        sys.stderr.write(f"{target} exists: users have such replicas\n")
        return 1
    target.write_bytes(lzma.compress(msgspec.msgpack.encode(record())))
    return 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=main.__doc__)
    parser.add_argument("release", choices=RELEASES)
    sys.exit(main(parser.parse_args().release))
