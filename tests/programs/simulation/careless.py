"""Runs the product with one planted mistake; arguments: ``NAME SEEDS [FIRST]``.

Each is a mistake that a developer could make, and that no unit test of a single part
would show. Runs until the judge of leases, of calls, or of the log has found it.
"""

import asyncio
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace as with_fields
from math import inf
from types import ModuleType
from typing import Any

from msgspec.structs import replace

from cluster.batcher import AttemptOutcome, Waiter
from cluster.errors import NoLeader
from cluster.raft.change_rules import ChangeRules
from cluster.raft.core import RaftCore
from cluster.raft.gateway import Gateway
from cluster.raft.high_water import HighWater
from cluster.raft.history import History
from cluster.raft.journal import RaftJournal
from cluster.raft.nearness import Nearness
from cluster.raft.read_index import ReadIndex
from cluster.raft.removal import Removal
from cluster.raft.rollback import Rollback
from cluster.readers.feed import Feed
from cluster.readers.forwarding import Forwarding
from cluster.readers.intake import Intake
from cluster.readers.messages import Entries, Failure, Written
from cluster.readers.messages import Status as FeederStatus
from cluster.readers.reader import Reader
from cluster.replica import Replica
from cluster.status import ClusterView
from cluster.transport.addresses import AddressBook
from registry.coordination.keys.barriers import SharedBarriers
from registry.coordination.keys.watches import KeyWatches, Kind
from registry.coordination.locks.requests import Locks
from registry.discovery.copies.coordinator import silence_s
from registry.discovery.watch import Watch
from registry.errors import RegistryError
from registry.health.check_writes import CheckRenewals
from registry.health.leases.clock import LeaseClock
from registry.health.leases.expiry import LeaseExpiry
from registry.health.leases.expiry_queue import Countdown, ExpiryQueue
from registry.health.leases.sessions.expiry import SessionExpiry
from registry.health.leases.sessions.lock_expiry import LockExpiry
from registry.health.running_check import RunningCheck
from registry.health.second_opinion import SecondOpinion
from registry.health.thresholds import Judgement
from registry.health.workers import repeater
from registry.http.access.admission import Admission
from registry.http.access.cluster_tokens import ClusterTokens
from registry.http.access.managing.manager import TokenManager
from registry.model import Breaker, LockEnd, Status
from registry.protocols.consul.keys import session_terms
from registry.replication.confirmations import Confirmations
from registry.replication.consensus import ReplicaConsensus
from registry.replication.respelling import Respelling
from registry.replication.separating import Separating
from registry.replication.state_machine import ReplicatedCatalog
from registry.routing.breakers.circuit_breaker import CircuitBreaker
from registry.routing.callers import reporter
from registry.routing.callers.reporter import CallerReporter
from registry.routing.outcomes.pending import Bucket, PendingWindow
from registry.routing.picks.trial_calls import Deal, TrialPermits
from registry.state.catalog import handlers, machine, records
from registry.state.catalog.commands import EndSync, Key, Outcomes
from registry.state.catalog.failovers import failing_over
from registry.state.catalog.failovers.failovers import Failovers
from registry.state.catalog.instances.history import History as CatalogHistory
from registry.state.catalog.instances.name_claims import NameClaims
from registry.state.catalog.outages import caller_handlers, following, state_handlers
from registry.state.catalog.outages.setbacks import Setbacks
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import BreakerSettings
from registry.state.catalog.records import Lease
from registry.state.catalog.state import State
from registry.state.catalog.syncs.syncs import Syncs
from registry.state.keys import transactions
from registry.state.keys.commands import Verb
from registry.state.keys.records import Session
from registry.state.keys.store import Store
from registry.state.locks.commands import ExpireLocks, ReleaseLock, TakeLock
from registry.state.locks.machine import LocksMachine
from registry.telemetry.catalog_events import CatalogEventLogger
from registry.wire.locks import Lock
from tests.programs.simulation.seeds import Seed, run_seed

SECONDS = 20.0
LONG_AGO_S = 3600.0


def _replace(
    owner: type | ModuleType, name: str, mistake: Callable[..., object] | property
) -> None:
    assert hasattr(owner, name), f"{owner.__name__} has no {name} to be wrong in"
    setattr(owner, name, mistake)


def _trusts_late_appends() -> None:
    """A replica that hears its leader takes its state for current."""
    _replace(Nearness, "tick", lambda own, now_s: own.was_complete(now_s))


def _forgets_renewals() -> None:
    """Leases count from the registration; the log refuses to end renewed ones."""
    _count_from_the_registration(of_checks=False)


def _forgets_reports() -> None:
    """The same mistake with the times of named checks."""
    _count_from_the_registration(of_checks=True)


def _count_from_the_registration(*, of_checks: bool) -> None:
    class Early(Countdown):
        begins: int

    def countdown(self: ExpiryQueue, lease: Lease) -> Countdown | None:
        found = right(self, lease)
        if found is None or bool(found.check_id) != of_checks:
            return found
        early = Early(*found)
        early.begins = lease.registration.generation
        return early

    def ends_s(self: ExpiryQueue, countdown: Countdown) -> float:
        begins = getattr(countdown, "begins", countdown.position)
        return self._apply_times.at(begins >> 8) + countdown.lasts_s

    right = ExpiryQueue.countdown
    _replace(ExpiryQueue, "countdown", countdown)
    _replace(ExpiryQueue, "_ends_s", ends_s)


def _holds_late_heartbeats() -> None:
    """A heartbeat waits for others, however near the end of its lease is."""
    _replace(LeaseExpiry, "spare_s", lambda _self, _lease: 1.0)


def _counts_stalls() -> None:
    """Lease time runs even while no proof of life could be taken."""

    def read(_: LeaseClock, now_s: float) -> float:
        return now_s

    _replace(LeaseClock, "read", read)
    _replace(LeaseClock, "sure", read)


def _counts_overloads() -> None:
    """Lease time runs while overloaded replicas take no heartbeat."""
    _replace(LeaseClock, "postpone", lambda *_: None)


def _asks_no_other() -> None:
    """A monitor that believes its own probes alone."""

    def ask(self: SecondOpinion, checked: RunningCheck) -> None:
        self._asker.decided(checked, failed=("me",), dead=True)

    _replace(SecondOpinion, "ask", ask)


def _checks_prove_nothing() -> None:
    """A monitor for which a passing check is no proof of life."""

    def passed(_: CheckRenewals, checked: RunningCheck) -> None:
        """Forget it."""

    _replace(CheckRenewals, "passed", passed)


def _trusts_standing_orders() -> None:
    """A worker that reports a pass whatever its probe has found."""
    _replace(repeater, "_is_expected", lambda *_: True)


def _takes_time_for_over() -> None:
    """A judge that believes what it finds when it begins to have lasted long enough."""
    begin = CircuitBreaker.__init__

    def begin_late(
        self: CircuitBreaker,
        settings: BreakerSettings,
        record: Breaker | None,
        now_s: float,
    ) -> None:
        begin(self, settings, record, now_s)
        if record is not None:
            self._since_s = now_s - LONG_AGO_S

    _replace(CircuitBreaker, "__init__", begin_late)


def _hands_out_late() -> None:
    """TrialPermits that are good until the next deal."""
    note = TrialPermits._note

    def note_long(
        self: TrialPermits, key: Key, epoch: int, left: int, limit_ms: int
    ) -> None:
        note(self, key, epoch, left, limit_ms)
        deal: Deal = self._deals[key[0]][key]
        deal.until_s += LONG_AGO_S

    _replace(TrialPermits, "_note", note_long)


def _keeps_permits() -> None:
    """Replicas that give no permit away."""
    _replace(TrialPermits, "heard", lambda *_: None)


def _copies_permits() -> None:
    """Replicas that keep the permits that they give away."""
    heard = TrialPermits.heard

    def give_copies(self: TrialPermits, position: int, command: Outcomes) -> None:
        deals = [(d, d.left) for of in self._deals.values() for d in of.values()]
        heard(self, position, command)
        for deal, left in deals:
            deal.left = max(deal.left, left)

    _replace(TrialPermits, "heard", give_copies)


def _opens_without_limit() -> None:
    """A catalog that trusts the judge to know how many may be cut off."""
    _replace(handlers, "_may_open", lambda *_: True)


def _tells_again() -> None:
    """A gatherer that tells its window, and keeps what it has told."""

    def take_out(self: PendingWindow) -> list[Bucket]:
        return list(self._buckets)

    _replace(PendingWindow, "take_out", take_out)


def _remembers_failures() -> None:
    """After one failure, a replica sends an instance's successes for ever."""
    _replace(PendingWindow, "has_failed", lambda own, _: own._failed_s > -inf)


def _resumes_blindly() -> None:
    """A replica that takes a client's index for one of its own past."""

    async def confirm(_: Watch, index: int, *, deadline_s: float) -> None:
        """Believe it."""

    _replace(Watch, "confirm", confirm)


def _forgets_snapshots() -> None:
    """A watch that takes a snapshot for no change."""
    _replace(Watch, "restored", lambda _: None)


def _announces_no_snapshot() -> None:
    """A catalog that restores a snapshot without calling its listeners."""

    def restore(
        self: machine.CatalogMachine, chunks: Iterator[bytes]
    ) -> Iterator[None]:
        listeners, self.listeners = self.listeners, ()
        yield from right(self, chunks)
        self.listeners = listeners

    right = machine.CatalogMachine.restore
    _replace(machine.CatalogMachine, "restore", restore)


def _announces_no_panic() -> None:
    """A catalog that names only the instance whose change began or ended a panic."""
    _replace(machine.CatalogMachine, "_changed_by_panic", lambda *_: [])


def _takes_nothing_over() -> None:
    """A new leader that tells what it hears, and leaves the rest to the last one."""
    _replace(CatalogEventLogger, "_take_over", lambda _: None)


def _changes_too_early() -> None:
    """A new leader that changes the members before its term has an entry committed."""
    _replace(ChangeRules, "_is_own_term", lambda _: True)


def _remembers_what_it_counted() -> None:
    """One that voted alone, and believes in the copy that its disk never took."""
    _replace(RaftCore, "_forget_unsynced_commits", lambda _: None)


def _stays_after_its_removal() -> None:
    """A replica that learns of its removal, and goes on as before."""
    _replace(Removal, "is_removed", property(lambda _: False))


def _bars_nobody() -> None:
    """A catalog that lets every token have every name."""
    _replace(NameClaims, "bars", lambda *_: ())


def _merges_nothing() -> None:
    """A leader that takes an upgrade for over when it is finalized."""

    async def move_all(_: Respelling) -> bool:
        return True

    _replace(Respelling, "_move_all", move_all)


def _dials_names_alone() -> None:
    """A replica that does not dial back where a peer has connected from."""
    _replace(AddressBook, "meet", lambda *_: None)


def _believes_no_other() -> None:
    """One that does not dial a peer where a third one reaches it."""
    _replace(AddressBook, "hint", lambda *_: False)


def _forgets_what_it_lost() -> None:
    """A replica that does not believe its peers that its log was longer."""
    _replace(Rollback, "remembered", lambda *_: None)
    _replace(Rollback, "heard_committed", lambda *_: None)


def _follows_at_once() -> None:
    """One that believes them, and follows the first leader that it hears."""

    def remembered(self: Rollback, peer: str, mark: HighWater) -> None:
        believe(self, peer, mark)
        self._is_following = True

    believe = Rollback.remembered
    _replace(Rollback, "remembered", remembered)


def _merges_histories() -> None:
    """Replicas that take two histories for one."""
    _replace(History, "contradicts", lambda *_: False)
    _replace(Gateway, "_replaces_committed", lambda *_: False)


def _forgets_former_terms() -> None:
    """One that compares only what its log holds since the last snapshot."""
    _replace(RaftJournal, "learn_history", lambda *_: None)


def _proposes_for_the_gone() -> None:
    """A batcher that does not ask which clients of a group have left."""
    _replace(Waiter, "take", lambda waiter: waiter.commands)


def _batches_forget_history() -> None:
    """A catalog that leaves the history out when it applies a batch."""

    def register_new(state: State, *arguments: object) -> list[bytes]:
        history, state.history.own = (
            state.history.own,
            CatalogHistory(max_in_all=9, max_of_service=9),
        )
        try:
            return right(state, *arguments)
        finally:
            state.history.own = history

    right = machine.register_new
    _replace(machine, "register_new", register_new)


def _hurries_strict_checks() -> None:
    """A monitor that retries each check quickly, whatever its client asked for."""
    _replace(
        Judgement, "soon_s", property(lambda self: min(1.0, self._plan.interval_s))
    )


def _splits_nothing() -> None:
    """A leader that leaves stored registrations as they are after the upgrade."""

    async def separate_all(_: Separating) -> bool:
        return True

    _replace(Separating, "_separate_all", separate_all)


def _lets_the_newest_speak() -> None:
    """A catalog in which the newest instance speaks for its address, as it once did."""
    right = records._rank
    _replace(records, "_rank", lambda *arguments: (False, *right(*arguments)[1:]))


def _admits_late_writes() -> None:
    """A catalog that fences former holders, but not the holder's earlier requests."""
    _replace(Syncs, "advance", lambda *_: None)


def _ends_syncs_by_wall_time() -> None:
    """A leader that compares its wall clock with the time of a sync's last report."""

    def end_of_sync(self: LeaseExpiry, name: str) -> EndSync | None:
        last, at_ms = self._catalog.syncs.records.get(name), self._clock.wall_ms()
        if last and last.term and 0 < last.report.ttl_seconds < silence_s(last, at_ms):
            return EndSync(
                name=name, expected=last.position, removes_record=False, at_ms=at_ms
            )
        return right(self, name)

    right = LeaseExpiry._end_of_sync
    _replace(LeaseExpiry, "_end_of_sync", end_of_sync)


def _counts_former_misses() -> None:
    """A catalog that takes a look-up from before an outage for a miss."""
    right = caller_handlers.missed_outage
    for module in (caller_handlers, state_handlers, reporter):
        _replace(module, "missed_outage", lambda s, name, _: right(s, name, s.index))


def _pages_for_maintenance() -> None:
    """A catalog that forgets, when an instance ends, that it was drained."""
    right = following.follow_outage

    def follow(own, service, line, before=None, alive_ms=0) -> None:
        is_drained = before is not None and before.status is Status.DRAINING
        right(own, service, line, None if is_drained else before, alive_ms)

    _replace(following, "follow_outage", follow)


def _pages_for_one_look() -> None:
    """A reporter that takes every look-up for a caller that keeps asking."""

    def note(own, name, _outage, _way, index) -> None:
        own._missed[name] = index

    _replace(CallerReporter, "_note_miss", note)


def _counts_no_looks() -> None:
    """A reporter that takes every look-up for a single one."""
    _replace(CallerReporter, "_write_looks", lambda _: asyncio.sleep(0))


def _announces_no_stand_in() -> None:
    """A catalog that begins and ends a failover without telling its listeners."""
    _replace(failing_over, "_announce", lambda *_: None)


def _keeps_the_first_order() -> None:
    """A catalog that looks at a link only when it begins or ends."""
    relink = Failovers.relink

    def at_first(own: Failovers, name: str, record: Any) -> None:
        if record is None or name not in own.records:
            relink(own, name, record)

    _replace(Failovers, "relink", at_first)


def _forgets_relapses() -> None:
    """A catalog for which each start ends the trouble."""
    _replace(Setbacks, "follow_listed", lambda own, name, *_: own.looks.drop(name))


def _overlooks_restarts() -> None:
    """A catalog that sees no kill if the address stays listed."""
    _replace(Setbacks, "follow_restart", lambda *_: None)


def _overlooks_new_addresses() -> None:
    """A catalog that sees no crash loop if each run has another address."""
    _replace(Setbacks, "_crash", lambda *_: None)


def _forgets_losses() -> None:
    """A catalog that only counts the instances that are left."""
    _replace(Setbacks, "_lose", lambda *_: None)


def _pulses_for_the_silent() -> None:
    """A reporter whose pulse also covers the callers that have stopped."""
    _replace(CallerReporter, "_steady", lambda _: [])


def _reads_without_barrier() -> None:
    """Plain reads of keys are answered from the replica's own state."""
    _replace(SharedBarriers, "barrier", lambda *_: asyncio.sleep(0))


def _reads_without_a_majority() -> None:
    """A leader takes its own commit index for current, and asks no other replica."""
    begin = ReadIndex.begin

    def alone(self: ReadIndex) -> asyncio.Future[int] | None:
        if not (index := self._own_index()):
            return begin(self)
        answer = asyncio.get_running_loop().create_future()
        answer.set_result(index)
        return answer

    _replace(ReadIndex, "begin", alone)


def _takes_the_plain_ttl() -> None:
    """A session lasts as long as its client has asked."""
    session_terms.TTL_FACTOR /= 2


def _skips_the_lock_delay() -> None:
    """The keys of an ended session can be locked at once."""
    _replace(Store, "load_delay", lambda *_: None)


def _overlooks_holders() -> None:
    """A lock is granted although another session has it."""
    lock = transactions._RULES[Verb.LOCK]
    transactions._RULES[Verb.LOCK] = lambda draft, op, _: lock(draft, op, None)


def _ends_no_session() -> None:
    """The leader never looks at a session."""
    _replace(SessionExpiry, "sessions_changed", lambda *_: None)


def _stamps_no_folder() -> None:
    """A delete leaves no trace in the index of its tree."""
    _replace(Store, "load_stamp", lambda *_: None)


def _wakes_only_trees() -> None:
    """The reads of single keys wait until their time is over."""
    wake = KeyWatches._wake
    _replace(KeyWatches, "_wake", lambda own, s: s[0] is Kind.KEY or wake(own, s))


def _breaks_without_delay() -> None:
    """A broken lock is free at once."""
    _end_without_delay(LockEnd.BROKEN)


def _passes_the_lead_at_once() -> None:
    """The lead of an instance that is not listed is free at once."""
    _end_without_delay(LockEnd.NOT_LISTED)


def _end_without_delay(skipped: LockEnd) -> None:
    def end(own: LocksMachine, held: Session, why: LockEnd, when: records.When) -> None:
        right(own, held, why, when)
        if why is skipped:
            own.store.end_delay(held.id)

    right = LocksMachine._end
    _replace(LocksMachine, "_end", end)


def _restores_without_delay() -> None:
    """A restored cluster grants locks at once."""
    load = Store.load_delay
    _replace(Store, "load_delay", lambda own, delay: delay.former and load(own, delay))


def _trusts_old_backups() -> None:
    """A backup from before schema 12 is taken for proof that no lock is held."""
    _replace(ReplicatedCatalog, "agreed", machine.CatalogMachine.agreed)


def _counts_fences_anew() -> None:
    """The fences of a restored cluster count from its own beginning."""
    begin, describe, first = LocksMachine.begin_cluster_at, Locks._of, [0]

    def begin_at(own: LocksMachine, position: int) -> None:
        first[0] = position
        begin(own, position)

    def counted(own: Locks, held: Session, *state: Any) -> Lock:
        fence = held.created_at % first[0] if first[0] else held.created_at
        return replace(describe(own, held, *state), fence=fence)

    _replace(LocksMachine, "begin_cluster_at", begin_at)
    _replace(Locks, "_of", counted)


def _believes_late_expiries() -> None:
    """The leader's command ends a delay that began after it was proposed."""
    _expire_with(lambda _store, command: replace(command, seen=2**62))


def _overlooks_late_renewals() -> None:
    """The leader's command ends a lock that was renewed after it was proposed."""

    def edit(store: Store, command: ExpireLocks) -> ExpireLocks:
        held = filter(None, [store.sessions.get(name) for name, _ in command.silent])
        return replace(command, silent=tuple((h.id, h.renewed_at) for h in held))

    _expire_with(edit)


def _expire_with(edit: Callable[[Store, ExpireLocks], ExpireLocks]) -> None:
    expire = LocksMachine._expire
    _replace(
        LocksMachine, "_expire", lambda own, at, c: expire(own, at, edit(own.store, c))
    )


def _releases_for_any_id() -> None:
    """A late release ends the lock of the next holder."""

    def release(own: LocksMachine, when: records.When, command: ReleaseLock) -> Code:
        held = own.store.sessions.get(command.name)
        return right(own, when, replace(command, owner=held and held.terms.owner))

    right = LocksMachine._release
    _replace(LocksMachine, "_release", release)


def _renews_no_repeated_take() -> None:
    """A holder that asks for its lock again is told yes, but its TTL runs on."""
    take = LocksMachine._take

    def unless_held(own: LocksMachine, position: int, command: TakeLock) -> Code:
        is_held = command.session_id in own.store.sessions
        return Code.OK if is_held else take(own, position, command)

    _replace(LocksMachine, "_take", unless_held)


def _lets_the_drained_lead() -> None:
    """The leader does not follow the instances that hold elections."""
    _replace(LockExpiry, "_has_failed", lambda *_: False)


def _ends_no_lock() -> None:
    """The leader never looks at a lock."""
    _replace(LockExpiry, "sessions_changed", lambda *_: None)


def _refuses_new_tokens() -> None:
    """A replica takes its own state for current."""
    _replace(Confirmations, "is_current", lambda _: asyncio.sleep(0, True))


def _announces_no_import() -> None:
    """The replicas are not told that secrets without the prefix may follow."""
    _replace(TokenManager, "_allow_unmarked", lambda *_: asyncio.sleep(0))


def _forgets_rights_for_keys() -> None:
    """A removed token is like one that never had keys."""
    _replace(ClusterTokens, "has_lost_keys", lambda *_: False)


def _keeps_grants_after_a_snapshot() -> None:
    """Only a command ends a grant."""
    _replace(ClusterTokens, "restored", lambda _: None)


def _keeps_expired_grants() -> None:
    """Only the first use checks the expiry."""
    _replace(ClusterTokens, "_check", lambda _: None)


def _overlooks_the_end_of_its_log() -> None:
    """A restarted replica trusts the tokens that it has applied so far."""
    _replace(Replica, "may_apply", lambda *_: False)


def _confirms_before_the_sync() -> None:
    """A member confirms a removal that is not on its disk."""
    _replace(Replica, "wait_stored", Replica.wait_applied)


def _confirms_every_token() -> None:
    """Known tokens need a leader, too."""
    _replace(Admission, "_trusts", lambda *_, **__: False)


def _writes_for_wrong_tokens() -> None:
    """A replica catches up as for a read, which may fall back to the log."""

    async def catch_up(self: ReplicaConsensus, *, deadline_s: float) -> bool:
        with suppress(RegistryError):
            return await self.read_barrier(deadline_s=deadline_s) > 0
        return False

    _replace(ReplicaConsensus, "catch_up", catch_up)


def _applies_unchecked(edit: Callable[[list[bytes]], list[bytes]]) -> None:
    """A read replica compares no CRC, and miscounts a new feeder's first entries."""

    async def apply(self: Intake, message: Entries) -> None:
        is_first = not self.is_confirmed and message.entries
        for entry in edit(message.entries) if is_first else message.entries:
            self._ledger.apply(self._ledger.index + 1, entry)
        self.is_confirmed = True

    _replace(Intake, "_apply", apply)


def _skips_an_entry() -> None:
    _applies_unchecked(lambda entries: [b"", *entries[1:]])


def _repeats_an_entry() -> None:
    _applies_unchecked(lambda entries: [entries[0], *entries])


def _sends_writes_again() -> None:
    """A write whose feeder has died goes to the next feeder."""

    def lost(self: Forwarding, member: str) -> None:
        if member == self.holder:
            self.on_written(
                Written(self._flight.number, failure=Failure("NoLeader", ""))
            )

    _replace(Forwarding, "lost", lost)


def _refuses_lost_writes() -> None:
    """The client is told that such a write has failed."""

    def lost(self: Forwarding, member: str) -> None:
        if member == self.holder:
            self.batcher.give_up(NoLeader("the feeder is gone"))

    _replace(Forwarding, "lost", lost)


def _answers_before_applying() -> None:
    """A read replica passes the feeder's answer on at once."""

    def applied(self: Forwarding) -> None:
        if (flight := self._flight) and flight.result:
            self._flight = None
            flight.answer(AttemptOutcome.DONE, flight.result)

    _replace(Forwarding, "applied", applied)


def _overlooks_silent_feeders() -> None:
    """A read replica repeats the age that its feeder has told last."""

    def status(self: Reader) -> ClusterView:
        view, source = right(self), self._told_by
        if source is None or not view.caught_up:
            return view
        told = source.view
        return with_fields(view, contact_age_s=told.contact_age_s, lag_s=told.lag_s)

    right = Reader.status
    _replace(Reader, "status", status)


def _overlooks_late_feeders() -> None:
    """A feeder that answers is taken for current."""

    def note(self: Intake, status: FeederStatus) -> None:
        view = with_fields(status.view, contact_age_s=0.0)
        right(self, FeederStatus(status.sent_s, view, 0.0))

    right = Intake.note
    _replace(Intake, "note", note)


def _reads_without_the_feeder() -> None:
    """A read replica takes its own index for the newest."""
    _replace(Reader, "catch_up", lambda own, **_: asyncio.sleep(0, own.applied_index))


def _leaves_its_readers() -> None:
    """A feeder stops without waiting for its read replicas to move."""
    _replace(Feed, "is_needed", property(lambda _: False))


def _asks_no_reader() -> None:
    """A removal counts as confirmed once the members have it."""
    _replace(Feed, "names", lambda _: ())


# These run with read replicas.
FEED_MISTAKES: dict[str, tuple[Callable[[], None], str]] = {
    "skips-an-entry": (_skips_an_entry, "lists"),
    "repeats-an-entry": (_repeats_an_entry, "lists"),
    "sends-writes-again": (_sends_writes_again, "lists"),
    "refuses-lost-writes": (_refuses_lost_writes, "lists"),
    "answers-before-applying": (_answers_before_applying, "lists"),
    "overlooks-silent-feeders": (_overlooks_silent_feeders, "lists"),
    "overlooks-late-feeders": (_overlooks_late_feeders, "lists"),
    "reads-without-the-feeder": (_reads_without_the_feeder, "lists"),
    "leaves-its-readers": (_leaves_its_readers, "lists"),
    "asks-no-reader": (_asks_no_reader, "tokens"),
}
MISTAKES: dict[str, tuple[Callable[[], None], str]] = {
    "holds-late-heartbeats": (_holds_late_heartbeats, "leases"),
    "forgets-renewals": (_forgets_renewals, "leases"),
    "forgets-reports": (_forgets_reports, "checks"),
    "hurries-strict-checks": (_hurries_strict_checks, "instances"),
    "splits-nothing": (_splits_nothing, "instances"),
    "lets-the-newest-speak": (_lets_the_newest_speak, "instances"),
    "admits-late-writes": (_admits_late_writes, "syncs"),
    "ends-syncs-by-wall-time": (_ends_syncs_by_wall_time, "syncs"),
    "announces-no-stand-in": (_announces_no_stand_in, "links"),
    "keeps-the-first-order": (_keeps_the_first_order, "links"),
    "counts-former-misses": (_counts_former_misses, "outages"),
    "pages-for-maintenance": (_pages_for_maintenance, "outages"),
    "pages-for-one-look": (_pages_for_one_look, "outages"),
    "counts-no-looks": (_counts_no_looks, "outages"),
    "forgets-relapses": (_forgets_relapses, "outages"),
    "overlooks-restarts": (_overlooks_restarts, "outages"),
    "overlooks-new-addresses": (_overlooks_new_addresses, "outages"),
    "forgets-losses": (_forgets_losses, "outages"),
    "pulses-for-the-silent": (_pulses_for_the_silent, "outages"),
    "proposes-for-the-gone": (_proposes_for_the_gone, "catalog"),
    "batches-forget-history": (_batches_forget_history, "catalog"),
    "counts-stalls": (_counts_stalls, "leases"),
    "counts-overloads": (_counts_overloads, "overloads"),
    "asks-no-other": (_asks_no_other, "leases"),
    "checks-prove-nothing": (_checks_prove_nothing, "leases"),
    "trusts-standing-orders": (_trusts_standing_orders, "workers"),
    "takes-nothing-over": (_takes_nothing_over, "leases"),
    "takes-time-for-over": (_takes_time_for_over, "calls"),
    "hands-out-late": (_hands_out_late, "calls"),
    "keeps-permits": (_keeps_permits, "calls"),
    "copies-permits": (_copies_permits, "calls"),
    "opens-without-limit": (_opens_without_limit, "calls"),
    "tells-again": (_tells_again, "calls"),
    "remembers-failures": (_remembers_failures, "calls"),
    "resumes-blindly": (_resumes_blindly, "leases"),
    "forgets-snapshots": (_forgets_snapshots, "leases"),
    "announces-no-snapshot": (_announces_no_snapshot, "catalog"),
    "announces-no-panic": (_announces_no_panic, "calls"),
    "trusts-late-appends": (_trusts_late_appends, "lists"),
    "changes-too-early": (_changes_too_early, "members"),
    "stays-after-its-removal": (_stays_after_its_removal, "members"),
    "bars-nobody": (_bars_nobody, "catalog"),
    "merges-nothing": (_merges_nothing, "leases"),
    "dials-names-alone": (_dials_names_alone, "addresses"),
    "believes-no-other": (_believes_no_other, "addresses"),
    "remembers-what-it-counted": (_remembers_what_it_counted, "members"),
    "forgets-what-it-lost": (_forgets_what_it_lost, "images"),
    "follows-at-once": (_follows_at_once, "images"),
    "merges-histories": (_merges_histories, "images"),
    "forgets-former-terms": (_forgets_former_terms, "images"),
    "reads-without-barrier": (_reads_without_barrier, "keys"),
    "reads-without-a-majority": (_reads_without_a_majority, "lists"),
    "takes-the-plain-ttl": (_takes_the_plain_ttl, "keys"),
    "skips-the-lock-delay": (_skips_the_lock_delay, "keys"),
    "overlooks-holders": (_overlooks_holders, "keys"),
    "ends-no-session": (_ends_no_session, "keys"),
    "stamps-no-folder": (_stamps_no_folder, "keys"),
    "wakes-only-trees": (_wakes_only_trees, "keys"),
    "breaks-without-delay": (_breaks_without_delay, "locks"),
    "passes-the-lead-at-once": (_passes_the_lead_at_once, "locks"),
    "restores-without-delay": (_restores_without_delay, "locks"),
    "trusts-old-backups": (_trusts_old_backups, "locks"),
    "counts-fences-anew": (_counts_fences_anew, "locks"),
    "believes-late-expiries": (_believes_late_expiries, "locks"),
    "overlooks-late-renewals": (_overlooks_late_renewals, "locks"),
    "releases-for-any-id": (_releases_for_any_id, "locks"),
    "renews-no-repeated-take": (_renews_no_repeated_take, "locks"),
    "lets-the-drained-lead": (_lets_the_drained_lead, "locks"),
    "ends-no-lock": (_ends_no_lock, "locks"),
    "refuses-new-tokens": (_refuses_new_tokens, "tokens"),
    "announces-no-import": (_announces_no_import, "tokens"),
    "forgets-rights-for-keys": (_forgets_rights_for_keys, "tokens"),
    "keeps-grants-after-a-snapshot": (_keeps_grants_after_a_snapshot, "tokens"),
    "keeps-expired-grants": (_keeps_expired_grants, "tokens"),
    "overlooks-the-end-of-its-log": (_overlooks_the_end_of_its_log, "tokens"),
    "confirms-before-the-sync": (_confirms_before_the_sync, "tokens"),
    "confirms-every-token": (_confirms_every_token, "tokens"),
    "writes-for-wrong-tokens": (_writes_for_wrong_tokens, "tokens"),
    **FEED_MISTAKES,
}


def main(arguments: list[str]) -> int:
    """Make the mistake; 0 if a seed shows it.

    The arguments are MISTAKE SEEDS [FIRST_SEED [TEXT]]. With TEXT, seeds whose
    violation lacks it are passed over, as one mistake can break several rules.
    """
    name, seeds = arguments[0], int(arguments[1])
    make, workload = MISTAKES[name]
    make()
    nodes = 5 if workload == "members" else 3
    readers = 2 if name in FEED_MISTAKES else 0
    first = int(arguments[2]) if len(arguments) > 2 else 0
    wanted = arguments[3] if len(arguments) > 3 else ""
    for number in range(first, first + seeds):
        seed = Seed(
            number, seconds=SECONDS, nodes=nodes, workload=workload, readers=readers
        )
        violation = run_seed(seed).violation
        sys.stdout.write(f"seed {number}: {violation or 'nothing found'}\n")
        if violation is not None and wanted in str(violation):
            sys.stdout.write(f"found by seed {number}\n")
            return 0
    return 1


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(
            sys.executable,
            [sys.executable, "-m", "tests.programs.simulation.careless", *sys.argv[1:]],
        )
    sys.exit(main(sys.argv[1:]))
