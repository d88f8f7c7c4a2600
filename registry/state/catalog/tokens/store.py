"""Stores the cluster's tokens, their tombstones and their last use (since schema 13).

A command replaces all entries of one token name, by compare-and-set. The proposer
computes the new entries, so the rules for permissions and rotations are not part of the
state machine.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator
from typing import Any, ClassVar

import msgspec

from registry.state.catalog.commands import MarkTokens, NoteTokenUse, SetToken
from registry.state.catalog.limits import Limits
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free, of_map
from registry.state.catalog.tokens.entries import StoredToken, TokenEntry

# The following constants name the entries of ``marks``, which holds the token store's
# flags.
#
# A secret that the cluster has generated has a recognizable prefix. A lagging replica
# that sees an unknown secret with this prefix knows that it should catch up before
# refusing the client. Certificates, accounts and imported secrets have no such prefix:
# they are "unmarked". ``UNMARKED_ANNOUNCED`` announces that the cluster may store
# unmarked entries from now on. A replica must then be up to date before it refuses any
# client as unknown.
UNMARKED_ANNOUNCED = "unmarked_announced"
# This mark says that every member has applied ``UNMARKED_ANNOUNCED``. Only then may
# certificates, accounts and imported secrets be stored.
UNMARKED_ALLOWED = "unmarked_allowed"
# Set if the tokens come from a backup, and no administrator has reviewed them yet.
RESTORED = "restored"
# When the restored backup was saved; 0 if the tokens come from a surviving replica.
SAVED_MS = "saved_ms"
# When the recording of token uses began, or began again after a restore. A last use
# before this time is not reliable: the token may have been used between the backup and
# the restore.
COUNTED_SINCE_MS = "counted_since_ms"
# Set only in a backup that was saved without tokens: how many token names were left
# out.
LEFT_OUT = "left_out"
# The tags of two sections of a snapshot.
HOLDERS_TAG, MARKS_TAG = "tokens", "token_marks"
# ``used_ms`` holds at most ``USES_PER_TOKEN * limits.tokens`` entries. That covers the
# cluster's tokens, those of the tokens file, and removed ones.
USES_PER_TOKEN = 3


class Holder(msgspec.Struct, frozen=True, array_like=True):
    """The entries that share one token name, oldest first."""

    tokens: tuple[StoredToken, ...]
    # The log position of the command that stored these entries.
    position: int


NO_HOLDER = Holder((), 0)


class StoredTokens(Store):
    """The cluster's tokens. Invariant: no two entries have the same identity."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self.holders: dict[str, Holder] = {}
        self.by_identity: dict[str, StoredToken] = {}
        self.size_bytes = 0
        # Tombstones of token entries, by identity, stored without permissions.
        # ``removed`` has the removed entries. ``lost_keys`` has the entries that have
        # lost all access to the key-value store. When the limit on tombstones is
        # reached, the oldest are dropped.
        self.removed: OrderedDict[str, TokenEntry] = OrderedDict()
        self.lost_keys: OrderedDict[str, TokenEntry] = OrderedDict()
        # The time of each token's last use, by ``TokenEntry.id``. It also covers the
        # entries of the tokens file.
        self.used_ms: OrderedDict[str, int] = OrderedDict()
        self.marks: dict[str, int] = {}
        # The token entries that the current log entry has added, changed or removed.
        self.changed: list[TokenEntry] = []

    @property
    def share_used(self) -> float:
        count, limits = len(self.by_identity), self._limits
        return max(count / limits.tokens, self.size_bytes / limits.token_bytes)

    def of_name(self, name: str) -> tuple[StoredToken, ...]:
        return self.holders.get(name, NO_HOLDER).tokens

    def set(self, position: int, command: SetToken) -> Outcome:
        """Replace the entries of a name."""
        former = self.holders.get(command.name, NO_HOLDER)
        if (code := self._judge(former, command)) is not Code.OK:
            return Outcome(code)
        self.holders.pop(command.name, None)
        self.size_bytes -= _size_bytes(former.tokens)
        for old in former.tokens:
            del self.by_identity[old.entry.identity]
        if command.tokens:
            self._add(command.name, Holder(command.tokens, position))
        for entry in (old.entry for old in former.tokens):
            now, most = self.by_identity.get(entry.identity), self._limits.tokens
            if now is None:
                _put(self.removed, entry.identity, entry.without_permissions(), most)
            if entry.has_keys and not (now and now.entry.has_keys):
                _put(self.lost_keys, entry.identity, entry.without_permissions(), most)
        for new in command.tokens:
            self.removed.pop(new.entry.identity, None)
            if new.entry.has_keys:
                self.lost_keys.pop(new.entry.identity, None)
        self.changed += [one.entry for one in (*former.tokens, *command.tokens)]
        return Outcome(Code.OK)

    def _judge(self, former: Holder, command: SetToken) -> Code:
        if former.position != command.expected:
            return Code.TOKEN_CHANGED
        entries = {one.entry.identity: one.entry for one in command.tokens}
        if len(entries) < len(command.tokens):
            return Code.TOKEN_TAKEN
        for identity, entry in entries.items():
            present = self.by_identity.get(identity)
            if entry.name != command.name:
                return Code.INTERNAL_REFUSAL
            if present is not None and present.entry.name != command.name:
                return Code.TOKEN_TAKEN
            if entry.sha256 and identity in self.removed:
                return Code.TOKEN_REMOVED
        count = len(self.by_identity) + len(entries) - len(former.tokens)
        more_bytes = _size_bytes(command.tokens) - _size_bytes(former.tokens)
        is_too_large = self.size_bytes + more_bytes > self._limits.token_bytes
        if count > self._limits.tokens or is_too_large:
            return Code.TOO_MANY_TOKENS
        return Code.OK

    def _add(self, name: str, holder: Holder) -> None:
        self.holders[name] = holder
        self.by_identity |= {one.entry.identity: one for one in holder.tokens}
        self.size_bytes += _size_bytes(holder.tokens)

    def note_use(self, _position: int, command: NoteTokenUse) -> Outcome:
        """Record the time at which some tokens were used.

        The last command wins, so a clock that was ahead leaves no lasting error.
        """
        self.marks.setdefault(COUNTED_SINCE_MS, command.at_ms)
        most = USES_PER_TOKEN * self._limits.tokens
        for entry_id in command.ids:
            _put(self.used_ms, entry_id, command.at_ms, most)
        return Outcome(Code.OK)

    def mark(self, position: int, command: MarkTokens) -> Outcome:
        """Set or clear a flag.

        Its value is the log position at which it was first set.
        """
        if command.is_set:
            self.marks.setdefault(command.mark, position)
        else:
            self.marks.pop(command.mark, None)
        return Outcome(Code.OK)

    def begin_cluster_at(self, position: int, saved_ms: int) -> None:
        """Mark the tokens as needing a review, when a new cluster starts from old data.

        Old data, such as a backup, can bring back tokens that were removed after it was
        saved.
        """
        self.marks.pop(COUNTED_SINCE_MS, None)
        had_tokens = self.marks.pop(LEFT_OUT, 0) or self.holders or self.removed
        # If an earlier restore has not been reviewed yet, keep that restore's backup
        # time.
        if had_tokens and RESTORED not in self.marks:
            self.marks |= {RESTORED: position, SAVED_MS: saved_ms}

    def sections(self) -> Iterator[Section]:
        holders, tombstone = self.holders.items, tuple[str, TokenEntry]
        yield Section(
            HOLDERS_TAG, tuple[str, Holder], SchemaOf.tokens, holders, self._add
        )
        yield of_map("tokens_removed", tombstone, SchemaOf.tokens, self.removed)
        yield of_map("tokens_lost_keys", tombstone, SchemaOf.tokens, self.lost_keys)
        yield of_map("tokens_used", tuple[str, int], SchemaOf.tokens, self.used_ms)
        yield of_map(MARKS_TAG, tuple[str, int], SchemaOf.tokens, self.marks)

    def discard(self, count: int) -> bool:
        others = self.removed, self.lost_keys, self.used_ms, self.marks
        return free(count, self.holders, self.by_identity, *others)

    HANDLERS: ClassVar[dict[type, Callable[..., Any]]] = {
        SetToken: set,
        NoteTokenUse: note_use,
        MarkTokens: mark,
    }


def _size_bytes(tokens: tuple[StoredToken, ...]) -> int:
    return sum([len(msgspec.msgpack.encode(one)) for one in tokens])


def _put[V](entries: OrderedDict[str, V], key: str, value: V, most: int) -> None:
    entries[key] = value
    entries.move_to_end(key)
    if len(entries) > most:
        entries.popitem(last=False)
