"""Until the upgrade is finalized, the real code of a release can follow our log.

Our commands carry some fields of newer schemas all the time. The release does not know
them, and must reach the same outcomes and state. It must also read our snapshots.
"""

import subprocess
import sys
from random import Random

import msgspec
import pytest

from bench.launchers.releases import RELEASES, SCHEMAS
from registry.replication.state_machine import ReplicatedCatalog
from tests.formats.mixed_commands import MixedCommands
from tests.support.one_by_one import apply_one
from tests.support.released_code import released_code

LOGS, COMMANDS = 20, 300
NEW_FIELDS = (b"origin", b"machine", b"is_separate", b"shares_address", b"bodies")
# Metadata that has a meaning only since schema 12.
NEW_KEYS = (b"registry-expect", b"owner", b"runbook")

# Gets logs, each with our snapshot after it. Answers with its outcomes, its own
# snapshot, and what it writes after it has read ours.
REPLAY = """
import sys, msgspec
import registry
if int(sys.argv[2]) > 5:
    from registry.replication.state_machine import ReplicatedCatalog
else:
    from registry.replicated import ReplicatedCatalog
assert registry.__file__.startswith(sys.argv[1]), registry.__file__
answers = []
for log, chunks in msgspec.msgpack.decode(sys.stdin.buffer.read()):
    machine, restored, outcomes = ReplicatedCatalog(), ReplicatedCatalog(), []
    if hasattr(machine, "agreed"):
        machine.agreed(int(sys.argv[2]))
    for index, command in enumerate(log, 1):
        outcomes.append(machine.apply(index << 8, command))
        machine.applied(index)
    list(restored.restore(iter(chunks)))
    answers.append((outcomes, list(machine.snapshot()), list(restored.snapshot())))
sys.stdout.buffer.write(msgspec.msgpack.encode(answers))
"""


def history(seed, schema):
    """Return a log, its outcomes here, and the snapshot after it."""
    machine, log, outcomes = ReplicatedCatalog(), [], []
    machine.agreed(schema)
    commands = MixedCommands(machine, Random(seed))
    for index in range(1, COMMANDS):
        log.append(msgspec.msgpack.encode(commands.draw(schema)))
        outcomes.append(apply_one(machine, index << 8, log[-1]))
        machine.applied(index)
    return log, outcomes, list(machine.snapshot())


def rewritten(chunks):
    """Return a release's snapshot in our spelling, which leaves out defaults."""
    machine = ReplicatedCatalog()
    list(machine.restore(iter(chunks)))
    return list(machine.snapshot())


@pytest.mark.e2e
@pytest.mark.parametrize("release", RELEASES)
def test_a_release_follows_our_log_and_reads_our_snapshots(release, tmp_path_factory):
    tree, schema = released_code(release, tmp_path_factory), SCHEMAS[release]
    ours = [history(seed, schema) for seed in range(LOGS)]
    sent = msgspec.msgpack.encode([(log, chunks) for log, _, chunks in ours])
    assert all(field in sent for field in (*NEW_FIELDS, *NEW_KEYS))

    done = subprocess.run(
        (sys.executable, "-c", REPLAY, str(tree), str(schema)),
        cwd=tree,
        input=sent,
        capture_output=True,
        check=False,
        timeout=120,
    )

    assert done.returncode == 0, done.stderr.decode()
    theirs = msgspec.msgpack.decode(done.stdout)
    for (_, outcomes, chunks), (answered, own, read) in zip(ours, theirs, strict=True):
        assert answered == outcomes
        assert rewritten(own) == rewritten(read) == chunks
