"""Takes, renews, releases and breaks locks for clients, and describes them.

After a release, many waiters may ask for the lock. A replica proposes only one of these
requests at a time, and refuses the others from its own state. So a handover costs one
log entry for the release, and at most one more per replica.

Requests to take a lock wait in a queue. Renewals and releases bypass that queue, so
many waiters cannot delay them.
"""

import asyncio
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from typing import Literal

from msgspec.structs import replace

from registry.coordination.keys.barriers import SharedBarriers
from registry.errors import (
    ClientGone,
    InternalRefusal,
    InvalidField,
    LockDelayed,
    LockHeld,
    LockNotHeld,
    NoLeader,
    NotListed,
    OutcomeUnknown,
    Overloaded,
    RegistryError,
    TooManyLocks,
)
from registry.limits.quotas.shared_limits import Limit, Thing
from registry.model import LockEnd, ServiceId
from registry.replication.command_groups import CommandGroups
from registry.replication.context import ReplicaContext
from registry.replication.write_queue import WriteQueue
from registry.state.catalog.causes.cause_kinds import is_unlisted
from registry.state.catalog.instances.elections import claimant
from registry.state.catalog.instances.name_claims import permissions_that_matter
from registry.state.catalog.outcomes import Code
from registry.state.keys.records import Session, Terms, Tie
from registry.state.locks.commands import BreakLock, ReleaseLock, RenewLock, TakeLock
from registry.state.locks.limits import MAX_TTL_S, elected_service
from registry.support.names.addresses import host_port
from registry.wire.locks import Lock

# When a version is rolled back, its instances are taken off the list. Such an instance
# waits this long before it tries to become its service's leader, which gives the other
# candidates a head start.
HEAD_START_S = 0.5

# For each way in which a holder can lose a lock, the words that describe it in
# messages. They complete a sentence that begins with "the lock" or "the lead".
ENDS = {
    LockEnd.RELEASED: "was released",
    LockEnd.NOT_RENEWED: "was not renewed in time",
    LockEnd.NOT_LISTED: "has ended, as its instance is no longer listed",
    LockEnd.BROKEN: "was broken by an administrator",
    LockEnd.RESTORED: "has ended, as the cluster was restored",
}


@dataclass(frozen=True, slots=True)
class Contender:
    """A client that wants or holds a lock, under an id of its own choice."""

    lock: str
    # The id that the client has chosen. It never contains a slash, because ``owner``
    # uses the slash as a separator.
    id: str
    # The name of the client's token. Empty if the cluster uses no tokens.
    client: str = ""

    @property
    def owner(self) -> str:
        """The token's name plus the contender's id.

        This way, the ids of contenders with different tokens never clash.
        """
        return f"{self.client}/{self.id}"


def _never() -> bool:
    return False


class Locks:
    """Takes, renews, releases and breaks locks for clients.

    Each method that changes a lock raises the same errors as ``Proposals.propose``.
    """

    def __init__(self, context: ReplicaContext, barriers: SharedBarriers) -> None:
        self._context = context
        self._locks = context.locks
        self._barriers = barriers
        self._urgent = CommandGroups(context.proposals)
        has_leader = context.proposals.has_leader
        queue = WriteQueue(context.clock, has_leader, unit="requests for locks")
        self._queued = CommandGroups(context.proposals, queue)
        # The locks for which this replica is proposing a ``TakeLock`` right now, by
        # name. The event is set when the proposal ends. Other requests for the same
        # lock wait until then.
        self._taking: dict[str, asyncio.Event] = {}

    def describe(self, name: str) -> Lock:
        """Return a lock's current state on this replica."""
        if (held := self._locks.store.sessions.get(name)) is not None:
            return self._of(held, "held")
        if (delay := self._locks.delay_of(name)) is None:
            return Lock(name=name, state="free")
        if delay.former is None:
            return Lock(name=name, state="delayed", reason=LockEnd(delay.cause))
        return self._of(delay.former, "delayed", LockEnd(delay.cause))

    async def take(
        self,
        contender: Contender,
        *,
        ttl_s: float,
        holder: str,
        service_id: str = "",
        address: str = "",
        permissions: tuple[str, ...] | None = None,
        deadline_s: float,
        is_abandoned: Callable[[], bool] = _never,
        permit: Callable[[], object] = _never,
        user: str = "",
    ) -> Lock:
        """Take a lock, or renew it if the contender holds it already.

        Fails if another client holds the lock. ``permit`` is called before each
        attempt. It raises an error if the contender has lost its permission while
        waiting.

        If the lock is a service's election, these arguments apply:

        - ``service_id`` is required. It identifies the instance that wants to lead.
        - ``permissions`` are those of the client's token, as for a registration.
        - ``holder`` may be empty, and then defaults to the instance's address.
        - If ``address`` is given, ``service_id`` must be registered at that address. We
          check this because two processes may use the same id.
        """
        name, clock, quotas = contender.lock, self._context.clock, self._context.quotas
        service = elected_service(name)
        ties = (Tie(ServiceId(service_id), listed_in=service),) if service else ()
        # True once this replica has applied every write acknowledged before this
        # request.
        is_current = False
        has_waited, thing = False, Thing("locks", name)
        while (left_s := deadline_s - clock.now_s()) > 0:
            permit()
            if (ahead := self._taking.get(name)) is not None:
                with suppress(TimeoutError):
                    async with asyncio.timeout(left_s):
                        await ahead.wait()
                continue
            shown = holder or self._address(service_id)
            command = TakeLock(
                session_id=name,
                terms=Terms(ttl_s, ties=ties, owner=contender.owner, name=shown),
                at_ms=clock.wall_ms(),
                rights=permissions
                and permissions_that_matter(permissions, claimant(service)),
            )
            obstacle = self._obstacle(command, holder)
            if obstacle is Code.TOO_MANY_SESSIONS and quotas.may_use_reserve(
                Limit.LOCKS, user, thing
            ):
                command = replace(command, uses_reserve=True)
                obstacle = self._obstacle(command, holder)
            if obstacle is None and not self._elsewhere(service_id, address):
                instance = self._context.catalog.instance(service_id)
                if instance and is_unlisted(instance) and not has_waited:
                    await asyncio.sleep(HEAD_START_S)
                    has_waited = True
                    continue
                # Only a new lock must pass the memory quota. An election, or a repeated
                # request for a lock that this client holds already, is allowed even if
                # the replica's memory is full.
                adds = not service and self._held_by(contender) is None
                with quotas.growing(user, thing, len(name)) if adds else nullcontext():
                    is_done = await self._propose_alone(
                        command, deadline_s, is_abandoned
                    )
                held = self._held_by(contender)
                is_done = is_done and not self._elsewhere(service_id, address)
                if is_done and held and holder in ("", held.holder):
                    return held
            elif is_current:
                if obstacle is None:
                    raise NotListed(self._elsewhere(service_id, address))
                raise self._refusal(obstacle, command)
            # Do not refuse yet, because this replica's state may be outdated: the lock
            # may have been released by a log entry that is not applied here yet. So
            # catch up with the log, and try again.
            else:
                await self._barriers.barrier(deadline_s)
            is_current = True
        if not self._context.proposals.has_leader():
            raise NoLeader("the cluster has no leader now, so no lock is granted")
        raise Overloaded("other requests for this lock have used up the deadline")

    async def renew(self, contender: Contender, deadline_s: float) -> Lock:
        """Restart the TTL of a lock. Raises LockNotHeld."""
        command = RenewLock(session_id=contender.lock, client=contender.owner)
        is_done = await self._propose(command, deadline_s)
        if not is_done or (held := self._held_by(contender)) is None:
            raise self._not_held(contender)
        return held

    async def release(self, contender: Contender, deadline_s: float) -> None:
        """Release a lock, so that it can be taken at once. Raises LockNotHeld."""
        at_ms = self._context.clock.wall_ms()
        command = ReleaseLock(name=contender.lock, owner=contender.owner, at_ms=at_ms)
        if not await self._propose(command, deadline_s):
            raise self._not_held(contender)

    async def break_lock(self, name: str, fence: int, deadline_s: float) -> None:
        """Take the lock away from the holder that has this fence.

        Raises LockNotHeld.
        """
        command = BreakLock(name=name, fence=fence, at_ms=self._context.clock.wall_ms())
        if not await self._propose(command, deadline_s):
            held = self._locks.store.sessions.get(name)
            now = f"has the fence {held.created_at}" if held else "has no holder"
            raise LockNotHeld(f"{name} {now}, so nothing was broken")

    async def _propose(
        self,
        command: TakeLock | RenewLock | ReleaseLock | BreakLock,
        deadline_s: float,
        is_abandoned: Callable[[], bool] = _never,
    ) -> bool:
        """Propose a command, and return True if it took effect."""
        groups = self._queued if isinstance(command, TakeLock) else self._urgent
        answer, place = groups.add(command, is_abandoned, deadline_s)
        try:
            _, failed = await answer
        except OutcomeUnknown as unknown:
            # Tell the client that it may safely retry. Each command names the holder
            # that it is meant for, by the contender's id or by the fence. So a repeated
            # command cannot affect a later holder of the lock.
            unknown.retry_safe = True
            raise
        if (code := failed.get(place, Code.OK)) is None:
            raise ClientGone("its client left while the request waited for a leader")
        if code is Code.INTERNAL_REFUSAL:
            raise InternalRefusal("the change of the lock was refused")
        return code is Code.OK

    async def _propose_alone(
        self, command: TakeLock, deadline_s: float, is_abandoned: Callable[[], bool]
    ) -> bool:
        self._taking[command.session_id] = asyncio.Event()
        try:
            return await self._propose(command, deadline_s, is_abandoned)
        finally:
            self._taking.pop(command.session_id).set()

    def _obstacle(self, command: TakeLock, holder: str) -> Code | None:
        """Return why the lock cannot be taken now, or None if it can.

        A request with the same contender id as the lock's current holder is normally a
        retry by that holder. But if it gives a different ``holder`` name, it comes from
        another process that uses the same id, and is refused.
        """
        held = self._locks.store.sessions.get(command.session_id)
        is_own = held is not None and held.terms.owner == command.terms.owner
        if held and is_own and holder not in ("", held.terms.name):
            return Code.SESSION_ID_TAKEN
        return self._locks.obstacle(command)

    def _address(self, service_id: str) -> str:
        found = self._context.catalog.registration(service_id)
        return "" if found is None else host_port(found.host, found.port)

    def _elsewhere(self, service_id: str, address: str) -> str:
        """Return an error message if the id is registered at another address, or ''."""
        if not address or (listed := self._address(service_id)) == address:
            return ""
        return (
            f"this service_id is registered at {listed}, so {address} cannot lead: give"
            " each process its own id"
        )

    def _held_by(self, contender: Contender) -> Lock | None:
        held = self._locks.store.sessions.get(contender.lock)
        is_own = held is not None and held.terms.owner == contender.owner
        return self.describe(contender.lock) if is_own else None

    def _of(
        self,
        session: Session,
        state: Literal["held", "delayed"],
        reason: LockEnd | None = None,
    ) -> Lock:
        terms, now_ms = session.terms, self._context.clock.wall_ms()
        return Lock(
            name=session.id,
            state=state,
            fence=session.created_at,
            holder=terms.name,
            client=terms.owner.rpartition("/")[0] or None,
            ttl_seconds=terms.lasts_s,
            age_seconds=max(0, now_ms - session.created_ms) / 1000,
            service_id=next((tie.service_id for tie in terms.ties), None),
            reason=reason,
        )

    def _not_held(self, contender: Contender) -> LockNotHeld:
        delay = self._locks.delay_of(contender.lock)
        if delay and (not delay.former or delay.former.terms.owner == contender.owner):
            return LockNotHeld(
                f"the lock {contender.lock} {ENDS[LockEnd(delay.cause)]}"
            )
        held = self._locks.store.sessions.get(contender.lock)
        client, _, held_id = (held.terms.owner if held else "").rpartition("/")
        if held_id == contender.id and client != contender.client:
            how = f"with the token {client!r}" if client else "without a token"
            return LockNotHeld(
                f"{contender.lock} was taken {how}, and a token with another name"
                " cannot renew or release it"
            )
        return LockNotHeld(
            f"this id does not hold {contender.lock}: it was released, not renewed in"
            " time, or never taken"
        )

    def _refusal(self, code: Code, command: TakeLock) -> RegistryError:
        lock = self.describe(name := command.session_id)
        match code:
            case Code.KEY_LOCKED:
                assert lock.holder is not None
                assert lock.fence is not None
                detail = f"{name} is held by {lock.holder}"
                return LockHeld(detail, holder=lock.holder, fence=lock.fence)
            case Code.LOCK_DELAYED:
                assert lock.reason is not None
                return LockDelayed(
                    f"the lock {name} {ENDS[lock.reason]}. It is granted again once its"
                    f" former holder has certainly stopped, within"
                    f" {lock.ttl_seconds or MAX_TTL_S:g} s"
                )
            case Code.NOT_LISTED:
                return NotListed(self._why_not_listed(command.terms.ties[0]))
            case Code.SESSION_ID_TAKEN:
                return InvalidField(
                    f"this id already holds {name}, as {lock.holder}, with another"
                    " holder, ttl_seconds or service_id. Each contender needs an id of"
                    " its own, such as a UUID",
                    field="id",
                )
        text = f"{self._locks.max_locks} locks are held: release some"
        advice = self._context.quotas.advice(Limit.LOCKS, Thing("locks", name))
        return TooManyLocks(text + advice)

    def _why_not_listed(self, tie: Tie) -> str:
        instance = self._context.catalog.instance(tie.service_id)
        if instance is None or instance.registration.name != tie.listed_in:
            return f"no instance of {tie.listed_in} has this service_id"
        address = host_port(instance.registration.host, instance.registration.port)
        status = "cut off" if instance.is_ejected else instance.status.value
        return f"only a listed instance can lead, and {address} is {status}"
