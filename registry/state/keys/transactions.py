"""Applies transactions on keys. Each takes effect entirely, or not at all.

The operations work on a draft, which overlays the store, so each operation sees the
effects of the earlier ones. The store changes only after all have succeeded. A
transaction that only reads uses the same code, without the log.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from itertools import islice

import msgspec

from registry.state.catalog.outcomes import Code
from registry.state.keys.commands import Operation, Verb
from registry.state.keys.records import Pair
from registry.state.keys.store import Store


class Failure(msgspec.Struct, frozen=True, gc=False):
    """A failed operation: its index, its error code, and the key's pair at the time."""

    place: int
    code: Code
    found: Pair | None


class Report(msgspec.Struct):
    """The outcome of a transaction: its results, or why it has failed.

    Only ``code`` becomes the replicated outcome of the log entry. The other fields stay
    in the replica that has computed them.
    """

    # The code of the first failure, or of a limit that the transaction has exceeded.
    code: Code
    failures: list[Failure]
    # The keys that were read or written, each with the verb of the operation that did
    # so. This is valid only if ``code`` is OK.
    results: list[tuple[Verb, Pair]]


def transact(
    store: Store,
    position: int,
    operations: Sequence[Operation],
    client: str = "",
    room_pct: int = 100,
) -> Report:
    """Run the operations as one transaction, and return the outcome.

    ``client`` decides which sessions the operations may use. It is the name of the
    client's token, or empty for a client with all permissions (see
    ``Session.may_be_used_by``).
    """
    draft, failures = _Draft(store, position, client), []
    for place, operation in enumerate(operations):
        found = draft.get(operation.key)
        code = _RULES[operation.verb](draft, operation, found)
        if code is Code.TOO_MANY_TOUCHED:
            return Report(code, [], [])
        if code is not None:
            failures.append(Failure(place, code, found))
    if failures:
        return Report(failures[0].code, failures, [])
    if (code := draft.exceeded_limit(room_pct)) is not None:
        return Report(code, [], [])
    draft.commit()
    return Report(Code.OK, failures, draft.results)


class _Draft:
    """The pending changes of a transaction.

    There is one method for each verb. It returns None on success, or an error code.
    """

    __slots__ = ("_client", "_position", "_store", "_touched", "changes", "results")

    def __init__(self, store: Store, position: int, client: str) -> None:
        self._store = store
        self._position = position
        self._client = client
        self._touched = 0
        # The new pair of each changed key; None if the key is deleted.
        self.changes: dict[str, Pair | None] = {}
        self.results: list[tuple[Verb, Pair]] = []

    def get(self, key: str) -> Pair | None:
        return self.changes[key] if key in self.changes else self._store.pairs.get(key)

    def _tree(self, prefix: str) -> list[Pair] | None:
        """Return the pairs with a prefix, in order; None if there are too many."""
        self._touched += self._store.count(prefix)
        if self._touched > self._store.limits.touched_keys:
            return None
        stored = list(self._store.walk(prefix))
        changed = {k: p for k, p in self.changes.items() if k.startswith(prefix)}
        if not changed:
            return stored
        merged = {pair.key: pair for pair in stored} | changed
        return [pair for key in sorted(merged) if (pair := merged[key]) is not None]

    def _write(
        self, op: Operation, found: Pair | None, lock_count: int, session_id: str
    ) -> None:
        """Store value and flags. If nothing changes, ``modified_at`` stays as it is."""
        if found is None or (
            (found.value, found.flags, found.lock_count, found.session_id)
            != (op.value, op.flags, lock_count, session_id)
        ):
            position = self._position
            created_at = position if found is None else found.created_at
            found = self.changes[op.key] = Pair(
                op.key, op.value, op.flags, lock_count, session_id, created_at, position
            )
        self.results.append((op.verb, found))

    # -- the rules, one for each verb

    def set(self, op: Operation, found: Pair | None) -> Code | None:
        """Write a key. Locks are advisory, so a plain write keeps the lock's holder."""
        self._write(op, found, 0, "" if found is None else found.session_id)
        return None

    def set_if(self, op: Operation, found: Pair | None) -> Code | None:
        if op.position != (0 if found is None else found.modified_at):
            return Code.KEY_CHANGED
        return self.set(op, found)

    def lock(self, op: Operation, found: Pair | None) -> Code | None:
        if op.key in self._store.delayed:
            return Code.LOCK_DELAYED
        if (session := self._store.sessions.get(op.session_id)) is None:
            return Code.UNKNOWN_SESSION
        if not session.may_be_used_by(self._client):
            return Code.FOREIGN_SESSION
        if found is None:
            self._write(op, found, 1, session.id)
        elif found.session_id in ("", session.id):
            self._write(
                op, found, found.lock_count + (not found.session_id), session.id
            )
        else:
            return Code.KEY_LOCKED
        return None

    def unlock(self, op: Operation, found: Pair | None) -> Code | None:
        if found is None or not found.session_id or found.session_id != op.session_id:
            return Code.NOT_HELD
        if not self._store.sessions[op.session_id].may_be_used_by(self._client):
            return Code.FOREIGN_SESSION
        self._write(op, found, found.lock_count, "")
        return None

    def delete(self, op: Operation, _found: Pair | None) -> Code | None:
        self.changes[op.key] = None
        return None

    def delete_if(self, op: Operation, found: Pair | None) -> Code | None:
        if found is not None and found.modified_at != op.position:
            return Code.KEY_CHANGED
        return self.delete(op, found)

    def delete_tree(self, op: Operation, _found: Pair | None) -> Code | None:
        if (pairs := self._tree(op.key)) is None:
            return Code.TOO_MANY_TOUCHED
        self.changes |= {pair.key: None for pair in pairs}
        return None

    def delete_some(self, op: Operation, _found: Pair | None) -> Code | None:
        allowed = self._store.limits.touched_keys - self._touched
        pairs = list(islice(self._store.walk(op.key), allowed))
        self._touched += len(pairs)
        self.changes |= {pair.key: None for pair in pairs}
        return None

    def get_present(self, op: Operation, found: Pair | None) -> Code | None:
        if found is None:
            return Code.UNKNOWN_KEY
        self.results.append((op.verb, found))
        return None

    def get_or_empty(self, op: Operation, found: Pair | None) -> Code | None:
        return self.get_present(op, found or Pair(op.key, b"", 0, 0, "", 0, 0))

    def get_tree(self, op: Operation, _found: Pair | None) -> Code | None:
        if (pairs := self._tree(op.key)) is None:
            return Code.TOO_MANY_TOUCHED
        self.results += [(op.verb, pair) for pair in pairs]
        return None

    def check_position(self, op: Operation, found: Pair | None) -> Code | None:
        if found is not None and found.modified_at != op.position:
            return Code.KEY_CHANGED
        return self.get_present(op, found)

    def check_session(self, op: Operation, found: Pair | None) -> Code | None:
        if found is not None and found.session_id != op.session_id:
            return Code.NOT_HELD
        return self.get_present(op, found)

    def check_absent(self, _op: Operation, found: Pair | None) -> Code | None:
        return None if found is None else Code.KEY_EXISTS

    # -- finishing the transaction

    def exceeded_limit(self, room_pct: int) -> Code | None:
        """Return the code of a limit that the changes exceed, or None.

        Changes that shrink the store are always allowed.
        """
        store, limits = self._store, self._store.limits
        more_keys = more_bytes = 0
        adds_unlocked = False
        locked: list[str] = []
        for key, pair in self.changes.items():
            if (former := store.pairs.get(key)) is not None:
                more_keys, more_bytes = more_keys - 1, more_bytes - former.size_bytes
            if pair is None:
                continue
            more_keys, more_bytes = more_keys + 1, more_bytes + pair.size_bytes
            if not pair.session_id:
                adds_unlocked |= former is None
            elif former is None or former.session_id != pair.session_id:
                locked.append(pair.session_id)
        max_keys, max_bytes = limits.in_room(room_pct)
        if not adds_unlocked and more_bytes <= limits.small_growth_bytes:
            max_keys += limits.reserve_keys
            max_bytes += limits.reserve_bytes
        if more_keys > 0 and len(store.pairs) + more_keys > max_keys:
            return Code.TOO_MANY_KEYS
        if more_bytes > 0 and store.size_bytes + more_bytes > max_bytes:
            return Code.TOO_MANY_KEY_BYTES
        for session_id, more in Counter(locked).items() if locked else ():
            if len(store.held.get(session_id, ())) + more > limits.keys_per_session:
                return Code.TOO_MANY_HELD_KEYS
        return None

    def commit(self) -> None:
        store, deleted = self._store, []
        for key, pair in self.changes.items():
            if pair is not None:
                store.put(pair)
            elif key in store.pairs:
                deleted.append(key)
        if deleted:
            store.delete(deleted, self._position)


_RULES: dict[Verb, Callable[[_Draft, Operation, Pair | None], Code | None]] = {
    Verb.SET: _Draft.set,
    Verb.SET_IF: _Draft.set_if,
    Verb.LOCK: _Draft.lock,
    Verb.UNLOCK: _Draft.unlock,
    Verb.DELETE: _Draft.delete,
    Verb.DELETE_IF: _Draft.delete_if,
    Verb.DELETE_TREE: _Draft.delete_tree,
    Verb.DELETE_SOME: _Draft.delete_some,
    Verb.GET: _Draft.get_present,
    Verb.GET_OR_EMPTY: _Draft.get_or_empty,
    Verb.GET_TREE: _Draft.get_tree,
    Verb.CHECK_POSITION: _Draft.check_position,
    Verb.CHECK_SESSION: _Draft.check_session,
    Verb.CHECK_ABSENT: _Draft.check_absent,
}
