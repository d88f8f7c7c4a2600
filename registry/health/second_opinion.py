"""Second opinion: is the instance failing, or only the leader's path to it?

    leader    suspects --20 ms, <= 64--> Suspect in the log, counts Opinions --> verdict
    others    Suspect applied --> probe once --20 ms, <= 64--> Opinion in the log

**The leader** asks the other replicas about a failing check by writing a Suspect
command to the log. They probe the instance, and vote with Opinion commands. Both kinds
of command are batched: they collect up to 64 items for 20 ms. The leader's own failed
probe counts as one vote, unless that probe was inconclusive. The instance is unhealthy
if more than half of all votes say so. This decision (the "verdict") is made as soon as
the missing votes cannot change it. Replicas that do not answer in time have no vote. A
leader that gets no answer at all decides nothing, because it may itself be partitioned.
(The exception is a leader that is the only member.) Without an answer, a dead instance
is removed only when its lease ends. For a permanent registration, the leader keeps
asking until it gets an answer.

Each check of an instance gets its own question. Version 0.2.0 asks and answers for all
checks of an instance together, and such an answer counts for each of those checks.

The leader keeps only as many questions open as each connected replica can probe at
once, since further questions would be answered too late. The other checks wait in a
queue, which holds each check at most once. A replica's capacity depends on its version,
open files and spare memory, so each Opinion states that capacity. Without a recent
Opinion, the leader assumes 256 questions. The leader and the other replicas have a
reserve on top of this limit, for the services that use little of it: see
``fair_queue``.

**The other replicas** probe each suspected check once. Questions about the ports of
synced instances (see ``silent_syncs``) have their own queue. The reason is that a
separate leader task asks those questions under its own limit. A shared queue could
therefore grow too long to be answered in time. Opinions are sent 20 ms after the first
opinion is ready, so a target that hangs does not delay the others. A question is
skipped if the answer would come too late, or if the replica that asked no longer leads.
The answering task runs on every replica, including the leader, which ignores its own
questions.
"""

import asyncio
from collections.abc import Awaitable
from dataclasses import dataclass, field
from math import inf
from operator import attrgetter
from typing import Protocol

import structlog

from registry.errors import RegistryError
from registry.health.fair_queue import CENSUS_EACH_S, FairQueue, Places, counted_as
from registry.health.leases.check_plan import CheckSettings, plans_of
from registry.health.open_ports import OpenPorts, needs_port_probe, port_plan
from registry.health.running_check import RunningCheck
from registry.ports import Prober, ProbeResult
from registry.replication.context import ReplicaContext
from registry.replication.supervise import supervise
from registry.replication.work_queue import WorkQueue, wait_for_event
from registry.state.catalog.commands import Opinion, ProbeOpinion, Suspect, Suspicion
from registry.state.catalog.machine import Listener

GATHER_S = 0.02
# The maximum number of suspicions or opinions in one command.
MAX_ITEMS = 64

# Every replica, of any version, can run at least this many second-opinion probes at
# once.
LEAST_OPEN = 256
# How long the leader waits for second opinions, in addition to the probe's timeout. In
# this time, the question must reach the other replicas through the log, and their
# answers must come back the same way.
ANSWER_S = 2.0
# The checks in one Suspect command share one deadline for their answers. So checks are
# put into the same command only if their timeouts differ by less than this.
SIMILAR_TIMEOUT_S = 10.0

# Limits the questions that wait at a follower: at most this many for each probe that
# the follower can run at once. Further questions would be answered too late. Groups of
# similar services have separate queues (see ``fair_queue``), and over the limit, the
# follower drops the oldest questions of the longest queue.
WAITING_PER_OPEN = 4
# A follower skips a question that has been queued for longer than this, as the answer
# would come too late.
MAX_QUEUED_S = 7.0

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class Question:
    """One suspected check, and the replicas' votes about it."""

    checked: RunningCheck
    # The leader's own vote: its node id if its probe failed, or empty if that probe was
    # inconclusive.
    own: tuple[str, ...]
    # The ids of the other replicas, split by whether their probe failed or passed.
    failed: list[str] = field(default_factory=list)
    passed: list[str] = field(default_factory=list)

    @property
    def is_dead(self) -> bool:
        """True if most votes so far say that the instance has failed."""
        return len(self.own) + len(self.failed) > len(self.passed)

    @property
    def is_answered(self) -> bool:
        """True if another replica has voted."""
        return bool(self.failed or self.passed)

    def is_decided(self, others: int) -> bool:
        """True if the votes that are still missing cannot change the result.

        ``others`` is the number of other replicas that were asked.
        """
        voters = len(self.own) + others
        failed = len(self.own) + len(self.failed)
        return 2 * failed > voters or 2 * len(self.passed) >= voters


@dataclass(slots=True, eq=False)
class Round:
    """A batch of questions that the leader has asked in one Suspect command.

    ``questions`` has those on which the vote is not decided yet.
    """

    others: frozenset[str]
    questions: list[Question]
    answered: asyncio.Event


class Asker(Protocol):
    """The component that asks for second opinions, and gets the results."""

    def decided(
        self, checked: RunningCheck, *, failed: tuple[str, ...], dead: bool
    ) -> None:
        """Handle the result of the vote.

        ``failed`` names the replicas whose probes failed.
        """

    def undecided(self, checked: RunningCheck) -> None:
        """Called if the question did not get into the log, or got no answer."""


class SecondOpinion:
    """Asks the other replicas about instances, for one term of leadership."""

    def __init__(
        self, context: ReplicaContext, asker: Asker, max_open: int = 0
    ) -> None:
        """``max_open`` is the most questions to keep open at once.

        The limit is lowered to what the other replicas can answer, but never below
        ``LEAST_OPEN``.
        """
        self._context = context
        self._clock = context.clock
        self._asker = asker
        self._own_max_open = max_open
        # Maps each replica to the number of probes that it can run at once, as stated
        # in its last Opinion.
        self._max_open_of: dict[str, int] = {}
        self._places = Places(context.clock, LEAST_OPEN)
        self._waiting = FairQueue(RunningCheck.holder, self._places)
        self._open: dict[RunningCheck, Question] = {}
        self._wake = asyncio.Event()
        # The batches of questions whose Suspect command we have proposed, but which is
        # not committed yet. The key is the command's timestamp and its items.
        self._proposed: dict[tuple[int, tuple[Suspicion, ...]], Round] = {}
        self._last_at_ms = 0
        # Maps the log position of each committed Suspect command to its questions.
        self._rounds: dict[int, Round] = {}

    @property
    def has_room(self) -> bool:
        """True if a low-priority question can be asked without delaying others."""
        return len(self._open) + len(self._waiting) < MAX_ITEMS

    @property
    def room(self) -> int:
        """How many more questions the leader could ask without queueing them."""
        return max(0, self._max_open() - len(self._open) - len(self._waiting))

    def _max_open(self) -> int:
        stated = [self._max_open_of.get(other, 0) for other in self._others()]
        return max(LEAST_OPEN, min([self._own_max_open, *stated]))

    def _others(self) -> frozenset[str]:
        view = self._context.view()
        return frozenset(
            m.node_id for m in view.members if m.connected and m.node_id != view.node_id
        )

    def ask(self, checked: RunningCheck) -> None:
        """Queue a question about this check, unless one is already open."""
        if not self._open and not self._waiting:
            self._max_open_of.clear()
        if checked not in self._open:
            self._waiting.put(checked, self._clock.now_s())
            self._wake.set()

    def asked_before(self, time_s: float) -> list[RunningCheck]:
        """Return the checks whose questions entered the queue before ``time_s``."""
        return self._waiting.older_than(time_s)

    def withdraw(self, checked: RunningCheck) -> None:
        """Drop the question about a check that needs no second opinion any more.

        The check has passed or is gone, or its instance has registered again.
        """
        self._waiting.discard(checked)
        if self._open.pop(checked, None) is not None:
            self._places.give_back(checked)
            self._wake.set()

    def suspected(self, position: int, command: Suspect) -> None:
        """Record the log position of our Suspect command, to which answers refer."""
        asked = self._proposed.pop((command.at_ms, command.items), None)
        if asked is not None:
            self._rounds[position] = asked

    def opined(self, command: Opinion) -> None:
        """Count another replica's votes.

        This runs while the log entry is applied, so the questions are decided later, in
        a task.
        """
        stated = command.max_open
        self._max_open_of[command.replica] = stated if isinstance(stated, int) else 0
        if self._waiting:
            self._wake.set()
        asked = self._rounds.get(command.suspect)
        if asked is None or command.replica not in asked.others:
            return
        items = {(i.service_id, i.generation, i.check_id): i for i in command.items}
        for question in asked.questions:
            own = (question.checked.service_id, question.checked.generation)
            item = items.get((*own, question.checked.plan.check_id))
            item = item or items.get((*own, None))
            if item is None or command.replica in question.failed + question.passed:
                continue
            votes = question.passed if item.passed else question.failed
            votes.append(command.replica)
            self._context.observer.observe_opinion(
                "disagreed" if item.passed else "agreed"
            )
        asked.answered.set()

    async def run(self) -> None:
        """Send the queued questions to the other replicas, until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                await wait_for_event(
                    self._wake, CENSUS_EACH_S if self._waiting else inf
                )
                if len(self._waiting) < MAX_ITEMS:
                    await asyncio.sleep(GATHER_S)
                self._wake.clear()
                while rounds := self._take():
                    for questions in rounds:
                        group.create_task(self._ask(questions))
                if self._waiting.regroup():
                    self._wake.set()
                    await asyncio.sleep(0)

    def _take(self) -> list[list[Question]]:
        me = self._context.view().node_id
        self._places.limit(self._max_open())
        rounds: dict[float, list[Question]] = {}
        for _ in range(MAX_ITEMS):
            if (first := self._waiting.first()) is None:
                break
            self._waiting.discard(checked := first[0])
            self._places.take(checked, checked.holder())
            own = (me,) if checked.fails_here else ()
            self._open[checked] = question = Question(checked, own)
            similar = checked.plan.timeout_s // SIMILAR_TIMEOUT_S
            rounds.setdefault(similar, []).append(question)
        return list(rounds.values())

    async def _ask(self, questions: list[Question]) -> None:
        view, others = self._context.view(), self._others()
        checks = [question.checked for question in questions]
        asked = Round(others, list(questions), asyncio.Event())
        items = tuple(
            [Suspicion(c.service_id, c.generation, c.plan.check_id) for c in checks]
        )
        try:
            if others:
                await self._propose(items, asked, view.node_id)
                wait_s = max(c.plan.timeout_s for c in checks) + ANSWER_S
                await self._count_votes(asked, wait_s)
            is_alone = len(view.voters) <= 1
            for question in list(asked.questions):
                if is_alone or question.is_answered:
                    self._decide(asked, question)
                elif self._close(question):
                    # No replica answered, so decide nothing. The leader itself may be
                    # partitioned.
                    self._asker.undecided(question.checked)
        except RegistryError:
            for question in questions:
                if self._close(question):
                    self._asker.undecided(question.checked)
        finally:
            self._forget(asked)
            for question in questions:
                self._close(question)

    async def _propose(
        self, items: tuple[Suspicion, ...], asked: Round, me: str
    ) -> None:
        # The timestamp identifies the command, so it must be unique. The items cannot
        # identify it, because we may ask about the same checks again before the first
        # command is committed.
        at_ms = self._last_at_ms = max(self._clock.wall_ms(), self._last_at_ms + 1)
        command = Suspect(items=items, replica=me, at_ms=at_ms)
        self._proposed[(at_ms, items)] = asked
        await self._context.propose(command)

    def _forget(self, asked: Round) -> None:
        for proposed in [k for k, r in self._proposed.items() if r is asked]:
            del self._proposed[proposed]
        for position in [p for p, r in self._rounds.items() if r is asked]:
            del self._rounds[position]

    async def _count_votes(self, asked: Round, wait_s: float) -> None:
        """Decide each question once its result is certain, within ``wait_s``."""
        try:
            async with asyncio.timeout(wait_s):
                while True:
                    asked.answered.clear()
                    for question in list(asked.questions):
                        if question.is_decided(len(asked.others)):
                            self._decide(asked, question)
                    if not asked.questions:
                        return
                    await asked.answered.wait()
        except TimeoutError:
            return

    def _decide(self, asked: Round, question: Question) -> None:
        checked = question.checked
        asked.questions.remove(question)
        if self._close(question):
            failed = (*question.own, *sorted(question.failed))
            self._asker.decided(checked, failed=failed, dead=question.is_dead)

    def _close(self, question: Question) -> bool:
        """Close a question; return False if it was withdrawn or closed before."""
        if self._open.get(question.checked) is not question:
            return False
        del self._open[question.checked]
        self._places.give_back(question.checked)
        if self._waiting:
            self._wake.set()
        return True


# The log position of a Suspect command, and one of its items.
_AskedId = tuple[int, Suspicion]


@dataclass(frozen=True, slots=True, eq=False)
class _Asked:
    """A question from the leader, as a follower received it."""

    suspicion: Suspicion
    position: int
    leader: str
    at_s: float
    holder: str


class OpinionGiver(Listener):
    """Answers the leader's requests for a second opinion, on the other replicas."""

    def __init__(
        self,
        context: ReplicaContext,
        prober: Prober,
        settings: CheckSettings,
        ports: OpenPorts,
        max_probes: int = 0,
    ) -> None:
        """``max_probes`` is the concurrency limit of health checks.

        A follower runs no health checks, so it can use that limit for second opinions.
        """
        self._context = context
        self._clock = context.clock
        self._node_id = context.view().node_id
        self._prober = prober
        self._ports = ports
        self._settings = settings
        self._lane = context.pacer.lane("opinions")
        self._max_open = self._fitting = max(LEAST_OPEN, max_probes)
        # A follower needs its own limit on concurrent probes. The leader's limit does
        # not cover the probes that still run for withdrawn questions, or for a former
        # leader's questions.
        self._places = Places(context.clock, self._max_open)
        self._of_checks: FairQueue[_Asked] = FairQueue(
            attrgetter("holder"), self._places
        )
        self._wake = asyncio.Event()
        self._of_ports = WorkQueue[_AskedId, _Asked](
            capacity=WAITING_PER_OPEN * LEAST_OPEN
        )
        # The opinions to send, each with the log position of the Suspect that it
        # answers.
        self._opinions: WorkQueue[_AskedId, tuple[int, ProbeOpinion]] = WorkQueue()
        context.listen(self)

    def limit_memory(self, spare_probes: int) -> None:
        """See ``Duties.limit_memory``."""
        self._fitting = min(self._max_open, LEAST_OPEN + spare_probes)

    def restored(self) -> None:
        """Do nothing: each question is checked against the catalog before its probe."""

    def suspected(self, position: int, command: Suspect) -> None:
        if command.replica == self._node_id:
            return
        now_s = self._clock.now_s()
        for item in command.items:
            registration = self._context.catalog.registration(item.service_id)
            if registration is None:
                continue
            checks = filter(None, (registration.check, *registration.checks))
            timeout_s = max([one.timeout_seconds for one in checks], default=0)
            holder = counted_as(registration.name, timeout_s)
            asked = _Asked(item, position, command.replica, now_s, holder)
            if needs_port_probe(registration):
                self._of_ports.put((position, item), asked)
                continue
            self._of_checks.put(asked, now_s)
            if len(self._of_checks) > WAITING_PER_OPEN * self._max_open:
                self._of_checks.shed()
            self._wake.set()

    async def run(self) -> None:
        """Answer the leader's questions until cancelled."""
        await supervise(self._answer, name="opinions", observer=self._context.observer)

    async def _answer(self) -> None:
        async with asyncio.TaskGroup() as group:
            sending = self._opinions.run_batches(
                self._send, size=self._max_open, in_flight=LEAST_OPEN, gather_s=GATHER_S
            )
            group.create_task(sending)
            group.create_task(self._of_ports.run(self._probe, in_flight=LEAST_OPEN))
            while True:
                if first := self._of_checks.first():
                    self._begin(first[0], group)
                elif not self._of_checks.regroup():
                    within_s = CENSUS_EACH_S if self._of_checks else inf
                    await wait_for_event(self._wake, within_s)
                await self._lane.pause()

    def _begin(self, asked: _Asked, group: asyncio.TaskGroup) -> None:
        def end(_: object) -> None:
            self._places.give_back(asked)
            self._wake.set()

        self._of_checks.discard(asked)
        self._places.take(asked, asked.holder)
        group.create_task(self._probe(asked)).add_done_callback(end)

    async def _probe(self, asked: _Asked) -> None:
        await self._lane.pause()
        probes = self._probes(asked)
        # The pacer limits the CPU time that background work takes from the event loop.
        # If there is just one probe, await it directly in this task, so that the pacer
        # measures the probe's CPU time.
        if len(probes) == 1:
            results = [await probes[0]]
        else:
            results = await asyncio.gather(*probes)
        result = min(results, key=lambda r: (r.passed, r.is_inconclusive), default=None)
        if result is None or result.is_inconclusive:
            return  # The probe says nothing about the instance.
        suspicion = asked.suspicion
        opinion = ProbeOpinion(
            suspicion.service_id,
            suspicion.generation,
            result.passed,
            result.cause,
            suspicion.check_id,
        )
        self._opinions.put((asked.position, suspicion), (asked.position, opinion))

    def _probes(self, asked: _Asked) -> list[Awaitable[ProbeResult]]:
        """Return the probes to make, or none if the answer would be useless."""
        view = self._context.view()
        if not view.caught_up or view.is_reader or view.leader != asked.leader:
            return []
        if self._clock.now_s() - asked.at_s > MAX_QUEUED_S:
            return []
        suspicion = asked.suspicion
        registration = self._context.catalog.registration(suspicion.service_id)
        if registration is None or registration.generation != suspicion.generation:
            return []
        if needs_port_probe(registration):
            plan = port_plan(registration.host, registration.port)
            return [self._ports.probe(plan.target)]
        return [
            self._prober.probe(plan.target)
            for plan in plans_of(registration, self._settings)
            if asked.suspicion.check_id in (None, plan.check_id)
        ]

    async def _send(self, opinions: list[tuple[int, ProbeOpinion]]) -> None:
        """Propose these opinions, in one Opinion command per Suspect command.

        A Suspect has at most ``MAX_ITEMS`` items, so each Opinion fits that limit.
        """
        by_question: dict[int, list[ProbeOpinion]] = {}
        for position, opinion in opinions:
            by_question.setdefault(position, []).append(opinion)
        async with asyncio.TaskGroup() as group:
            for position, items in by_question.items():
                group.create_task(self._propose(position, tuple(items)))

    async def _propose(self, position: int, items: tuple[ProbeOpinion, ...]) -> None:
        command = Opinion(
            items=items,
            replica=self._node_id,
            suspect=position,
            at_ms=self._clock.wall_ms(),
            max_open=self._fitting,
        )
        try:
            await self._context.propose(command)
        except RegistryError as error:
            log.info(
                "Opinion not sent to the leader", reason=error.code, items=len(items)
            )
            return
        for _ in items:
            self._context.observer.observe_opinion("given")
