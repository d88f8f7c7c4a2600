"""A consensus of one process over the real catalog, with troubles to switch on.

What the use cases can meet in a cluster, without a cluster: no leader, an outcome is
unknown, the replica has not caught up, its leader is silent, proposals hang. Waiting is
real (asyncio), against deadlines in the clock's time: unit tests pass a deadline of
now, so nothing waits.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import replace

from bench.fakes.catalog import AgreedMachine
from cluster.ledger import Ledger
from cluster.state_machine import ChunkEdit
from cluster.storage.snapshot_file import SavedMeta, encoded
from registry.errors import (
    NoLeader,
    OutcomeUnknown,
    RegistryError,
    Stopping,
    UnknownMember,
    UpgradePending,
)
from registry.ports import (
    LEFT_OUT,
    Applied,
    Clock,
    ClusterView,
    Condition,
    MemberView,
    Roster,
    Withdrawn,
)
from registry.state.catalog.commands import SCHEMA

WELL = Condition("1.0.0", 0.001)
SLOW = Condition("1.0.0", 0.25, ("disk_low",))
LEADING = ClusterView(
    node_id="a",
    cluster_id="cafe",
    epoch=1,
    role="leader",
    term=3,
    leader="a",
    applied_index=0,
    commit_index=0,
    last_index=0,
    caught_up=True,
    contact_age_s=0.0,
    stopping=False,
    waiting_for="",
    degraded=(),
    written_schema=SCHEMA,
    members=(
        MemberView("a", "http://a.invalid:8100", True, 0, 0.0),
        MemberView("b", "http://b.invalid:8100", True, 0, 0.2, condition=SLOW),
        MemberView("c", "", False, None, None),
    ),
)


class FakeConsensus:
    """Applies each proposal at once, unless told otherwise by one of the switches."""

    def __init__(self, machine: AgreedMachine, clock: Clock) -> None:
        self._machine = machine
        self._clock = clock
        self._index = 0
        self._view = LEADING
        self._changed = asyncio.Condition()
        self._open = asyncio.Event()
        self._open.set()
        self.has_leader = True
        self.has_unapplied = False
        # Commands take effect, but their outcome is not learnt by the deadline.
        self.loses_answers = False
        self.refuses: Callable[[], RegistryError] | None = None
        # A defect: what no caller can foresee.
        self.breaks: Exception | None = None
        # Awaited after each piece of a snapshot: may hang, or raise.
        self.after_piece: Callable[[], Awaitable[object]] = _go_on
        self.proposed: list[bytes] = []
        self.barriers = 0
        self.handlers: dict[str, Callable[[bytes], Awaitable[bytes]]] = {}
        # The other members that answer questions, by node id. It may hold this object.
        self.peers: dict[str, FakeConsensus] = {}

    @property
    def index(self) -> int:
        """The last index applied."""
        return self._index

    def skip(self) -> int:
        """Take the next index, for a command that another replica has proposed."""
        self._index += 1
        return self._index

    def hold(self) -> None:
        """Let proposals hang until ``release``."""
        self._open.clear()

    def release(self) -> None:
        """Let the proposals that hang go on."""
        self._open.set()

    def not_caught_up(self, waiting_for: str = "b to lead") -> None:
        """Become a replica that has just started, and knows of no leader."""
        self.has_leader = False
        self._view = replace(
            self._view,
            caught_up=False,
            leader=None,
            role="follower",
            contact_age_s=None,
            waiting_for=waiting_for,
        )

    def not_recovered(self) -> None:
        """Become a replica that still reads its disk."""
        self.not_caught_up("its data directory to be read")
        self._view = replace(self._view, recovered=False)

    def silent_leader(self, age_s: float) -> None:
        """Become a follower whose leader was last heard ``age_s`` ago."""
        self.has_leader = False
        self._view = replace(self._view, role="follower", contact_age_s=age_s)

    def see(self, **fields: object) -> None:
        """Change these fields of the view."""
        self._view = replace(self._view, **fields)

    def stop(self) -> None:
        """Begin to shut down."""
        self.refuses = Stopping
        self._view = replace(self._view, stopping=True)

    def refound(self, cluster_id: str) -> None:
        """Become a replica of another cluster, at the same index."""
        self._view = replace(self._view, cluster_id=cluster_id)

    def began_empty(self, ago_s: float | None) -> None:
        """Become a replica that founded its cluster ``ago_s`` ago."""
        self._view = replace(self._view, began_empty_s=ago_s)

    def degrade(self, *codes: str) -> None:
        """Report trouble of the cluster's own."""
        self._view = replace(self._view, degraded=codes)

    def stand_alone(self, url: str) -> None:
        """Be the only member, at this address, for commands that ask all members."""
        own = replace(self._view.members[0], advertise=url)
        self._view = replace(self._view, members=(own,))

    def elect_all(self) -> None:
        """Let all members be there, in contact, and well."""
        members = tuple(
            replace(m, connected=True, condition=WELL) for m in self._view.members
        )
        self._view = replace(self._view, members=members)

    def lose(self, node_id: str) -> None:
        """Have a member out of reach."""
        members = tuple(
            replace(m, connected=m.connected and m.node_id != node_id)
            for m in self._view.members
        )
        self._view = replace(self._view, members=members)

    async def advance_index(self, count: int = 1) -> None:
        """Apply entries that hold no command, as other replicas' work would."""
        self._index += count
        self._machine.applied(self._index)
        async with self._changed:
            self._changed.notify_all()

    async def propose(
        self, command: bytes, *, deadline_s: float, schema: int = 1
    ) -> Applied[bytes]:
        """Apply the command, or fail as switched."""
        applied = await self.propose_all([command], tuple, deadline_s=deadline_s)
        return Applied(applied.position, applied.outcome[0])

    async def propose_all(
        self,
        commands: Sequence[bytes],
        withdrawn: Withdrawn,
        *,
        deadline_s: float,
        schema: int = 1,
    ) -> Applied[list[bytes]]:
        """Apply the commands in one entry, or fail as switched."""
        self.proposed += commands
        await self._open.wait()
        if self.breaks is not None:
            raise self.breaks
        await self._wait_for_leader(deadline_s)
        self._index += 1
        position, left_out = self._index << 8, withdrawn()
        wanted = [c for place, c in enumerate(commands) if place not in left_out]
        outcomes: list[bytes] = []
        self._machine.apply_all(position, wanted, outcomes)
        for place in sorted(left_out):
            outcomes.insert(place, LEFT_OUT)
        await self.advance_index(0)
        if self.loses_answers:
            raise OutcomeUnknown("lost")
        return Applied(position, outcomes)

    async def finalize(self, *, deadline_s: float) -> int:
        """Agree on what all members know, or fail as switched."""
        await self._wait_for_leader(deadline_s)
        known = {m.node_id: m.schema or 0 for m in self._view.members}
        if len(set(known.values())) > 1:
            raise UpgradePending(
                f"{min(known, key=known.__getitem__)} must be upgraded"
            )
        self._machine.agreed(max(known.values()))
        return self._machine.agreed_schema

    def upgraded(self, *node_ids: str) -> None:
        """Have these members know schema 4, and the others 3, which is written."""
        members = tuple(
            replace(m, connected=True, schema=3 + (m.node_id in node_ids))
            for m in self._view.members
        )
        self._view = replace(self._view, members=members)
        self._machine.agreed(3)

    async def barrier(self, *, deadline_s: float) -> int:
        """Return the index, or fail as switched."""
        self.barriers += 1
        await self._wait_for_leader(deadline_s)
        return self._index

    async def read_barrier(self, *, deadline_s: float) -> int:
        """There is no log, so the two kinds of barrier are alike."""
        return await self.barrier(deadline_s=deadline_s)

    async def catch_up(self, *, deadline_s: float) -> bool:
        """Succeed while there is a leader."""
        return self._view.leader is not None and self._view.caught_up

    def answer(self, topic: str, handler: Callable[[bytes], Awaitable[bytes]]) -> None:
        """See ``AllMembers``."""
        self.handlers[topic] = handler

    async def ask(
        self, topic: str, body: bytes, *, deadline_s: float
    ) -> dict[str, bytes | None]:
        """Ask this replica and ``peers``; the other members give no answer."""
        asked = {self._view.node_id: self, **self.peers}
        return {
            name: await asked[name].handlers[topic](body) if name in asked else None
            for name in (member.node_id for member in self._view.members)
        }

    async def add_member(self, node_id: str, *, deadline_s: float) -> Roster:
        """Have one more member."""
        await self._wait_for_leader(deadline_s)
        known = {member.node_id: member for member in self._view.members}
        known.setdefault(
            node_id, MemberView(node_id, "", False, None, None, votes=False)
        )
        return self._become(known)

    async def remove_member(self, node_id: str, *, deadline_s: float) -> Roster:
        """Have one member less."""
        await self._wait_for_leader(deadline_s)
        known = {member.node_id: member for member in self._view.members}
        if known.pop(node_id, None) is None:
            raise UnknownMember(node_id)
        return self._become(known)

    def _become(self, known: dict[str, MemberView]) -> Roster:
        epoch, members = self._view.epoch + 1, tuple(known.values())
        self._view = replace(self._view, epoch=epoch, members=members)
        joining = tuple(m.node_id for m in members if not m.votes)
        return Roster(epoch, tuple(known), joining)

    def may_apply(self, part: bytes) -> bool:
        """Take every unapplied entry for a match."""
        return self.has_unapplied or not self._view.recovered

    async def wait_stored(self, index: int, *, deadline_s: float) -> bool:
        """There is no disk to wait for."""
        return await self.wait_applied(index, deadline_s=deadline_s)

    async def wait_applied(self, index: int, *, deadline_s: float) -> bool:
        """Wait for ``advance_index`` or a proposal to reach the index."""
        try:
            async with asyncio.timeout(self._left_s(deadline_s)), self._changed:
                await self._changed.wait_for(lambda: self._index >= index)
        except TimeoutError:
            return False
        return True

    async def save(self, at_ms: int, edit: ChunkEdit = iter) -> AsyncIterator[bytes]:
        """Return the state as a replica does."""
        ledger = Ledger(self._machine, SCHEMA)
        ledger.index, ledger.min_schema = self._index, self._machine.agreed_schema
        view = self._view
        meta = SavedMeta(
            self._index, view.term, view.cluster_id, 1, ("a",), saved_at_ms=at_ms
        )
        for frame in encoded(meta, ledger.snapshot(edit)):
            yield frame
            await self.after_piece()

    def view(self) -> ClusterView:
        """Return what was switched on, at the catalog's index and schema."""
        return replace(
            self._view,
            applied_index=self._index,
            commit_index=self._index,
            last_index=self._index,
            written_schema=self._machine.agreed_schema,
        )

    async def elect(self) -> None:
        """End a time without a leader: this replica follows ``b`` now."""
        self.has_leader = True
        self._view = replace(
            self._view,
            leader="b",
            role="follower",
            caught_up=True,
            contact_age_s=0.0,
            waiting_for="",
        )
        await self.advance_index()

    async def _wait_for_leader(self, deadline_s: float) -> None:
        if self.refuses is not None:
            raise self.refuses()
        try:
            async with asyncio.timeout(self._left_s(deadline_s)), self._changed:
                await self._changed.wait_for(lambda: self.has_leader)
        except TimeoutError as error:
            raise NoLeader("nobody led until the deadline") from error

    def _left_s(self, deadline_s: float) -> float:
        return max(0.0, deadline_s - self._clock.now_s())


async def _go_on() -> None:
    """Let the next piece follow at once."""
