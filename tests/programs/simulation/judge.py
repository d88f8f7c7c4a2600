"""What is checked while the simulation runs, at the very event that breaks a promise.

It sees every application on every replica, every answer to a client and every role
that a replica takes, and keeps the one true log: the first replica to apply a position
defines it, and every other one must agree, entry, outcome and state.
"""

import hashlib
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

from cluster.config import Timing
from cluster.readers.reader import START_OVER
from cluster.state_machine import Applied
from cluster.status import ClusterView, Role
from cluster.upgrade import NONE_YET
from registry.replication.readiness import answer_age_ms
from tests.programs.simulation.removals import Removals
from tests.programs.simulation.timeline import Timeline
from tests.programs.simulation.versions import FIRST, UPGRADE_FIRST

# Each look at its clock may cost a replica a little time.
NEAR_SLACK_S = 0.05


@dataclass(frozen=True, slots=True)
class Applying:
    """One command's place in the true log."""

    command: bytes
    # None: the handler raised; what the cluster makes of that is its business.
    outcome: bytes | None


@dataclass(frozen=True, slots=True)
class Acknowledged:
    """A write that a client was told is done."""

    position: int
    command: bytes
    node_id: str
    at_s: float


class Judge:
    """The invariants that can be checked at once. ``stop`` ends the run."""

    def __init__(self, timeline: Timeline, stop: Callable[[], None]) -> None:
        self.timeline = timeline
        self.violation: str | None = None
        self.log: dict[int, Applying] = {}
        self.acknowledged: list[Acknowledged] = []
        self.refused: set[bytes] = set()
        self.counts: Counter[str] = Counter()
        self.highest_acknowledged = 0
        # Replicas that an operator tried to remove: they may learn of it, and end.
        self.leaving: set[str] = set()
        # The read replicas, and whether each may hold a history that is gone.
        self.readers: dict[str, bool] = {}
        self.removals = Removals(self.violated)
        # What some replica has shown that all members agreed on.
        self.newest_schema = FIRST
        # For each schema, the position of the last command before it was agreed.
        self.agreed_after: dict[int, int] = {}
        # True once an upgrade was finalized: no replica may go back from then on.
        self.is_final = False
        # Before it the cluster has no entries: it was restored there.
        self.first_index = 1
        # False for a replica that cannot tell whether it is caught up.
        self.compares_lives = True
        self.near_s = Timing().near_s
        self._stop = stop
        self._former: Judge | None = None
        self._position_of: dict[bytes, int] = {}
        self._state_at: dict[int, bytes] = {}
        self._content_at: dict[tuple[int, bool], bytes] = {}
        self._leaders: dict[int, str] = {}
        # By term: when its leader was seen, and what it had applied.
        self._leader_indexes: dict[int, list[tuple[float, int]]] = {}
        # By host: its term, and since when it has been seen in that term.
        self._terms: dict[str, tuple[int, float]] = {}
        # By number: each list of members that a replica took for committed.
        self._voters: dict[int, list[str]] = {}
        self._seen: dict[str, tuple[int, ClusterView]] = {}
        # By host: the highest index that it has shown since its disk was empty.
        self._shown: dict[str, int] = {}
        # By read replica: its feeder, and whether that one leads.
        self._feeders: dict[str, tuple[str, bool]] = {}
        self._schema_spans: dict[int, tuple[int, int]] = {}
        self._digest = hashlib.sha256()

    def successor(self) -> Judge:
        """Return a judge for replicas that have forgotten a part of the log.

        It compares what they apply with nothing that was before. But if they become one
        cluster with the rest, clients may hear of entries that only this judge saw.
        """
        judge = Judge(self.timeline, self._stop)
        judge._former = self
        judge.near_s = self.near_s
        judge.counts, judge._digest = self.counts, self._digest
        return judge

    def on_new_cluster(self, first_index: int, schema: int) -> None:
        """All replicas are gone, and a restored cluster begins at this index.

        Terms and lists of members begin again. Indexes must not.
        """
        self.first_index, self.newest_schema = first_index, schema
        self.is_final = True
        self.outdate_readers()
        for known in (self._leaders, self._leader_indexes, self._terms, self._voters):
            known.clear()
        self._schema_spans.clear()

    def on_new_reader(self, node_id: str) -> None:
        """A read replica starts. It has no disk, so it cannot know what it showed."""
        self.readers[node_id] = False
        self.on_wiped(node_id)

    def outdate_readers(self) -> None:
        """The members have lost their history: the read replicas may start over."""
        self.readers = dict.fromkeys(self.readers, True)

    # -- the watcher of nodes

    def say(self, text: str) -> None:
        """Note an event in the timeline and the trace."""
        self.timeline.say(text)
        self.trace(text.encode())

    def violated(self, text: str) -> None:
        """A promise was broken; the first one counts."""
        if self.violation is None:
            self.violation = text
            self.say(f"VIOLATION {text}")
            self._stop()

    def ended(self, node_id: str, schema: int, reason: str) -> None:
        """A replica ended itself: it may if all others have left its version behind."""
        if schema < self.newest_schema and UPGRADE_FIRST in reason:
            self.counts["old versions stopped"] += 1
        elif self.readers.get(node_id) and reason.startswith(START_OVER):
            self.counts["read replicas that started over"] += 1
        elif node_id in self.leaving and "was removed from the cluster" in reason:
            self.counts["removed ones ended"] += 1
            if self._voters and node_id in self._voters[max(self._voters)]:
                self.violated(f"{node_id} votes, and says that it was removed")
        else:
            self.violated(f"{node_id}: fatal: {reason}")

    def trace(self, data: bytes) -> None:
        """Make ``data`` part of the run's fingerprint."""
        self._digest.update(f"{self.timeline.now_s():.9f}".encode())
        self._digest.update(data)

    def digest(self) -> str:
        """Return the fingerprint of everything that was traced."""
        return self._digest.hexdigest()[:16]

    # -- replicas

    def on_apply(
        self, node_id: str, position: int, command: bytes, outcome: bytes | None
    ) -> None:
        """A replica applied a command: all agree, and no command comes twice."""
        self.trace(b"%s %d " % (node_id.encode(), position) + command)
        self.counts["applications"] += 1
        if position >> 8 <= self.first_index > 1 and not self.readers.get(node_id):
            self.violated(f"{node_id} applies {place(position)}: without the beginning")
        known = self.log.get(position)
        if known is None:
            self.log[position] = Applying(command, outcome)
            first = self._position_of.setdefault(command, position)
            if first != position:
                self.violated(
                    f"applied twice: {shown(command)} at {place(first)} and "
                    f"{place(position)} (on {node_id})"
                )
        elif known.command != command:
            self.violated(
                f"logs differ at {place(position)}: {node_id} applies "
                f"{shown(command)}, another applied {shown(known.command)}"
            )
        elif known.outcome != outcome:
            self.violated(
                f"outcomes differ at {place(position)}: {shown(outcome)} on {node_id}, "
                f"{shown(known.outcome)} elsewhere"
            )

    def on_state(self, node_id: str, position: int, fingerprint: bytes) -> None:
        """A replica has the state of ``position``: the same everywhere."""
        known = self._state_at.setdefault(position, fingerprint)
        if known != fingerprint:
            self.violated(f"states differ at {place(position)}, seen on {node_id}")

    def on_content(
        self, node_id: str, position: int, state: object, *, has_locks: bool = False
    ) -> None:
        """Compare a whole state (not what the machine says of it) at ``position``.

        The upgrade that brings locks may delay them, though it has no position.
        """
        content = hashlib.blake2b(repr(state).encode(), digest_size=16).digest()
        known = self._content_at.setdefault((position, has_locks), content)
        if known != content:
            self.violated(f"contents differ at {place(position)}, seen on {node_id}")

    def on_status(self, life: int, status: ClusterView) -> None:
        """Check one life's index and readiness, and that a term has one leader."""
        name = status.node_id
        life_seen, seen = self._seen.get(name, (0, status))
        before = seen if life_seen == life else None
        self._seen[name] = (life, status)
        self._check_leadership(before, status)
        self._check_members(status)
        if before is not None:
            self._check_progress(before, status)
        if status.is_reader:
            self._count_feeders(status)
        if status.caught_up and (before is None or not before.caught_up):
            self._check_former_lives(status)
            self._check_near(status)
        if status.caught_up:
            self._check_age(status)
        if status.role is Role.LEADER:
            indexes = self._leader_indexes.setdefault(status.term, [])
            indexes.append((self.timeline.now_s(), status.applied_index))
        self._shown[name] = max(self._shown.get(name, 0), status.applied_index)

    def _count_feeders(self, now: ClusterView) -> None:
        fed = now.feeder, now.feeder == now.leader
        former = self._feeders.get(now.node_id)
        self._feeders[now.node_id] = fed
        if now.feeder and former == (now.feeder, False) != fed:
            self.counts["feeders that became leader"] += 1

    def _check_leadership(self, before: ClusterView | None, now: ClusterView) -> None:
        if before is not None and (before.role, before.term) == (now.role, now.term):
            return
        if now.role is not Role.LEADER:
            return
        self.counts["leaderships"] += 1
        self.say(
            f"{now.node_id} leads term {now.term} (log to {now.last_index}, "
            f"committed {now.commit_index})"
        )
        leader = self._leaders.setdefault(now.term, now.node_id)
        if leader != now.node_id:
            self.violated(f"two leaders in term {now.term}: {leader} and {now.node_id}")

    def _check_members(self, now: ClusterView) -> None:
        """All replicas know the same list of members by the same number."""
        if now.epoch > 1:  # before, it is what the settings of each say
            voters = [member.node_id for member in now.members if member.votes]
            known = self._voters.setdefault(now.epoch, voters)
            if known != voters:
                self.violated(
                    f"{now.node_id} has other voters in epoch {now.epoch}: {voters}, "
                    f"not {known}"
                )

    def _check_former_lives(self, now: ClusterView) -> None:
        """A replica that is caught up is not behind what its host showed (I7)."""
        shown = self._shown.get(now.node_id, 0)
        if self.compares_lives and now.applied_index < shown:
            self.violated(
                f"{now.node_id} is caught up at {now.applied_index}, but showed "
                f"{shown} in a former life"
            )

    def _check_near(self, now: ClusterView) -> None:
        """A replica that becomes ready has what its leader had a moment ago (I10).

        In a new cluster it catches up, and then waits for the first schema. If it loses
        its leader meanwhile, it may be as old as its answers say. So may a read
        replica, which becomes ready with a feeder that has no leader.
        """
        ago_s = self.near_s
        if now.written_schema == NONE_YET or now.is_reader:
            ago_s = max(ago_s, (answer_age_ms(now) or 0) / 1000)
        index = self._leader_index(now.term, ago_s=ago_s)
        if self.compares_lives and now.applied_index < index:
            self.violated(
                f"{now.node_id} is ready at {now.applied_index}, but its leader was at "
                f"{index} more than {ago_s:g} s ago"
            )

    def _check_age(self, now: ClusterView) -> None:
        """An answer is no older than it says; without an age, it is near (I10).

        A former leader may have been believed until the replica learned the term. A
        read replica takes over its feeder's belief.
        """
        now_s = self.timeline.now_s()
        term, since_s = self._terms.get(now.node_id, (0, now_s))
        if term != now.term:
            self._terms[now.node_id] = now.term, now_s
            return
        if now.feeder in self._terms:
            since_s = max(since_s, self._terms[now.feeder][1])
            self._terms[now.node_id] = term, since_s
        age_ms = answer_age_ms(now)
        age_s = max(self.near_s, (age_ms or 0) / 1000)
        if now.lag_s:
            self.counts["looks at late replicas"] += 1
        if not self.compares_lives or now_s - since_s <= age_s:
            return
        if now.applied_index < (index := self._leader_index(term, ago_s=age_s)):
            self.violated(
                f"OLD ANSWER: {now.node_id} answers at {now.applied_index} with the age"
                f" {age_ms}, but its leader was at {index} more than {age_s:g} s ago"
            )

    def _leader_index(self, term: int, *, ago_s: float) -> int:
        """Return what the leader of a term had applied so long ago; 0 if nothing."""
        indexes = self._leader_indexes.get(term, [])
        then_s = self.timeline.now_s() - ago_s - NEAR_SLACK_S
        earlier = bisect_left(indexes, (then_s, 0))
        return indexes[earlier - 1][1] if earlier else 0

    def on_wiped(self, node_id: str) -> None:
        """A host has an empty disk: it cannot know what it showed."""
        self._shown.pop(node_id, None)

    def on_schema(
        self, node_id: str, index: int, schema: int, *, oldest_version: int
    ) -> None:
        """What all members agree on depends on the index alone, and never goes back.

        When it is raised, the oldest version that any host runs understands it.
        """
        lowest, highest = self._schema_spans.get(schema, (index, index))
        self._schema_spans[schema] = min(lowest, index), max(highest, index)
        if schema > self.newest_schema:
            if self.newest_schema != FIRST and not self.is_final:
                self.violated(f"{node_id} raises the schema without an order")
            self.newest_schema = schema
            if oldest_version < schema:
                self.violated(f"the schema is raised to {schema}, not all know it")
            self.say(f"{node_id} raises the schema to {schema} by {index}")
        for other, (lowest, highest) in self._schema_spans.items():
            if (other < schema and highest >= index) or (
                other > schema and lowest <= index
            ):
                self.violated(
                    f"{node_id} has schema {schema} at {index}, but {other} was seen "
                    f"from {lowest} to {highest}"
                )

    def _check_progress(self, before: ClusterView, now: ClusterView) -> None:
        if now.applied_index < before.applied_index:
            self.violated(
                f"{now.node_id} goes back from {before.applied_index} to "
                f"{now.applied_index}"
            )
        if before.caught_up and not (now.caught_up or (now.is_reader and now.stopping)):
            self.violated(f"{now.node_id} is no longer caught up")
        # A read replica shows the term of its present feeder.
        if now.term < before.term and not now.is_reader:
            self.violated(f"{now.node_id} goes back to term {now.term}")

    # -- clients

    def on_acknowledged(self, node_id: str, command: bytes, applied: Applied) -> None:
        """A client was told ``applied``: the log must hold the command there."""
        self.counts["acknowledged"] += 1
        self.trace(b"ack %d" % applied.position)
        self.highest_acknowledged = max(self.highest_acknowledged, applied.index)
        self.acknowledged.append(
            Acknowledged(applied.position, command, node_id, self.timeline.now_s())
        )
        known = self.applying(applied.position)
        if known is None or known.command != command:
            found = "nothing" if known is None else shown(known.command)
            self.violated(
                f"{node_id} acknowledged {shown(command)} at "
                f"{place(applied.position)}, where there is {found}"
            )
        elif known.outcome not in (None, applied.outcome):
            self.violated(f"{node_id} made up the outcome at {place(applied.position)}")

    def on_written(self, status: ClusterView, index: int) -> None:
        """A replica answers its own write at ``index``: it must have applied it.

        It need not know yet that it is caught up: what it proposed since its start lies
        behind all that was acknowledged before it.
        """
        if status.applied_index < index:
            self.violated(
                f"{status.node_id} answers for {index}, being at {status.applied_index}"
            )

    def on_read(self, status: ClusterView, index: int) -> None:
        """A replica answers for ``index``: it must be there, and know that it is."""
        self.on_written(status, index)
        if not status.caught_up:
            self.violated(f"{status.node_id} answers before it is caught up")

    def on_refused(self, command: bytes, error: str) -> None:
        """A client was told that ``command`` is certainly not in the log."""
        self.counts[f"refused:{error}"] += 1
        self.refused.add(command)

    def position_of(self, command: bytes) -> int | None:
        """Return where ``command`` was applied, if it was."""
        position = self._position_of.get(command)
        if position is None and self._former is not None:
            return self._former.position_of(command)
        return position

    def applying(self, position: int) -> Applying | None:
        """Return what was applied at ``position``, if anything was."""
        found = self.log.get(position)
        if found is None and self._former is not None:
            return self._former.applying(position)
        return found


def place(position: int) -> str:
    """Render a position for people: index and place in the entry."""
    return f"{position >> 8}.{position & 255}"


def shown(data: bytes | None) -> str:
    """Render a command or outcome for people: its beginning says enough."""
    return repr(data)[:70]
