"""A replica as its user sees it: a cluster of one, in virtual time."""

import asyncio
import errno
from random import Random

import pytest
from msgspec.structs import replace

from cluster import offline
from cluster.config import ClusterConfig
from cluster.errors import (
    DiskLow,
    NoLeader,
    OutcomeUnknown,
    SchemaNotAgreed,
    Stopping,
)
from cluster.identity import Standing
from cluster.ledger import Ledger
from cluster.members import Members
from cluster.ports import Surroundings
from cluster.raft import library
from cluster.raft.hello import decode, encode
from cluster.raft.node import RaftNode
from cluster.replica import CLOSE_S, HAND_OVER_S, Replica
from cluster.storage.snapshot_file import SavedMeta
from tests.scenarios.support_hands import (
    Died,
    HandLinks,
    HandWorker,
    Notebook,
    Wires,
    die,
)
from tests.support.simulation.files import SimFiles
from tests.support.simulation.loop import SimLoop
from tests.support.simulation.virtual import virtually
from tests.unit.cluster.snapshot_files import file_of


class One:
    """A cluster of one, and what it stands on."""

    def __init__(self, files: SimFiles | None = None, *, schema: int = 1) -> None:
        self.loop = asyncio.get_running_loop()
        library.install(self.loop.time, Random(1))
        self.files = files or SimFiles()
        self.machine = Notebook()
        self.log_worker = HandWorker()
        surroundings = Surroundings(
            files=self.files,
            log_worker=self.log_worker,
            bulk_worker=HandWorker(),
            links=HandLinks(Wires(), "a"),
            random=Random(2),
            fatal=die,
        )
        config = ClusterConfig("a", ("a",), schema=schema)
        self.replica = Replica(config, self.machine, surroundings)

    async def propose(self, command: bytes) -> bytes:
        """Propose with a deadline of a second."""
        deadline_s = self.loop.time() + 1.0
        return (await self.replica.propose(command, deadline_s=deadline_s)).outcome


@virtually
async def test_a_cluster_of_one_founds_itself_and_serves() -> None:
    one = One()
    await one.replica.start()

    assert await one.propose(b"x") == b"x"
    assert one.replica.status().caught_up
    assert one.loop.time() < 0.2
    await one.replica.stop()


@virtually
async def test_a_call_before_the_start_waits_for_it_until_the_deadline() -> None:
    one = One()
    with pytest.raises(NoLeader, match="still reading its disk"):
        await one.propose(b"x")
    early = one.loop.create_task(one.propose(b"y"))
    await one.replica.start()

    assert await early == b"y"
    await one.replica.stop()


@virtually
async def test_a_barrier_is_an_index_that_was_applied() -> None:
    one = One()
    await one.replica.start()
    await one.propose(b"x")
    before = one.replica.applied_index
    index = await one.replica.barrier(deadline_s=one.loop.time() + 1.0)

    assert index > before
    assert await one.replica.wait_applied(index, deadline_s=one.loop.time())
    assert not await one.replica.wait_applied(
        index + 100, deadline_s=one.loop.time() + 0.1
    )
    await one.replica.stop()


@virtually
async def test_a_read_barrier_needs_the_log_only_until_the_replica_has_led() -> None:
    one = One()
    await one.replica.start()
    first = await one.replica.read_barrier(deadline_s=one.loop.time() + 1.0)
    await one.propose(b"x")
    written = one.replica.applied_index

    index = await one.replica.read_barrier(deadline_s=one.loop.time() + 1.0)

    assert 0 < first < written == index == one.replica.status().last_index
    await one.replica.stop()


@pytest.mark.slow
@virtually
async def test_with_little_disk_writes_are_refused_and_reads_are_not() -> None:
    one = One()
    await one.replica.start()
    await one.propose(b"x")
    plenty, one.files.free = one.files.free, 1024 * 1024
    await asyncio.sleep(1.5)
    with pytest.raises(DiskLow):
        await one.propose(b"y")
    assert await one.replica.barrier(deadline_s=one.loop.time() + 1.0) > 0
    one.files.free = plenty
    await asyncio.sleep(1.5)

    assert await one.propose(b"z") == b"z"
    assert one.machine.commands == [b"x", b"z"]
    await one.replica.stop()


@pytest.mark.slow
@virtually
async def test_with_a_full_disk_a_write_waits_and_a_stop_does_not() -> None:
    one = One()
    await one.replica.start()
    one.files.free = 0
    with pytest.raises(OutcomeUnknown):
        await one.propose(b"x")
    with pytest.raises(DiskLow, match="the disk or its quota is full"):
        await one.propose(b"y")
    assert set(one.replica.status().degraded) == {"disk_low", "disk_full"}
    one.files.free = 1 << 40
    await asyncio.sleep(2.5)
    assert await one.propose(b"z") == b"z"
    assert one.machine.commands == [b"x", b"z"]

    one.files.free = 0
    assert await one.propose(b"in the reserve") == b"in the reserve"
    one.files.free = 1 << 40
    await asyncio.sleep(1.5)

    def refuse(operation: str) -> None:
        if operation == "write":
            raise OSError(errno.EDQUOT, "simulated")

    one.files.on_operation = refuse
    with pytest.raises(OutcomeUnknown):
        await one.propose(b"last")
    await one.replica.stop()


@pytest.mark.slow
@virtually
async def test_after_the_stop_proposals_are_refused() -> None:
    one = One()
    await one.replica.start()
    await one.propose(b"x")
    await one.replica.stop()
    with pytest.raises(Stopping):
        await one.propose(b"y")
    again = One(one.files)
    await again.replica.start()
    await again.replica.barrier(deadline_s=again.loop.time() + 1.0)

    assert again.machine.commands == [b"x"]
    await again.replica.stop()


@virtually
async def test_it_stops_at_once_if_no_connected_peer_can_lead() -> None:
    one = One()
    await one.replica.start()
    member_list = await one.replica.add_member("b", deadline_s=one.loop.time() + 1.0)
    assert member_list.joining == ("b",)
    gateway = one.replica._running().gateway
    said = decode(gateway.hello())
    assert said is not None
    assert gateway.on_hello("b", encode(replace(said, node_id="b"))) is None
    gateway.on_connected("b")
    began_s = one.loop.time()
    await one.replica.stop()

    assert one.loop.time() - began_s < HAND_OVER_S / 2


@pytest.mark.slow
@virtually
async def test_the_last_one_of_a_cluster_that_stops_waits_for_no_leader() -> None:
    one = One()
    await one.replica.start()
    await one.propose(b"x")
    one.replica._running().core.quorum.follow(Members(2, ("a", "b")))  # B is gone.
    began_s = one.loop.time()
    deadline_s = began_s + 60.0
    write = one.loop.create_task(one.replica.propose(b"y", deadline_s=deadline_s))
    await asyncio.sleep(1.0)
    await one.replica.hand_over()
    with pytest.raises(OutcomeUnknown):
        await write
    with pytest.raises(Stopping):
        await one.replica.barrier(deadline_s=deadline_s)

    assert one.loop.time() - began_s < 3.0
    await one.replica.stop()


@virtually
async def test_a_duty_runs_once_it_leads_and_ends_with_the_stop() -> None:
    one = One()
    log: list[str] = []

    async def duty() -> None:
        log.append(f"begins at {one.replica.applied_index}")
        try:
            await asyncio.Event().wait()
        finally:
            log.append("ends")

    one.replica.add_duty("sweep", duty)
    await one.replica.start()
    await one.propose(b"x")
    await one.replica.stop()
    await asyncio.sleep(0)

    assert log[-1] == "ends"
    assert log[0] in ("begins at 2", "begins at 3")


@pytest.mark.slow
@virtually
async def test_a_command_waits_until_all_members_understand_its_schema() -> None:
    new, old = One(schema=2), One()
    await new.replica.start()
    await old.replica.start()
    deadline_s = new.loop.time() + 1.0
    applied = await new.replica.propose(b"x", deadline_s=deadline_s, schema=2)
    with pytest.raises(SchemaNotAgreed):
        await old.replica.propose(b"x", deadline_s=deadline_s, schema=2)

    assert applied.outcome == b"x"
    assert old.machine.commands == []
    assert await old.propose(b"y") == b"y"
    await new.replica.stop()
    await old.replica.stop()


@virtually
async def test_a_pause_of_the_process_while_stopping_is_not_a_disk_error() -> None:
    one = One()
    await one.replica.start()
    close, loop = one.replica._close, one.loop
    assert isinstance(loop, SimLoop)

    async def stand_still(node: RaftNode | None) -> None:
        loop.advance(2 * CLOSE_S)
        await asyncio.sleep(0.01)
        await close(node)

    one.replica._close = stand_still  # type: ignore[method-assign]
    began_s = loop.time()
    await one.replica.stop()

    assert loop.time() - began_s > 2 * CLOSE_S


@virtually
async def test_a_running_replica_is_saved_as_of_one_index() -> None:
    one = One()
    await one.replica.start()
    await one.propose(b"before")
    index, cluster_id = one.replica.applied_index, one.replica.status().cluster_id
    pieces = one.replica.save(77)
    await one.propose(b"after")
    whole = b"".join([piece async for piece in pieces])
    machine = Notebook()
    meta = offline.load(file_of(whole), Ledger(machine))

    assert machine.commands == [b"before"]
    assert isinstance(meta, SavedMeta)
    assert (meta.index, meta.cluster_id, meta.saved_at_ms) == (index, cluster_id, 77)
    assert meta.term == one.replica.status().term
    await one.replica.stop()


@virtually
async def test_a_stop_before_the_start_refuses_the_waiting_callers() -> None:
    one = One()
    early = one.loop.create_task(one.propose(b"x"))
    await asyncio.sleep(0.1)
    assert not one.replica.glance().caught_up
    await one.replica.stop()

    with pytest.raises(Stopping, match="before it had started"):
        await early
    assert one.files.names() == []


@virtually
async def test_a_disk_that_hangs_during_the_stop_ends_the_process() -> None:
    one = One()
    await one.replica.start()
    await one.propose(b"x")
    one.log_worker.eager = False

    with pytest.raises(Died, match="the disk did not answer while stopping"):
        await one.replica.stop()


@virtually
async def test_a_replica_tells_what_it_may_still_apply() -> None:
    one = One()
    assert one.replica.may_apply(b"other")
    await one.replica.start()
    await one.propose(b"first")
    one.log_worker.eager = False
    writing = one.loop.create_task(one.propose(b"second"))
    await asyncio.sleep(0.1)

    assert one.replica.may_apply(b"second")
    assert not one.replica.may_apply(b"first")

    one.log_worker.eager = True
    one.log_worker.release()
    await writing
    assert not one.replica.may_apply(b"second")

    node = one.replica._running()
    joining = replace(node.identity, standing=Standing.JOINING)
    node.durable_identity.adopt(joining, lambda: None)
    assert one.replica.may_apply(b"other")
    await one.replica.stop()
