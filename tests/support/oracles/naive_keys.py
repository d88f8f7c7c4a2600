"""A second store of keys and sessions: plain dictionaries, copied and scanned whole."""

from msgspec.structs import replace

from registry.state.catalog.outcomes import Code
from registry.state.keys.commands import (
    AnyKeyCommand,
    DestroySession,
    ExpireSessions,
    OpenSession,
    Operation,
    RenewSession,
    Transact,
    Verb,
)
from registry.state.keys.limits import KeyLimits
from registry.state.keys.records import LockDelay, NodeSession, Pair, Session

Pairs = dict[str, Pair]


class NaiveKeys:
    """``results`` are those of the last transaction that has succeeded."""

    def __init__(self, limits: KeyLimits) -> None:
        self.limits = limits
        self.pairs: Pairs = {}
        self.stamps: dict[str, int] = {}
        self.sessions: dict[str, Session] = {}
        self.delays: dict[str, LockDelay] = {}
        self.results: list[Pair] = []
        self._position = 0

    def apply(self, position: int, command: AnyKeyCommand) -> Code:
        """Carry out a command."""
        self._position = position
        match command:
            case Transact():
                return self._transact(command)
            case OpenSession():
                return self._open(command)
            case RenewSession():
                if (
                    code := self._usable(command.session_id, command.client)
                ) is Code.OK:
                    session = self.sessions[command.session_id]
                    self.sessions[session.id] = replace(session, renewed_at=position)
                return code
            case DestroySession():
                return self._destroy(command)
            case ExpireSessions():
                renewals = [(s.id, s.renewed_at) for s in self.sessions.values()]
                silent = [item[0] for item in command.silent if item in renewals]
                for session_id in (*silent, *command.failed):
                    self._end(session_id)
                for session_id in command.delays:
                    self.delays.pop(session_id, None)
                return Code.OK

    # -- sessions

    def _open(self, command: OpenSession) -> Code:
        taken, at = [*self.sessions, *self.delays], self._position
        if command.session_id in taken:
            return Code.SESSION_ID_TAKEN
        if (
            len(taken)
            >= self.limits.sessions * (11 if command.uses_reserve else 10) / 10
        ):
            return Code.TOO_MANY_SESSIONS
        kind = NodeSession if command.ends_with_node else Session
        session = kind(command.session_id, command.terms, at, at, command.at_ms)
        self.sessions[session.id] = session
        return Code.OK

    def _usable(self, session_id: str, client: str) -> Code:
        if session_id not in self.sessions:
            return Code.UNKNOWN_SESSION
        owner = self.sessions[session_id].terms.owner
        return Code.FOREIGN_SESSION if owner and client not in ("", owner) else Code.OK

    def _destroy(self, command: DestroySession) -> Code:
        code = self._usable(command.session_id, command.client)
        if code is Code.UNKNOWN_SESSION:
            return Code.UNCHANGED
        held = _held(self.pairs, command.session_id)
        prefixes = tuple(p[:-1] for p in command.writable if p.endswith("*"))
        others = [k for k in held - set(command.writable) if not k.startswith(prefixes)]
        if code is Code.FOREIGN_SESSION and (others or not held):
            return code
        self._end(command.session_id)
        return Code.OK

    def _end(self, session_id: str) -> None:
        if session_id not in self.sessions:
            return
        terms, at = self.sessions.pop(session_id).terms, self._position
        pairs, held = dict(self.pairs), tuple(sorted(_held(self.pairs, session_id)))
        for key in held:
            pairs[key] = replace(pairs[key], session_id="", modified_at=at)
            if terms.deletes_keys:
                del pairs[key]
        self._become(pairs)
        if held and terms.lock_delay_s > 0.01:
            self.delays[session_id] = LockDelay(
                session_id, at, terms.lock_delay_s, held
            )

    # -- keys

    def _transact(self, command: Transact) -> Code:
        pairs, codes, touched = dict(self.pairs), [], 0
        self.results = []
        for op in command.operations:
            if op.verb in (Verb.GET_TREE, Verb.DELETE_TREE):
                touched += len(_tree(self.pairs, op.key))
            codes.append(self._condition(op, pairs.get(op.key), command.client))
            if codes[-1] is Code.OK:
                self._carry_out(op, pairs)
        if touched > self.limits.touched_keys:
            return Code.TOO_MANY_TOUCHED
        for code in (*codes, self._limit(pairs)):
            if code is not Code.OK:
                return code
        self._become(pairs)
        return Code.OK

    def _condition(self, op: Operation, found: Pair | None, client: str) -> Code:
        holder, at = (found.session_id, found.modified_at) if found else ("", 0)
        usable = self._usable(op.session_id, client)
        is_delayed = any(op.key in delay.keys for delay in self.delays.values())
        absent = (Code.UNKNOWN_KEY, not found)
        refusals = {
            Verb.SET_IF: [(Code.KEY_CHANGED, at != op.position)],
            Verb.LOCK: [
                (Code.LOCK_DELAYED, is_delayed),
                (usable, usable is not Code.OK),
                (Code.KEY_LOCKED, holder not in ("", op.session_id)),
            ],
            Verb.UNLOCK: [
                (Code.NOT_HELD, not holder or holder != op.session_id),
                (usable, usable is not Code.OK),
            ],
            Verb.DELETE_IF: [(Code.KEY_CHANGED, at not in (0, op.position))],
            Verb.GET: [absent],
            Verb.CHECK_POSITION: [absent, (Code.KEY_CHANGED, at != op.position)],
            Verb.CHECK_SESSION: [absent, (Code.NOT_HELD, holder != op.session_id)],
            Verb.CHECK_ABSENT: [(Code.KEY_EXISTS, bool(found))],
        }
        return next((c for c, holds in refusals.get(op.verb, ()) if holds), Code.OK)

    def _carry_out(self, op: Operation, pairs: Pairs) -> None:
        at, tree = self._position, _tree(pairs, op.key)
        former = pairs.get(op.key, Pair(op.key, b"", 0, 0, "", 0, 0))
        new = replace(former, value=op.value, flags=op.flags)
        match op.verb:
            case Verb.SET | Verb.SET_IF:
                new = replace(new, lock_count=0)
            case Verb.LOCK:
                count = new.lock_count + (new.session_id != op.session_id)
                new = replace(new, lock_count=count, session_id=op.session_id)
            case Verb.UNLOCK:
                new = replace(new, session_id="")
            case Verb.DELETE | Verb.DELETE_IF:
                pairs.pop(op.key, None)
                return
            case Verb.DELETE_TREE | Verb.DELETE_SOME:
                is_whole = op.verb is Verb.DELETE_TREE
                for pair in tree if is_whole else tree[: self.limits.touched_keys]:
                    del pairs[pair.key]
                return
            case _:
                read = {Verb.GET_TREE: tree, Verb.CHECK_ABSENT: []}
                self.results += read.get(op.verb, [former])
                return
        if new != pairs.get(op.key):
            pairs[op.key] = replace(
                new, created_at=new.created_at or at, modified_at=at
            )
        self.results.append(pairs[op.key])

    def _limit(self, pairs: Pairs) -> Code:
        limits, before = self.limits, self.pairs
        growth = _bytes(pairs) - _bytes(before)
        size = _bytes(pairs) + sum(map(len, self.stamps))
        for delay in self.delays.values():
            size += sum(len(key) + limits.delayed_key_bytes for key in delay.keys)
        has_reserve = growth <= limits.small_growth_bytes and all(
            pairs[key].session_id for key in pairs.keys() - before.keys()
        )
        max_keys = limits.keys + has_reserve * limits.reserve_keys
        if len(pairs) > max(len(before), max_keys):
            return Code.TOO_MANY_KEYS
        if growth > 0 and size > limits.size_bytes + has_reserve * limits.reserve_bytes:
            return Code.TOO_MANY_KEY_BYTES
        for each in self.sessions:
            if len(_held(pairs, each) | _held(before, each)) > limits.keys_per_session:
                return Code.TOO_MANY_HELD_KEYS
        return Code.OK

    def _become(self, pairs: Pairs) -> None:
        folders = {"", *[folder for key in pairs for folder in _folders(key)]}
        self.stamps = {f: at for f, at in self.stamps.items() if f in folders}
        for key in self.pairs.keys() - pairs.keys():
            self.stamps[max(folders & _folders(key), key=len)] = self._position
        self.pairs = pairs


def _folders(key: str) -> set[str]:
    return {"", *[key[: at + 1] for at in range(len(key)) if key[at] == "/"]}


def _tree(pairs: Pairs, prefix: str) -> list[Pair]:
    return [pairs[k] for k in sorted(pairs, key=str.encode) if k.startswith(prefix)]


def _held(pairs: Pairs, session_id: str) -> set[str]:
    return {key for key, pair in pairs.items() if pair.session_id == session_id}


def _bytes(pairs: Pairs) -> int:
    return sum(len(key.encode() + pair.value) for key, pair in pairs.items())
