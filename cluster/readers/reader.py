"""A read replica: the interface of `cluster.replica.Replica`, without a disk or a vote.

A read replica is connected to all members and polls them (see `sources`). One member,
the feeder, sends it the applied entries (see `intake`) and proposes its writes (see
`forwarding`). The members' side is in `feed`.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

import msgspec

from cluster.config import ClusterConfig
from cluster.describe import LEADER_SILENT_S, before_start
from cluster.errors import NoLeader, OutcomeUnknown, SchemaNotAgreed, Stopping
from cluster.fail_stop import FailStopWorker, fail_stop
from cluster.ledger import Ledger
from cluster.members import Members
from cluster.ports import Surroundings
from cluster.raft.questions import ANSWER_WITHIN_S, Handler, Questions
from cluster.raft.wire import Answer, Question
from cluster.readers import messages
from cluster.readers.forwarding import Forwarding
from cluster.readers.intake import Intake, OtherHistory
from cluster.readers.messages import (
    Call,
    Entries,
    Hello,
    Piece,
    Poll,
    Relay,
    Reply,
    Status,
    Subscribe,
    Write,
    Written,
)
from cluster.readers.sources import Source, choose
from cluster.replica import DRAIN_S, Duty, readers_of, saved
from cluster.state_machine import Applied, ChunkEdit, StateMachine, Withdrawn
from cluster.status import (
    LAGGING,
    OUT_OF_REACH,
    ClusterView,
    Glance,
    MemberView,
    Role,
    WaitingCode,
)
from cluster.waiters import IndexWaiters

# The intervals between polls of the feeder, and between polls of the other members.
TICK_S, KEEP_ALIVE_S = 0.1, 1.0
# After we switch feeders, a write may still await the answer of the former feeder. Such
# a write blocks all later writes, possibly until its deadline. So we give it up if the
# former feeder is silent or out of date, while the present feeder is up to date, for
# this many ticks (TICK_S) in a row.
GIVE_UP_TICKS = 20
# A read replica discards its state and follows another cluster if, for this long, all
# members that have a leader belong to that other cluster. This happens after a restore
# from a backup.
OTHER_CLUSTER_S = 5.0
# When a read replica must discard its state, it calls ``Surroundings.retire`` with a
# reason that begins with this text.
START_OVER = "this read replica starts over"
REFUSALS = {
    "bad_hello": "it is older than 0.7.0, or cannot understand this read replica",
    messages.NO_TOKENS: "its clients need tokens: set SERVICE_REGISTRY_TOKENS_FILE",
    messages.TOO_MANY: "it has the most read replicas that it takes",
    messages.SAME_NAME: "another replica has this name: set SERVICE_REGISTRY_NODE_ID",
}


class Reader:
    """One read replica. ``config.members`` names the members to dial at startup."""

    def __init__(
        self, config: ClusterConfig, machine: StateMachine, surroundings: Surroundings
    ) -> None:
        self._config, self._surroundings = config, surroundings
        self._links = surroundings.links
        self._worker = FailStopWorker(surroundings.bulk_worker, surroundings.fatal)
        self._loop = asyncio.get_running_loop()
        self._ledger = Ledger(machine, config.schema)
        self._waiters = IndexWaiters()
        self._intake = Intake(self._ledger, config, self._worker, self._applied)
        self._forwarding = Forwarding(config, self._ledger, self._forward)
        self._batcher = self._forwarding.batcher
        self._incarnation = surroundings.random.getrandbits(48)
        self._handlers: dict[str, Handler] = {}
        self._questions = Questions(
            config.node_id,
            self._send,
            first_number=self._incarnation,
            report=surroundings.report,
        )
        self._questions.handlers = self._handlers
        self._sources: dict[str, Source] = {}
        self._refusals: dict[str, str] = {}
        self._feeder: Source | None = None
        # The member from whose `ClusterView` we derive our own status: the present
        # feeder, or the most recent feeder if there is none now.
        self._told_by: Source | None = None
        self._cluster_id = ""
        self._learned: set[str] = set()
        self._current_s = self._loop.time()
        self._stuck_ticks = self._feeder_changes = 0
        self._is_lagging = self._stopping = self._is_over = False
        self._timer: asyncio.TimerHandle | None = None
        self._applying: asyncio.Task[None] | None = None

    def add_duty(self, name: str, duty: Duty) -> None:
        """Do nothing: a read replica never leads."""

    async def start(self) -> None:
        """Dial the members."""
        await self._links.start(self)
        self._applying = self._loop.create_task(self._apply())
        self._tick()

    async def _apply(self) -> None:
        try:
            await self._intake.run()
        except OtherHistory as error:
            self._start_over(str(error))
        except Exception as error:
            text = f"{type(error).__name__}: {error}"
            self._surroundings.fatal(f"the feed cannot be applied: {text}")

    def _applied(self) -> None:
        self._waiters.reached(self._ledger.index)
        self._forwarding.applied()
        if not self._intake.caught_up and self._intake.is_confirmed and self._feeder:
            self._poll(self._feeder)

    def _start_over(self, why: str) -> None:
        self._is_over, self._feeder = True, None
        self._intake.subscribe()
        self._batcher.abandon(Stopping(START_OVER))
        self._surroundings.retire(f"{START_OVER}: {why}")

    # -- LinkEvents

    def hello(self) -> bytes:
        config = self._config
        return messages.encode(
            Hello(self._incarnation, config.advertise, config.schema, config.has_tokens)
        )

    def on_hello(self, peer: str, hello: bytes) -> str | None:
        return None

    def knows_trials(self, peer: str) -> bool:
        return True

    def on_refused(self, peer: str, reason: str) -> None:
        if reason == messages.OLDER_VERSION:
            self._surroundings.fatal("the cluster was upgraded: upgrade this replica")
        if reason in REFUSALS and reason != self._refusals.get(peer):
            details: dict[str, object] = {"member": peer, "reason": REFUSALS[reason]}
            self._surroundings.report("a member refuses this read replica", details)
        self._refusals[peer] = reason

    def on_connected(self, peer: str) -> None:
        self._refusals.pop(peer, None)
        self._sources[peer] = Source(peer)
        self._poll(self._sources[peer])

    def on_disconnected(self, peer: str) -> None:
        self._sources.pop(peer, None)
        self._questions.forget(peer)
        self._forwarding.lost(peer)
        self._choose()

    def on_frame(self, peer: str, frame: bytes) -> None:
        # Count any frame as a sign that the member is alive, and not just its answer to
        # a poll. On a slow connection, that answer may be queued behind many entries.
        self._sources[peer].unanswered = 0
        match message := messages.decode(messages.to_reader, frame):
            case Entries() | Piece():
                self._intake.take(message, len(frame))
            case Written():
                self._forwarding.on_written(message)
            case Status():
                self._on_status(self._sources[peer], message)
            case Question():
                self._questions.on_question(peer, message)
            case Answer():
                self._questions.on_answer(peer, message)

    def _send(self, peer: str, message: msgspec.Struct) -> bool:
        return self._links.send(peer, messages.encode(message))

    # -- following the members

    def _tick(self) -> None:
        tick = fail_stop(self._tick, self._surroundings.fatal)
        self._timer = self._loop.call_later(TICK_S, tick)
        self._choose()
        feeder, now_s = self._feeder, self._loop.time()
        is_looking = feeder is None or any(feeder.flaws)
        holder = self._sources.get(self._forwarding.holder)
        for source in tuple(self._sources.values()):
            is_due = source.unanswered or now_s - source.polled_s >= KEEP_ALIVE_S
            if is_due or is_looking or source in (feeder, holder):
                self._poll(source)
        is_stuck = holder and not holder.is_current and feeder and feeder.is_current
        self._stuck_ticks = self._stuck_ticks + 1 if is_stuck else 0
        if holder and self._stuck_ticks >= GIVE_UP_TICKS:
            self._forwarding.lost(holder.node_id)
        self._watch_lag(now_s)
        self._watch_cluster(now_s)

    def _poll(self, source: Source) -> None:
        feeder, intake = self._feeder, self._intake
        source.polled_s = self._loop.time()
        source.unanswered += 1
        poll = Poll(
            source.polled_s,
            self.applied_index,
            feeder.node_id if feeder else "",
            source is feeder or source.node_id == self._forwarding.holder,
            intake.subscription,
            intake.taken_bytes,
            self._surroundings.condition(),
        )
        self._send(source.node_id, poll)

    def _on_status(self, source: Source, status: Status) -> None:
        source.view, source.asked_s = status.view, status.sent_s
        self._take_hints(source, status)
        if source is not self._feeder:
            return
        self._intake.note(status)
        members = {one.node_id: one.address for one in status.view.members}
        for node_id in sorted(members.keys() - self._sources.keys()):
            self._links.reach(node_id, members[node_id])
        for node_id in sorted(self._learned - members.keys()):
            self._links.forget(node_id)
            self._refusals.pop(node_id, None)
        self._learned = members.keys() - self._config.members

    def _take_hints(self, source: Source, status: Status) -> None:
        """Dial unconnected members at the addresses where ``source`` reaches them.

        This finds members that have moved while DNS still has their former addresses.
        """
        # Take addresses from this source at most once per KEEP_ALIVE_S. Each new
        # address resets the backoff between connection attempts, so a wrong address
        # would otherwise be dialled after every poll.
        if status.sent_s - source.hinted_s < KEEP_ALIVE_S:
            return
        source.hinted_s = status.sent_s
        for node_id in sorted(status.peer_addresses.keys() - self._sources.keys()):
            self._links.hint(node_id, status.peer_addresses[node_id])

    def _choose(self) -> None:
        """Switch to the best feeder, unless a snapshot is still being loaded."""
        former = self._feeder
        fit = [
            one
            for one in self._sources.values()
            if one.view and one.may_feed and self._is_ours(one.view)
        ]
        if self._is_over or (self._intake.is_restoring and former not in fit):
            self._feeder = None
        if self._is_over or self._intake.is_restoring:
            return
        if self._intake.is_receiving and former in fit and not former.is_silent:
            return
        random = self._surroundings.random
        feeder = self._feeder = choose(fit, former, self._config.node_id, random)
        if feeder is former:
            return
        index = self._intake.subscribe()
        if former is not None and former.node_id in self._sources:
            self._poll(former)
        if feeder is None or feeder.view is None:
            self._surroundings.report("no member feeds this read replica", {})
            return
        self._told_by, self._cluster_id = feeder, feeder.view.cluster_id
        self._feeder_changes += 1
        self._send(feeder.node_id, Subscribe(self._intake.subscription, index))
        self._poll(feeder)
        self._surroundings.report("feeder changed", {"feeder": feeder.node_id})

    def _is_ours(self, view: ClusterView) -> bool:
        """True if ``view`` is of our cluster, or if we have no cluster yet."""
        return self._cluster_id in ("", view.cluster_id)

    def _watch_lag(self, now_s: float) -> None:
        """Update ``_is_lagging``, which says that we are far behind the leader.

        As on a member, the flag is set only while the leader is being heard from, in
        our case by the feeder. If the leader goes silent while the flag is set, the
        flag stays set.
        """
        lag_s, timing = now_s - self._intake.complete_s, self._config.timing
        if lag_s <= timing.near_s:
            self._is_lagging = False
        elif self._intake.caught_up and lag_s > timing.lagging_s:
            self._is_lagging |= now_s - self._intake.heard_s <= LEADER_SILENT_S

    def _watch_cluster(self, now_s: float) -> None:
        """Discard our state if all members that have a leader are in another cluster.

        This happens after the cluster was restored from a backup.
        """
        working = [s.view for s in self._sources.values() if s.view and s.is_current]
        if not working or any(map(self._is_ours, working)):
            self._current_s = now_s
        elif now_s - self._current_s > OTHER_CLUSTER_S and not self._is_over:
            self._start_over("the members belong to another cluster now")

    # -- writing

    def _forward(self, write: Write) -> str:
        feeder = self._feeder
        if not (feeder and feeder.view and feeder.view.leader and feeder.may_feed):
            return ""
        is_sent = self._intake.is_confirmed and self._send(feeder.node_id, write)
        return feeder.node_id if is_sent else ""

    async def propose(
        self, command: bytes, *, deadline_s: float, schema: int = 1
    ) -> Applied[bytes]:
        """See `Replica.propose`."""
        await self._writable(schema, deadline_s)
        return await self._batcher.propose(command, deadline_s)

    async def propose_all(
        self,
        commands: Sequence[bytes],
        withdrawn: Withdrawn,
        *,
        deadline_s: float,
        schema: int = 1,
    ) -> Applied[list[bytes]]:
        """See `Replica.propose_all`."""
        await self._writable(schema, deadline_s)
        return await self._batcher.propose_all(commands, deadline_s, withdrawn)

    async def _writable(self, schema: int, deadline_s: float) -> None:
        await self._fed(deadline_s, is_needed=not self._intake.caught_up)
        if self.schema < schema:
            await self.read_barrier(deadline_s=deadline_s)
        if self.schema < schema:
            raise SchemaNotAgreed(
                f"this write needs schema {schema}, but schema {self.schema} is"
                " written until the upgrade of all members is finalized"
            )

    async def _fed(self, deadline_s: float, *, is_needed: bool = True) -> None:
        """Wait until this replica has caught up and has a feeder. Raises Refused."""
        intake = self._intake
        while is_needed and not (intake.caught_up and intake.is_confirmed):
            if self._is_over:
                raise Stopping(START_OVER)
            if self._loop.time() >= deadline_s:
                raise NoLeader("no member fed this read replica until the deadline")
            await asyncio.sleep(self._config.timing.tick_s)

    async def barrier(self, *, deadline_s: float) -> int:
        """See `Replica.barrier`. The barrier is retried if the feeder fails."""
        while True:
            await self._fed(deadline_s)
            try:
                return (await self._batcher.barrier(deadline_s)).index
            except NoLeader:
                if self._loop.time() >= deadline_s:
                    raise

    async def read_barrier(self, *, deadline_s: float) -> int:
        """See `Replica.read_barrier`."""
        await self._fed(deadline_s)
        until_s = self._loop.time() + 4 * self._config.timing.append_period_s
        index = await self.catch_up(deadline_s=min(deadline_s, until_s))
        return await self.barrier(deadline_s=deadline_s) if index is None else index

    async def catch_up(self, *, deadline_s: float) -> int | None:
        """See `Replica.catch_up`. Here the feeder runs Raft's ReadIndex protocol."""
        with suppress(NoLeader, OutcomeUnknown):
            index: int | None = await self._call("catch_up", "", deadline_s)
            if index and await self.wait_applied(index, deadline_s=deadline_s):
                return index
        return None

    async def finalize(self, *, deadline_s: float) -> int:
        """See `Replica.finalize`."""
        schema: int = await self._call("finalize", "", deadline_s)
        await self.catch_up(deadline_s=deadline_s)
        return schema

    async def add_member(self, node_id: str, *, deadline_s: float) -> Members:
        """See `Replica.add_member`."""
        members: Members = await self._call("add_member", node_id, deadline_s)
        return members

    async def remove_member(self, node_id: str, *, deadline_s: float) -> Members:
        """See `Replica.remove_member`."""
        members: Members = await self._call("remove_member", node_id, deadline_s)
        return members

    async def _call(self, method: str, node_id: str, deadline_s: float) -> Any:
        """Call a method of the feeder's `Replica`.

        ``node_id`` is the method's argument. If it names the feeder itself, another
        member is called instead.
        """
        await self._fed(deadline_s)
        others = [
            one
            for one in (self._feeder, *self._sources.values())
            if one and one.view and one.view.cluster_id == self._cluster_id
            if one.node_id != node_id and (one is self._feeder or one.is_current)
        ]
        if not others:
            raise NoLeader("no member can take this request from this read replica")
        # Give the member a shorter deadline than ours, so that its error, which names
        # the cause, arrives before we time out.
        within_s = 0.9 * min(deadline_s - self._loop.time(), ANSWER_WITHIN_S)
        body = messages.encode(Call(method, node_id, within_s))
        asked = others[0].node_id
        answer = await self._questions.ask(asked, messages.CALL, body, deadline_s)
        if answer is None:
            raise OutcomeUnknown(f"{asked} did not answer this read replica: ask again")
        reply = msgspec.msgpack.decode(answer, type=Reply)
        if reply.failure is not None:
            raise reply.failure.error()
        return reply.value

    # -- questions

    def answer(self, topic: str, handler: Handler) -> None:
        """See `Replica.answer`."""
        self._handlers[topic] = handler

    async def ask(
        self, topic: str, body: bytes, *, deadline_s: float
    ) -> dict[str, bytes | None]:
        """See `Replica.ask`. The feeder relays the question to other read replicas."""
        view, me = self.status(), self._config.node_id
        direct = {me, *([m.node_id for m in view.members] or self._config.members)}

        async def ask(name: str) -> bytes | None:
            if name in direct:
                return await self._questions.ask(name, topic, body, deadline_s)
            relay = Relay(name, topic, body, deadline_s - self._loop.time())
            asking = view.feeder, messages.RELAY, messages.encode(relay)
            return await self._questions.ask(*asking, deadline_s) or None

        # ``readers_of`` finds the read replicas in the members' health reports. But if
        # our status is stale, it no longer includes those reports. So also ask the read
        # replicas in ``view.readers``.
        names = sorted(direct | readers_of(view) | {r.node_id for r in view.readers})
        return dict(zip(names, await asyncio.gather(*map(ask, names)), strict=True))

    # -- reading

    @property
    def schema(self) -> int:
        """The newest command schema that all members know."""
        return self._ledger.min_schema

    @property
    def applied_index(self) -> int:
        """Index up to which the log was applied here; 0 before the first snapshot."""
        return self._ledger.index if self._intake.has_state else 0

    async def wait_applied(self, index: int, *, deadline_s: float) -> bool:
        """Return True once ``index`` is applied here, False at the deadline."""
        return self.applied_index >= index or await self._waiters.wait(
            index, deadline_s
        )

    # On a member, ``wait_stored`` also waits until the entry is on its disk. A read
    # replica has no disk to wait for. After a restart it loads a new snapshot, and so
    # cannot come back with an older state from a disk.
    wait_stored = wait_applied

    def may_apply(self, part: bytes) -> bool:
        """True if a log entry that is not applied yet may contain the bytes ``part``.

        A member searches its log for these bytes, but a read replica has no log. So the
        result is True until this read replica has caught up, and False after that.
        """
        return not self._intake.caught_up

    def refusal_of(self, node_id: str) -> str:
        """Return "": only members know why they refuse each other."""
        return ""

    def save(self, at_ms: int, edit: ChunkEdit = iter) -> AsyncIterator[bytes]:
        """See `Replica.save`."""
        view = self.status()
        if not view.recovered:
            raise NoLeader("no member has fed this read replica yet")
        return saved(view, view.term, self._ledger.snapshot(edit), at_ms, self._worker)

    def glance(self) -> Glance:
        """Return the part of the status that may change at any moment."""
        told = self._told_by.view if self._told_by and self._intake.has_state else None
        is_ready = self._intake.caught_up and not self._is_over
        term = told.term if told else 0
        return Glance(Role.FOLLOWER, term, self.applied_index, is_ready)

    def status(self) -> ClusterView:
        """Return the feeder's cluster status, with this replica's own index and lag."""
        source, intake, now_s = self._told_by, self._intake, self._loop.time()
        is_ready = intake.caught_up and not self._is_over
        own: dict[str, Any] = {
            "is_reader": True,
            "feeder": self._feeder.node_id if self._feeder else "",
            "waiting_for": "" if is_ready else self._waiting_for(),
            "waiting_code": "" if is_ready else WaitingCode.FEEDER,
        }
        if source is None or source.view is None or not intake.has_state:
            return replace(before_start(self._config, stopping=self._stopping), **own)
        told, silent_s = source.view, now_s - source.asked_s
        known_index = max(self._ledger.index, told.applied_index)
        lag_s = now_s - intake.complete_s if intake.caught_up else 0.0
        return replace(
            told,
            **own,
            node_id=self._config.node_id,
            role=Role.FOLLOWER,
            applied_index=self._ledger.index,
            commit_index=known_index,
            last_index=known_index,
            caught_up=is_ready,
            contact_age_s=now_s - intake.heard_s if intake.caught_up else None,
            stopping=self._stopping or self._is_over,
            degraded=(LAGGING,) if self._is_lagging else (),
            members=tuple(_aged(one, silent_s) for one in told.members),
            readers=tuple(_aged(one, silent_s) for one in told.readers),
            written_schema=self.schema,
            may_schema_rise=told.may_schema_rise or told.written_schema > self.schema,
            lag_s=lag_s if lag_s > self._config.timing.near_s else 0.0,
            lags_behind_majority=self._is_lagging and source.is_current,
            outdated_peers=(),
        )

    def _waiting_for(self) -> str:
        if self._feeder is not None:
            return f"the state of {self._feeder.node_id}"
        if refusals := sorted(self._refusals.items()):
            said = (f"{peer} ({REFUSALS.get(why, why)})" for peer, why in refusals)
            return "these members to accept it: " + "; ".join(said)
        missing = ", ".join(sorted({*self._config.members} - self._sources.keys()))
        return "a member that has caught up" + (missing and OUT_OF_REACH + missing)

    def counters(self) -> dict[str, float]:
        """Return counts since the start, for the metrics."""
        return {
            **self._batcher.counters(),
            "duplicates": self._ledger.duplicates,
            "internal_refusals": self._ledger.refusals,
            "snapshots_installed": self._intake.snapshots,
            "divergence_checks": self._intake.comparisons,
            "feeder_changes": self._feeder_changes,
        }

    # -- stopping

    async def hand_over(self) -> None:
        """Mark this replica as stopping. Requests are still answered."""
        self._stopping = True

    async def stop(self) -> None:
        """Finish pending writes, and close the connections and the worker threads."""
        self._stopping = True
        self._batcher.close()
        deadline_s = self._loop.time() + DRAIN_S
        while not self._batcher.is_idle and self._loop.time() < deadline_s:
            await asyncio.sleep(self._config.timing.tick_s)
        self._batcher.abandon(Stopping("this replica is shutting down"))
        self._is_over = True
        for running in (self._timer, self._applying):
            if running is not None:
                running.cancel()
        self._waiters.close()
        self._questions.close()
        await self._links.close()
        await self._worker.close()
        await self._surroundings.log_worker.close()


def _aged(told: MemberView, silent_s: float) -> MemberView:
    """Return the status of another replica, adjusted for how old that status is.

    ``told`` is the status as the feeder sent it, ``silent_s`` ago. If that is longer
    ago than LEADER_SILENT_S, the other replica is shown as disconnected.
    """
    if silent_s <= LEADER_SILENT_S:
        return told
    age_s = None if told.contact_age_s is None else told.contact_age_s + silent_s
    return replace(told, connected=False, contact_age_s=age_s, condition=None)
