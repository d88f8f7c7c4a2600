"""Creates, changes and removes the cluster's tokens.

A write takes these steps:

1. Check that every member's tokens file allows cluster tokens.
2. Catch up with the log (a read barrier).
3. Check that the client is still an administrator.
4. Write the new entries by compare-and-set. On a conflict, go back to step 3.
5. Ask all members to confirm that they have applied the write.

Two operations can revoke a leaked secret: a removal, and a rotation that ends the old
secret at once. They skip step 1, so that they do not depend on what the members' tokens
files contain.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from registry.errors import (
    InternalRefusal,
    InvalidField,
    Overloaded,
    TokenConflict,
    TokensNotReady,
    TooManyTokens,
    UnknownTokenName,
)
from registry.http.access.entries import normalized
from registry.http.access.gate import Gate
from registry.http.access.managing import edits
from registry.http.access.managing.edits import Entries
from registry.http.access.managing.survey import Concerned, TokenSurvey
from registry.ports import AllMembers, Consensus
from registry.replication.context import ReplicaContext
from registry.state.catalog.commands import MarkTokens, SetToken
from registry.state.catalog.outcomes import Code
from registry.state.catalog.tokens.entries import StoredToken, TokenEntry
from registry.state.catalog.tokens.store import (
    NO_HOLDER,
    RESTORED,
    UNMARKED_ALLOWED,
    UNMARKED_ANNOUNCED,
    StoredTokens,
)
from registry.wire.tokens import (
    MAX_IMPORTED,
    Fate,
    ImportedToken,
    TokensConfirmed,
    TokensImported,
    TokenWritten,
)
from registry.wire.versions import feature_is_off

MAX_TRIES = 5
MAX_AUTHOR_CHARS = 200
# How many token names are written concurrently during an import, or during the removal
# of expired tokens.
AT_ONCE = 100


class Author(NamedTuple):
    """The administrator who sends a request."""

    # Returns the client's name, or raises if it is no longer an administrator.
    judge: Callable[[], str]
    # The timeout of each step that needs the Raft log.
    within_s: float


class TokenManager:
    """Creates, changes and removes the cluster's tokens.

    Every replica needs a manager, because the manager also answers the other members'
    questions about this replica's tokens (see ``TokenSurvey``).
    """

    def __init__(
        self,
        context: ReplicaContext,
        gate: Gate,
        consensus: Consensus,
        members: AllMembers,
    ) -> None:
        self._context, self._gate, self._consensus = context, gate, consensus
        self._now_ms = context.clock.wall_ms
        self._lane = context.pacer.lane("tokens")
        self.survey = TokenSurvey(context, gate, consensus, members)

    @property
    def _store(self) -> StoredTokens:
        return self._context.catalog.tokens

    async def create(
        self, by: Author, entry: TokenEntry, life_ms: int = 0
    ) -> TokenWritten:
        """Create a token with a new name.

        Its secret, if it has one, must begin with ``CLUSTER_PREFIX``.
        """
        await self._begin(by)
        entry = self._checked(normalized(entry))
        if not entry.sha256:
            await self._allow_unmarked(by)
        await self._make_room(by)
        new = edits.with_lifetime(self._new(by, entry), life_ms, self._now_ms())
        await self._edit(by, entry.name, partial(edits.created, new=new))
        return await self._written(Concerned(entry.name, entry.id))

    async def change(
        self,
        by: Author,
        name: str,
        permissions: Mapping[str, object],
        life_ms: int | None = None,
        entry_id: str = "",
    ) -> TokenWritten:
        """Change a token's permissions (see ``PERMISSIONS``) or its lifetime."""

        def edit(present: Entries) -> Entries:
            now_ms = self._now_ms()
            kept = [t for t in present if not (t.replaced_ms and t.has_expired(now_ms))]
            for old in edits.chosen(kept, entry_id):
                new = edits.changed(old, permissions, life_ms, now_ms)
                self._checked(new.entry)
                kept[kept.index(old)] = new
            return kept

        await self._begin(by)
        removed = await self._edit(by, name, edit)
        return await self._written(Concerned(name, entry_id), removed)

    async def rotate(
        self,
        by: Author,
        name: str,
        sha256: str,
        overlap_ms: int,
        life_ms: int | None = None,
        entry_id: str = "",
    ) -> TokenWritten:
        """Give a token a new secret. Its other secrets expire after ``overlap_ms``.

        The new secret must begin with ``CLUSTER_PREFIX``.
        """

        def edit(present: Entries) -> Entries:
            new = self._new(by, TokenEntry(name, sha256))
            return edits.rotated(present, new, overlap_ms, life_ms, entry_id)

        await self._begin(by, ends_leak=not overlap_ms)
        removed = await self._edit(by, name, edit)
        kept = tuple(t.entry.id for t in self._store.of_name(name) if not t.replaced_ms)
        return await self._written(Concerned(name, secrets_except=kept), removed)

    async def remove(
        self, by: Author, name: str, *, keep_newest: bool = False, entry_id: str = ""
    ) -> TokenWritten:
        """Remove entries that have this token name. Raises UnknownTokenName.

        The result says which members have not confirmed the removal. The call can be
        repeated for a token that is already removed, in order to ask the members again.
        """

        def edit(present: Entries) -> Entries:
            if entry_id:
                return [one for one in present if one.entry.id != entry_id]
            return edits.without_former_secrets(present) if keep_newest else ()

        await self._begin(by, ends_leak=True)
        removed = await self._edit(by, name, edit)
        left = tuple(one.entry.id for one in self._store.of_name(name))
        kept = left if keep_newest else None
        concerned = Concerned(name, entry_id, kept, is_removal=True)
        written = await self._written(concerned, removed)
        written.also_admitted_as = await self.survey.admitting_in_cluster(concerned)
        is_known = removed or kept or written.files or written.unconfirmed
        if not is_known and not any(map(concerned.has, self._store.removed.values())):
            raise UnknownTokenName("neither the cluster nor a file has such a token")
        return written

    async def import_entries(
        self, by: Author, entries: Sequence[TokenEntry]
    ) -> TokensImported:
        """Import entries of a tokens file.

        All entries that have the same token name must be passed in the same call.
        """
        await self._begin(by)
        if entries:
            await self._allow_unmarked(by)
        await self._make_room(by)
        entries = list(map(normalized, entries))
        by_name = defaultdict(list)
        for entry in entries:
            by_name[entry.name].append(entry)
        fates: dict[TokenEntry, ImportedToken] = {}
        async for some in self._lane.slices(by_name.values(), AT_ONCE):
            for more in await asyncio.gather(*(self._import(by, e) for e in some)):
                fates |= more
        listed = [fates[entry] for entry in entries]
        return TokensImported(entries=listed, **await self._confirm())

    async def review(self, by: Author) -> TokensConfirmed:
        """Record that an administrator has reviewed the tokens after a restore."""
        await self._begin(by)
        await self._mark(by, RESTORED, is_set=False)
        return TokensConfirmed(**await self._confirm())

    async def _import(
        self, by: Author, entries: list[TokenEntry]
    ) -> dict[TokenEntry, ImportedToken]:
        """Import the new entries of one token name: either all of them, or none."""
        await self._lane.pause()
        name, identities = entries[0].name, {one.identity for one in entries}
        fates: dict[TokenEntry, ImportedToken] = {}

        def new() -> list[TokenEntry]:
            return [one for one in fates if fates[one].fate == "imported"]

        def edit(present: Entries) -> Entries:
            fates.update({e: ImportedToken(name, self._fate(e)) for e in entries})
            if new() and any(one.entry.identity not in identities for one in present):
                raise TokenConflict("the cluster has another token of this name")
            added = (self._new(by, self._checked(one)) for one in new())
            return [*present, *(replace(one, created_ms=0) for one in added)]

        try:
            await self._edit(by, name, edit)
        except (InvalidField, TokenConflict, TooManyTokens) as error:
            fates |= dict.fromkeys(new(), ImportedToken(name, "refused", error.detail))
        return fates

    def _fate(self, entry: TokenEntry) -> Fate:
        if (found := self._store.by_identity.get(entry.identity)) is None:
            return "removed" if entry.identity in self._store.removed else "imported"
        if found.replaced_ms:
            return "removed"
        is_same = found.entry == entry and not found.has_expired(self._now_ms())
        return "present" if is_same else "differs"

    async def _begin(self, by: Author, *, ends_leak: bool = False) -> None:
        """Catch up with the log, and raise unless tokens may be written."""
        if (file := self._gate.tokens) is None:
            raise TokensNotReady(
                "tokens are off: give every replica a SERVICE_REGISTRY_TOKENS_FILE"
                " first; see docs/operations/security.md"
            )
        answers = {} if ends_leak else await self.survey.confirmations()
        until_s = self._context.clock.now_s() + by.within_s
        await self._consensus.read_barrier(deadline_s=until_s)
        by.judge()
        if not (rules := self._context.catalog.rules).tokens:
            raise feature_is_off(
                rules.schema,
                "the cluster stores tokens after `registry upgrade finalize`; until"
                " then, use the tokens file",
            )
        unready = [m for m, a in answers.items() if a and not a.allows_cluster_tokens]
        if unready or not (ends_leak or file.allows_cluster_tokens):
            raise TokensNotReady(
                f"{', '.join(unready) or 'this replica'} must have a tokens file with"
                " an administrator who can always get in, and with an entry for"
                " backups: add what is missing with `registry token create FILE --name"
                " NAME` and --admin or --backup"
            )

    async def _allow_unmarked(self, by: Author) -> None:
        """Prepare all members for tokens that do not start with ``CLUSTER_PREFIX``.

        The prefix tells a member that an unknown token may be new, so that it catches
        up before refusing the client. Certificates, accounts and imported tokens lack
        the prefix, and a member that is behind would refuse them as unknown. So all
        members are told, once, that such tokens may exist.
        """
        if UNMARKED_ALLOWED in self._store.marks:
            return
        await self._mark(by, UNMARKED_ANNOUNCED)
        if missing := (await self._confirm())["unconfirmed"]:
            raise TokensNotReady(
                "the first import, certificate or account needs all members: bring"
                f" back or remove {', '.join(missing)}, and try again"
            )
        await self._mark(by, UNMARKED_ALLOWED)

    async def _mark(self, by: Author, mark: str, *, is_set: bool = True) -> None:
        command = MarkTokens(mark=mark, is_set=is_set, at_ms=self._now_ms())
        await self._context.propose(command, by.within_s)

    async def _edit(
        self, by: Author, name: str, edit: Callable[[Entries], Entries]
    ) -> int:
        """Replace the entries of a token name. Return how many were removed.

        If another write has changed these entries meanwhile, the edit is retried. By
        the time we learn of the conflict, this replica has applied the other write, so
        it need not catch up with the leader before the retry.
        """
        for _ in range(MAX_TRIES):
            by.judge()
            former = self._store.holders.get(name, NO_HOLDER)
            if (tokens := tuple(edit(former.tokens))) == former.tokens:
                return 0
            edits.require_room(tokens)
            command = SetToken(
                name=name, expected=former.position, tokens=tokens, at_ms=self._now_ms()
            )
            match (await self._context.propose(command, by.within_s)).code:
                case Code.OK:
                    kept = {one.entry.identity for one in tokens}
                    return sum(t.entry.identity not in kept for t in former.tokens)
                case Code.TOKEN_TAKEN:
                    raise TokenConflict("another entry recognizes the same client")
                case Code.TOKEN_REMOVED:
                    raise TokenConflict("this secret was removed: make a new one")
                case Code.TOO_MANY_TOKENS:
                    raise TooManyTokens("the cluster is full of tokens: remove some")
                case Code.INTERNAL_REFUSAL:
                    raise InternalRefusal("the tokens were not changed")
        raise Overloaded("other requests keep changing the tokens; try again")

    async def _make_room(self, by: Author) -> None:
        """Remove some expired entries if the store is nearly full.

        While there is room, expired entries are kept, so that an administrator can
        renew them.
        """
        if self._store.share_used <= 0.9:
            return
        now_ms, stored = self._now_ms(), self._store.by_identity.values()

        def edit(present: Entries) -> Entries:
            return [one for one in present if not one.has_expired(now_ms)]

        expired = {one.entry.name for one in stored if one.has_expired(now_ms)}
        names = sorted(expired)[:MAX_IMPORTED]
        async for some in self._lane.slices(names, AT_ONCE):
            await asyncio.gather(*(self._edit(by, name, edit) for name in some))

    def _checked(self, entry: TokenEntry) -> TokenEntry:
        assert self._gate.tokens is not None
        if entry.group and not (rules := self._context.catalog.rules).token_groups:
            raise feature_is_off(
                rules.schema,
                "the cluster stores entries for groups after `registry upgrade"
                " finalize`; until then, use the tokens file",
            )
        return edits.checked(entry, [i.name for i in self._gate.tokens.declared])

    def _new(self, by: Author, entry: TokenEntry) -> StoredToken:
        return StoredToken(entry, self._now_ms(), by.judge()[:MAX_AUTHOR_CHARS])

    async def _written(self, concerned: Concerned, removed: int = 0) -> TokenWritten:
        rows = list(map(self.survey.shown, self._store.of_name(concerned.name)))
        confirmed = await self._confirm(concerned)
        return TokenWritten(tokens=rows, removed=removed, **confirmed)

    async def _confirm(self, concerned: Concerned | None = None) -> dict[str, Any]:
        """Ask all members whether they have applied all writes that we have applied.

        Returns the fields for ``TokensConfirmed``.
        """
        index = self._context.catalog.index
        answers = (await self.survey.confirmations(index, concerned)).items()
        return {
            "unconfirmed": [m for m, a in answers if not (a and a.has_applied)],
            "without_tokens": [m for m, a in answers if a and not a.has_file],
            "files": {m: a.names for m, a in answers if a and a.names},
        }
