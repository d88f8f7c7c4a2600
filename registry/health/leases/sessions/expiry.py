"""A leader task that ends sessions and their lock-delays.

A *lock-delay* is the time after a session's end during which its keys cannot be locked
again. Sessions and lock-delays are timed by the lease clock, which stops during an
outage of the registry. So an outage never makes them end early (invariant I4 in
docs/internals/architecture.md).

Unlike a registration, a session is never revived after it has expired, renewed by a
check, or kept alive because many expire at once. A session can be *tied* to instances
or checks, and then also ends when one of them fails. Ending late is always safe, so a
command that fails is simply retried.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

import structlog

from registry.errors import RegistryError
from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.deadlines import Deadlines
from registry.model import CheckState, Status
from registry.replication.context import ReplicaContext
from registry.replication.supervise import supervise
from registry.state.catalog.commands import InstanceKey
from registry.state.catalog.instances.named_checks import shown_status
from registry.state.catalog.machine import Listener
from registry.state.catalog.records import POSITION_BITS, instance_key
from registry.state.catalog.views import Catalog
from registry.state.keys.commands import ExpireSessions
from registry.state.keys.machine import KeysListener, KeysMachine
from registry.state.keys.records import Session, Tie
from registry.support.names.remote_names import is_remote

EACH_S = 0.05
RETRY_S = 0.25
DEADLINE_S = 1.0
# The most sessions and lock-delays that one command ends.
MAX_ITEMS = 200
# No more sessions are added to a command once the command frees this many keys.
# Applying the command takes 10 to 20 µs per key.
ENOUGH_KEYS = 1_000

log = structlog.get_logger()

# Pairs of (session id, log position of the last renewal that the leader saw).
LastRenewals = tuple[tuple[str, int], ...]


def is_intact(catalog: Catalog, tie: Tie) -> bool:
    """True while the registration or check that a session is tied to is healthy."""
    if tie.listed_in:
        return catalog.lists(tie.listed_in, tie.service_id)
    lease = catalog.lease(tie.service_id)
    if lease is None or lease.expired or is_remote(tie.service_id):
        return False
    registration, results = lease.registration, catalog.results.of(tie.service_id)
    slot = catalog.instances.slot_of(registration)
    status = shown_status(slot, registration, results)[0] if results else slot.status
    if not tie.check_id:
        return status is Status.HEALTHY
    states = [result.state for result in results if result.check_id == tie.check_id]
    # If the service has reported itself healthy, that overrides its failing probes.
    return bool(states) and (
        status is Status.HEALTHY or CheckState.FAILING not in states
    )


class SessionExpiry(Listener, KeysListener):
    """Ends the sessions that were not renewed, or whose checks have failed.

    ``now_s`` reads the lease clock, which stops during an outage. It must leave out
    recent time that may still turn out to be part of an outage.
    """

    _NAME = "sessions"

    def __init__(
        self,
        context: ReplicaContext,
        apply_times: ApplyTimes,
        now_s: Callable[[], float],
    ) -> None:
        self._context = context
        self._keys = self._machine()
        self._apply_times = apply_times
        self._now_s = now_s
        self._lane = context.pacer.lane(f"expiry of {self._NAME}")
        self._has_changes = asyncio.Event()
        # How many sessions this replica has ended, by cause.
        self.ended = {"not_renewed": 0, "check_failed": 0}
        self._reset(is_leading=False)
        context.listen(self)
        self._keys.listen(self)

    def _machine(self) -> KeysMachine:
        return self._context.keys

    def _command(
        self, silent: LastRenewals, failed: tuple[str, ...], delays: tuple[str, ...]
    ) -> ExpireSessions:
        return ExpireSessions(silent=silent, failed=failed, delays=delays)

    def _note_end(self, session: Session, *, has_failed: bool) -> None:
        cause = "check_failed" if has_failed else "not_renewed"
        self.ended[cause] += 1
        log.info("Session ended", name=session.terms.name, cause=cause)

    def _reset(self, *, is_leading: bool) -> None:
        self._is_leading = is_leading
        # The sessions that have changed and must be examined again.
        self._changed: dict[str, None] = {}
        self._deadlines: Deadlines[str] = Deadlines()
        # ``_tied`` maps an instance to the sessions that are tied to it. ``_instances``
        # maps a session to the instances that it is tied to.
        self._tied: dict[InstanceKey, dict[str, None]] = {}
        self._instances: dict[str, list[InstanceKey]] = {}

    def restored(self) -> None:
        """Do nothing: only followers load snapshots, and they keep no deadlines."""

    keys_restored = restored

    def sessions_changed(self, session_ids: list[str]) -> None:
        if self._is_leading:
            self._changed.update(dict.fromkeys(session_ids))
            self._has_changes.set()

    def instances_changed(self, keys: list[InstanceKey]) -> None:
        for key in keys if self._tied else ():
            if key in self._tied:
                self.sessions_changed(list(self._tied[key]))

    async def run(self) -> None:
        """End sessions and lock-delays until cancelled."""
        await supervise(self._lead, name=self._NAME, observer=self._context.observer)

    async def _lead(self) -> None:
        self._reset(is_leading=True)
        try:
            store = self._keys.store
            self.sessions_changed([*store.sessions, *store.delays])
            while True:
                if not self._deadlines:
                    await self._has_changes.wait()
                self._has_changes.clear()
                changed, self._changed = self._changed, {}
                async for session_id in self._lane.paced(changed):
                    self._enter(session_id)
                # Propose only one command per iteration, so that changes of sessions
                # are still processed while many sessions are due.
                if due := self._deadlines.pop_due(self._now_s(), MAX_ITEMS):
                    await self._end(due)
                    await self._lane.pause()
                else:
                    await asyncio.sleep(EACH_S)
        finally:
            self._reset(is_leading=False)

    def _enter(self, session_id: str, not_before_s: float = float("-inf")) -> None:
        """Schedule the end of a session, or of the lock-delay that follows it.

        Also record in ``_tied`` which instances the session depends on.
        """
        for key in self._instances.pop(session_id, ()):
            del self._tied[key][session_id]
            if not self._tied[key]:
                del self._tied[key]
        session = self._keys.store.sessions.get(session_id)
        if session is not None and session.terms.ties:
            find = self._context.catalog.registration
            found = filter(None, [find(tie.service_id) for tie in session.terms.ties])
            keys = self._instances[session_id] = [
                *dict.fromkeys(map(instance_key, found))
            ]
            for key in keys:
                self._tied.setdefault(key, {})[session_id] = None
        if (ends_s := self._ends_s(session_id)) is None:
            self._deadlines.drop(session_id)
        else:
            self._deadlines.put(session_id, max(ends_s, not_before_s))

    def _ends_s(self, session_id: str) -> float | None:
        """Return when a session or its lock-delay is over; None if no time is set."""
        store, at = self._keys.store, self._apply_times.at
        if (delay := store.delays.get(session_id)) is not None:
            return at(delay.ended_at >> POSITION_BITS) + delay.lasts_s
        if (session := store.sessions.get(session_id)) is None:
            return None
        if self._has_failed(session):
            return float("-inf")
        lasts_s = session.terms.lasts_s
        return at(session.renewed_at >> POSITION_BITS) + lasts_s if lasts_s else None

    def _has_failed(self, session: Session) -> bool:
        catalog = self._context.catalog
        return not all(is_intact(catalog, tie) for tie in session.terms.ties)

    async def _end(self, due: list[str]) -> None:
        """End the due sessions and lock-delays, as many as fit in one command.

        Sessions that were renewed meanwhile are skipped.
        """
        store, now_s = self._keys.store, self._now_s()
        silent, failed, delays = [], [], []
        ending: list[Session] = []
        room = ENOUGH_KEYS
        for session_id in due:
            ends_s = self._ends_s(session_id)
            if ends_s is None or ends_s > now_s or room <= 0:
                self._enter(session_id)
            elif (session := store.sessions.get(session_id)) is None:
                delays.append(session_id)
                room -= len(store.delays[session_id].keys)
            else:
                if self._has_failed(session):
                    failed.append(session_id)
                else:
                    silent.append((session_id, session.renewed_at))
                ending.append(session)
                room -= len(store.held.get(session_id, ()))
        if not ending and not delays:
            return
        command = self._command(tuple(silent), tuple(failed), tuple(delays))
        with suppress(RegistryError):
            await self._context.propose(command, DEADLINE_S)
        for session in ending:
            present = store.sessions.get(session.id)
            if present is None or present.created_at != session.created_at:
                self._note_end(session, has_failed=session.id in failed)
        retry_s = self._now_s() + RETRY_S
        for session_id in (*delays, *[session.id for session in ending]):
            self._enter(session_id, retry_s)
