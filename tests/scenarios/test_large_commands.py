"""Commands of the largest size pass every bound on their way, and fill no memory."""

import pytest

from cluster.config import KIB, Limits
from cluster.ledger import Batch, encode_batch
from cluster.raft import appends, wire
from cluster.raft.transport import MAX_UNSYNCED_BYTES
from cluster.transport.settings import NODE_ID_BYTES, LinkLimits
from registry.protocols.consul.keys import options, transactions
from registry.replication.proposals import encode
from registry.replication.state_machine import may_be_large
from registry.state.catalog.rules import SchemaOf
from registry.state.keys.commands import Operation, Transact, Verb
from registry.state.keys.limits import MAX_KEY_BYTES, MAX_OPERATIONS, MAX_VALUE_BYTES
from tests.scenarios.support_stage import Stage

LIMITS = Limits()


def _command(count: int, value_bytes: int) -> bytes:
    number, session_id = options.MAX_NUMBER, "\U0010ffff" * options.MAX_SESSION_ID_CHARS
    key, value = "k" * MAX_KEY_BYTES, bytes(value_bytes)
    operation = Operation(Verb.LOCK, key, value, number, number, session_id)
    return encode(
        Transact(operations=(operation,) * count, client="c" * KIB, ticket=bytes(12))
    )


def test_the_largest_writes_of_the_api_fit_into_a_command() -> None:
    # The keys stand in the body, too, and values stand there in base64.
    left_bytes = transactions.MAX_TRANSACTION_BYTES // MAX_OPERATIONS - MAX_KEY_BYTES
    commands = (
        _command(1, MAX_VALUE_BYTES),
        _command(MAX_OPERATIONS, left_bytes * 3 // 4),
    )

    assert max(map(len, commands)) <= LIMITS.large_command_bytes
    assert all(may_be_large(command, SchemaOf.keys) for command in commands)


def test_nothing_else_may_be_large_and_nothing_before_the_upgrade() -> None:
    assert not may_be_large(_command(1, 0), SchemaOf.keys - 1)
    assert not may_be_large(encode({"type": "register"}), SchemaOf.keys)


def test_the_largest_entry_fits_the_wire_and_the_links() -> None:
    command, number = bytes(LIMITS.large_command_bytes), 2**64 - 1
    batch = Batch(
        SchemaOf.keys, "n" * NODE_ID_BYTES, bytes(8), number, [command], SchemaOf.keys
    )
    links = LinkLimits()

    assert len(encode_batch(batch)) < wire.MAX_COMMAND_BYTES
    assert wire.MAX_COMMAND_BYTES < appends.MESSAGE_BYTES < links.frame_bytes
    window_bytes = appends.WINDOW_BYTES + appends.MESSAGE_BYTES
    assert window_bytes < min(links.buffer_bytes, MAX_UNSYNCED_BYTES)


async def test_the_largest_command_is_forwarded_and_survives_a_restart() -> None:
    stage, command = await Stage.open("abc"), b"x" * LIMITS.large_command_bytes
    stage.elect("a", "b")
    stage.run(3)

    stage["b"].propose(command)
    stage.run(6)
    await stage.restart("c")
    stage.run(6)

    assert [command in stage[name].machine.commands for name in "abc"] == [True] * 3


@pytest.mark.parametrize(("size_bytes", "kept"), [(10, 5), (KIB, 3)])
async def test_the_log_behind_a_snapshot_is_bounded_by_count_and_by_bytes(
    size_bytes: int, kept: int
) -> None:
    stage = await Stage.open(
        "abc", limits=Limits(trailing_entries=4, trailing_bytes=4 * KIB)
    )
    stage.elect("a", "b")
    for _ in range(8):
        stage["a"].propose(b"x" * size_bytes)
        stage.run(3)

    stage["b"].node.compaction.make()
    stage.run(1)

    assert len(stage["b"].node.journal.log) == kept
