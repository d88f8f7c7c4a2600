"""Proposes writes of keys and sessions to the log, and turns refusals into errors.

Key writes wait in queues that are limited by bytes, so a heartbeat or renewal never
waits behind more than one large value per replica. Small key writes have their own
queue, so they never wait behind many large values, and large writes cannot crowd them
out.
"""

import secrets
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from uuid import UUID

from msgspec.structs import replace

from registry.errors import (
    BodyTooLarge,
    InternalRefusal,
    NotPermitted,
    NotReplicated,
    OutcomeUnknown,
    RegistryError,
    TooManyHeldKeys,
    TooManyKeyBytes,
    TooManyKeys,
    TooManySessions,
)
from registry.limits.budgets.holdings import Holdings
from registry.limits.quotas.shared_limits import Limit, Thing, session
from registry.replication.command_groups import CommandGroups
from registry.replication.context import ReplicaContext
from registry.replication.write_queue import WriteQueue
from registry.state.catalog.limits import with_reserve
from registry.state.catalog.outcomes import Code
from registry.state.keys.commands import (
    ON_TREES,
    STORING,
    AnyKeyCommand,
    DestroySession,
    OpenSession,
    Operation,
    RenewSession,
    Transact,
    Verb,
)
from registry.state.keys.limits import KIB, MIB
from registry.state.keys.machine import KeysListener, KeysMachine
from registry.state.keys.records import Session, Terms
from registry.state.keys.transactions import Report

# A replica has one queue for small key writes, and one for large ones. Each queue has
# two byte limits: for the writes that are in flight to the log, and for the writes that
# are still waiting.
SMALL_UNDER_WAY_BYTES, SMALL_WAITING_BYTES = 256 * KIB, 16 * MIB
LARGE_UNDER_WAY_BYTES, LARGE_WAITING_BYTES = 512 * KIB, 32 * MIB
# A write uses the queue for small writes if its data, plus ``TOUCHED_KEY_BYTES`` for
# each key that it touches, is at most this size.
SMALL_WRITE_BYTES = 16 * KIB
# A queue counts each command as larger than its data. It adds COMMAND_BYTES for the
# command itself, and TOUCHED_KEY_BYTES for each key that the command touches. That
# includes all keys of a tree that it names, or of a session that it ends. The queue's
# byte limit thus also limits how long a log entry takes to apply.
COMMAND_BYTES, TOUCHED_KEY_BYTES = 1 * KIB, 64
# Give up deleting a large tree after this many partial deletions: other clients may
# refill the tree as fast as it is deleted.
MAX_DELETE_ROUNDS = 100
_DELETING_ONE = (Verb.DELETE, Verb.DELETE_IF)

_LIMITS = {
    Code.TOO_MANY_KEYS: Limit.KEYS,
    Code.TOO_MANY_KEY_BYTES: Limit.KEY_BYTES,
    Code.TOO_MANY_SESSIONS: Limit.SESSIONS,
}
# The queues track how much space each user takes up. Deletions of trees and sessions do
# not count towards their client, but towards this made-up user. No real user (a token
# or an address) can have this name.
_REMOVALS = " removals"
_LITTLE_MEMORY = "delete some, or give the replicas more memory"


class KeyWrites(KeysListener):
    """Proposes the writes of keys and sessions.

    Each method raises the same errors as ``Proposals.propose``, and also
    ``CatalogFull`` if a limit is reached. For the meaning of ``client``, see
    ``Session.may_be_used_by``.
    """

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._keys = context.keys
        self._small = _Queue(context, SMALL_UNDER_WAY_BYTES, SMALL_WAITING_BYTES)
        self._large = _Queue(context, LARGE_UNDER_WAY_BYTES, LARGE_WAITING_BYTES)
        self._urgent = CommandGroups(context.proposals)
        # Maps the random id (ticket) of each transaction in flight to its results. The
        # value is None until the transaction is applied.
        self._reports: dict[bytes, Report | None] = {}
        # The number of sessions that clients have destroyed through this replica.
        self.destroyed = 0
        context.keys.listen(self)

    def keys_restored(self) -> None:
        """Do nothing: a snapshot does not contain the results of transactions."""

    def transacted(self, ticket: bytes, report: Report) -> None:
        if ticket in self._reports:
            self._reports[ticket] = report

    async def write(
        self, operation: Operation, client: str, deadline_s: float, user: str = ""
    ) -> Code:
        """Carry out one operation. Return OK, or a code if its condition is not met."""
        command = Transact(
            operations=(operation,), client=client, room_pct=self._keys.room_pct
        )
        return self.within_limits(await self._store(command, deadline_s, user))

    async def transact(
        self,
        operations: Sequence[Operation],
        client: str,
        deadline_s: float,
        user: str = "",
    ) -> Report:
        """Carry out all operations or none, and return the result of each."""
        ticket = secrets.token_bytes(12)
        command = Transact(
            operations=tuple(operations),
            client=client,
            ticket=ticket,
            room_pct=self._keys.room_pct,
        )
        self._reports[ticket] = None
        try:
            code = await self._store(command, deadline_s, user)
        finally:
            report = self._reports.pop(ticket)
        if report is not None and report.failures:
            return report
        self.within_limits(code)
        if report is None:
            raise OutcomeUnknown(
                "this replica has caught up by a snapshot, and lacks the results of the"
                " transaction: read the keys"
            )
        return report

    async def delete_tree(self, prefix: str, deadline_s: Callable[[], float]) -> None:
        """Delete a tree of keys.

        A large tree takes several commands, and each command has its own deadline.
        """
        whole = Transact(operations=(Operation(Verb.DELETE_TREE, prefix),))
        some = Transact(operations=(Operation(Verb.DELETE_SOME, prefix),))
        has_begun, why = False, "other clients keep adding keys"
        try:
            for _ in range(MAX_DELETE_ROUNDS):
                code = await self._transact(whole, deadline_s(), _REMOVALS)
                if code is not Code.TOO_MANY_TOUCHED:
                    self.within_limits(code)
                    return
                self.within_limits(await self._transact(some, deadline_s(), _REMOVALS))
                has_begun = True
        # NotReplicated tells the client that nothing has changed. That is untrue if
        # some keys have been deleted already.
        except NotReplicated as error:
            if not has_begun:
                raise
            why = error.detail or error.title
        raise OutcomeUnknown(f"only a part of the tree is deleted: {why}")

    async def open_session(
        self, terms: Terms, deadline_s: float, *, ends_with_node: bool, user: str = ""
    ) -> str:
        """Begin a session, and return its id."""
        session_id = str(UUID(bytes=secrets.token_bytes(16)))
        at_ms = self._context.clock.wall_ms()
        command = OpenSession(
            session_id=session_id,
            terms=terms,
            at_ms=at_ms,
            ends_with_node=ends_with_node,
        )
        quotas, thing = self._context.quotas, session(terms)
        with quotas.growing(user, thing, terms.extra_bytes):
            code = await self._propose(command, deadline_s, user)
            if code is Code.TOO_MANY_SESSIONS and quotas.may_use_reserve(
                Limit.SESSIONS, user, thing
            ):
                command = replace(command, uses_reserve=True)
                code = await self._propose(command, deadline_s, user)
        self._raise_if_full(code, thing)
        self.within_limits(code)
        return session_id

    async def renew(
        self, session_id: str, client: str, deadline_s: float
    ) -> Session | None:
        """Renew a session, and return it; None if it has ended."""
        command = RenewSession(session_id=session_id, client=client)
        answer, place = self._urgent.add(command, _is_abandoned, deadline_s)
        _, failed = await answer
        if self.within_limits(failed.get(place) or Code.OK) is not Code.OK:
            return None
        return self._keys.store.sessions.get(session_id)

    async def destroy(
        self, session_id: str, client: str, writable: Sequence[str], deadline_s: float
    ) -> None:
        """End a session if it exists; see ``DestroySession``."""
        command = DestroySession(
            session_id=session_id, client=client, writable=tuple(writable)
        )
        held = len(self._keys.store.held.get(session_id, ()))
        existed = session_id in self._keys.store.sessions
        code = await self._propose(command, deadline_s, _REMOVALS, held)
        if code is Code.FOREIGN_SESSION:
            raise NotPermitted(
                f"the client {client!r} may end the session of another client only if"
                " that session holds keys, and it has all of them in write_keys"
            )
        self.within_limits(code)
        self.destroyed += existed

    def within_limits(self, code: Code) -> Code:
        """Raise the error that a result code stands for.

        If the code stands for no error, return the code.
        """
        if code is not Code.OK and (error := _error(code, self._keys)):
            raise error
        return code

    def _raise_if_full(self, code: Code, thing: Thing) -> None:
        if code in _LIMITS and (error := _error(code, self._keys)):
            advice = self._context.quotas.advice(_LIMITS[code], thing)
            raise type(error)(error.detail + advice)

    async def _store(self, command: Transact, deadline_s: float, user: str) -> Code:
        """Carry out a client's operations, if the client's quota allows them."""
        quotas, more_bytes, deleted = self._context.quotas, 0, []
        is_large = any(len(one.value) > SMALL_WRITE_BYTES for one in command.operations)
        if is_large or quotas.is_tight():
            thing, more_bytes = self._growth(command)
            keys = {one.key for one in command.operations if one.verb in _DELETING_ONE}
            deleted = list(filter(None, map(self._keys.store.pairs.get, keys)))
        with (
            quotas.growing(user, thing, more_bytes) if more_bytes > 0 else nullcontext()
        ):
            code = await self._transact(command, deadline_s, user)
        if (limit := _LIMITS.get(code)) is not None:
            limits, (thing, more_bytes) = self._keys.store.limits, self._growth(command)
            amount = 1 if limit is Limit.KEYS else max(1, more_bytes)
            if quotas.may_use_reserve(limit, user, thing, amount):
                # The store is full, but this user may use the reserve that is kept for
                # clients that use little. So retry with a higher limit. The store has a
                # second reserve for locks, which any user can fill. Raise the limit by
                # both reserves, so that there is room even if the one for locks is
                # full.
                room_pct = with_reserve(command.room_pct) + limits.reserve_pct
                command = replace(command, room_pct=room_pct)
                code = await self._transact(command, deadline_s, user)
            self._raise_if_full(code, thing)
        for pair in deleted if code is Code.OK else ():
            quotas.deleted_key(user, pair.size_bytes)
        return code

    def _growth(self, command: Transact) -> tuple[Thing, int]:
        """Return the key that grows most, and the approximate total growth in bytes."""
        more: dict[str, int] = {}
        for operation in command.operations:
            if operation.verb in STORING:
                former = self._keys.store.pairs.get(key := operation.key)
                had_bytes = len(former.value) if former else -len(key)
                more[key] = len(operation.value) - had_bytes
        largest = max(more, key=more.__getitem__, default="")
        return Thing("keys", largest), sum(more.values())

    async def _transact(self, command: Transact, deadline_s: float, user: str) -> Code:
        touched = data_bytes = 0
        for operation in command.operations:
            key = operation.key
            touched += 1 + (operation.verb in ON_TREES and self._keys.store.count(key))
            data_bytes += len(key) + len(operation.value)
        return await self._propose(command, deadline_s, user, touched, data_bytes)

    async def _propose(
        self,
        command: AnyKeyCommand,
        deadline_s: float,
        user: str,
        touched_keys: int = 0,
        data_bytes: int = 0,
    ) -> Code:
        touched_bytes = TOUCHED_KEY_BYTES * touched_keys
        is_small = data_bytes + touched_bytes <= SMALL_WRITE_BYTES
        queue = self._small if is_small else self._large
        extra_bytes = COMMAND_BYTES + touched_bytes
        return await queue.propose(command, deadline_s, user, data_bytes, extra_bytes)


class _Queue:
    """A queue for small or for large writes.

    A full queue refuses the writes of the user that takes up the most space in it.
    """

    def __init__(
        self, context: ReplicaContext, under_way_bytes: int, waiting_bytes: int
    ) -> None:
        self._limit = under_way_bytes + waiting_bytes
        self._held: Holdings[object] = Holdings()
        # There are two limits. Normally ``propose`` refuses a write when the bytes in
        # ``_held`` have reached ``_limit``. The WriteQueue's own limit is higher. It is
        # reached only if the WriteQueue still holds writes of clients that have
        # disconnected, which ``_held`` no longer counts.
        self._queue = WriteQueue(
            context.clock,
            context.proposals.has_leader,
            under_way_bytes,
            waiting_bytes * 5 // 4,
            unit="bytes of keys",
        )
        self._groups = CommandGroups(context.proposals, self._queue, counts_bytes=True)

    async def propose(
        self,
        command: AnyKeyCommand,
        deadline_s: float,
        user: str,
        data_bytes: int,
        extra_bytes: int,
    ) -> Code:
        held, write = self._held, object()
        if why := held.refusal(user, self._limit):
            raise self._queue.refusal(
                f"{held.used} bytes of keys are waiting already, and {why}"
            )
        answer, place = self._groups.add(
            command, _is_abandoned, deadline_s, extra_bytes
        )
        held.put(user, write, data_bytes + extra_bytes)
        try:
            _, failed = await answer
        finally:
            held.remove(write)
        return failed.get(place) or Code.OK


def _is_abandoned() -> bool:
    return False


def _error(code: Code, keys: KeysMachine) -> RegistryError | None:
    limits = keys.store.limits
    max_keys, max_bytes = limits.in_room(keys.room_pct)
    remedy = "delete some" if keys.room_pct == 100 else _LITTLE_MEMORY
    match code:
        case Code.TOO_MANY_KEYS:
            return TooManyKeys(f"there may be {max_keys} keys: {remedy}")
        case Code.TOO_MANY_KEY_BYTES:
            return TooManyKeyBytes(
                f"all keys and values may have {max_bytes // MIB} MiB together:"
                f" {remedy}"
            )
        case Code.TOO_MANY_SESSIONS:
            return TooManySessions(
                f"there may be {limits.sessions} sessions: destroy some"
            )
        case Code.TOO_MANY_HELD_KEYS:
            return TooManyHeldKeys(
                f"a session may hold {limits.keys_per_session} keys: use another one"
            )
        case Code.TOO_MANY_TOUCHED:
            return BodyTooLarge(
                f"the trees of a transaction may have {limits.touched_keys} keys"
                " together: read or delete them with ?recurse"
            )
        case Code.FOREIGN_SESSION:
            return NotPermitted(
                "the session belongs to a token with another name: create a session"
            )
        case Code.INTERNAL_REFUSAL | Code.SESSION_ID_TAKEN:
            return InternalRefusal("the write was refused")
    return None
