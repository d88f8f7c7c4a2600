"""Asks all members about their tokens files, and whether they have applied a write."""

from collections import defaultdict
from collections.abc import Iterable

import msgspec
from msgspec import Struct
from msgspec.msgpack import decode, encode

from registry.http.access.accounts import KUBERNETES, Account
from registry.http.access.gate import Gate
from registry.http.access.token_file import GrantsOfAccount, Tokens
from registry.ports import AllMembers, Consensus
from registry.replication.context import ReplicaContext
from registry.state.catalog.tokens.entries import StoredToken, TokenEntry
from registry.state.catalog.tokens.store import COUNTED_SINCE_MS, RESTORED
from registry.wire.times import Time, time_of
from registry.wire.tokens import Token, TokenList

# APPLY_S is how long a member may take to apply a write. ANSWER_S is how long it may
# take to answer a query.
APPLY_S, ANSWER_S = 1.0, 1.5
MAX_NAMES = 10
# The size limit of one page of the token list. The page ends after the entry with which
# it exceeds this size.
MAX_PAGE_BYTES = 128 * 1024
_CONFIRM, _LIST = "tokens.confirm", "tokens.list"


class Concerned(Struct, frozen=True):
    """Selects the current or removed token entries that a write affects."""

    name: str
    # If set, select only the entry with this id.
    entry_id: str = ""
    # If set, select only entries that have a secret, and whose id is not listed here.
    secrets_except: tuple[str, ...] | None = None
    # True if the write removes entries. Only then does the response warn that other
    # entries still match the same account.
    is_removal: bool = False

    def has(self, entry: TokenEntry) -> bool:
        if entry.name != self.name:
            return False
        if self.secrets_except is not None:
            return bool(entry.sha256) and entry.id not in self.secrets_except
        return self.entry_id in ("", entry.id)


class Confirmation(Struct):
    """A member's reply to ``TokenSurvey.confirmations``.

    It says whether the member has applied a write, and what its tokens file contains.
    """

    has_applied: bool
    has_file: bool
    allows_cluster_tokens: bool
    # A write changes only the cluster's tokens, so the member's tokens file may still
    # let the affected clients in. These are the names of the tokens in that file that
    # do so.
    names: list[str]


class TokenPageQuery(Struct, frozen=True):
    """A query for one page of the token list."""

    limit: int
    name: str = ""
    search: str = ""
    # The name and the id of the previous page's last entry, with a colon between.
    after: str = ""


class _Page(Struct):
    rows: list[Token]
    has_more: bool


class TokenSurvey:
    """Asks all members about their tokens, and answers when they ask us.

    The SHA-256 digests of the secrets are never sent.
    """

    def __init__(
        self,
        context: ReplicaContext,
        gate: Gate,
        consensus: Consensus,
        members: AllMembers,
    ) -> None:
        self._context, self._gate = context, gate
        self._consensus, self._members = consensus, members
        self._lane = context.pacer.lane("tokens")
        members.answer(_CONFIRM, self._confirm)
        members.answer(_LIST, self._list_file)

    async def confirmations(
        self, index: int = 0, concerned: Concerned | None = None
    ) -> dict[str, Confirmation | None]:
        """Return each member's reply, or None for a member that did not reply.

        A member replies once it has applied ``index``, or after ``APPLY_S``.
        """
        return await self._ask(_CONFIRM, (index, concerned), Confirmation)

    async def admitting_in_cluster(self, removed: Concerned) -> list[str]:
        """Name the cluster tokens that still let in the accounts of a removed token.

        An account can match several entries, so removing one may not lock it out.
        """
        assert self._gate.cluster is not None
        entries = await self._entries(removed)
        names = await self._covering(entries, self._gate.cluster.grants_of_account)
        return sorted(names)[:MAX_NAMES]

    async def page(self, wanted: TokenPageQuery) -> TokenList:
        """Return one page of the token list, from the cluster and the members' files.

        The page is merged from several sources: the cluster's tokens, and each member's
        tokens file. Each source supplies one sorted page, and may have more entries
        after it. The merged page ends where the first of these incomplete sources ends.
        If it went further, it could skip entries that this source has not sent yet.
        """
        answers = await self._ask(_LIST, wanted, _Page)
        files = {member: page for member, page in answers.items() if page}
        store = self._context.catalog.tokens
        own = await self._page(wanted, list(store.by_identity.values()))
        # Find out which members have each row. Compare whole rows in encoded form,
        # since two members' files may give the same entry different permissions.
        members: defaultdict[bytes, list[str]] = defaultdict(list)
        for member, page in files.items():
            for encoded in dict.fromkeys(map(encode, page.rows)):
                members[encoded].append(member)
        rows = own.rows.copy()
        async for encoded, having in self._lane.paced(members.items()):
            rows.append(row := decode(encoded, type=Token))
            row.only_at = tuple(having) if len(having) < len(files) else ()
            row.last_used_at = _time(store.used_ms.get(row.id))
        rows.sort(key=_order)
        ends = [_order(p.rows[-1]) for p in (own, *files.values()) if p.has_more]
        if len(rows) > wanted.limit:
            ends.append(_order(rows[wanted.limit - 1]))
        end = min(ends, default=None)
        return TokenList(
            tokens=[row for row in rows if end is None or _order(row) <= end],
            unanswered=[member for member in answers if member not in files],
            counted_since=_time(store.marks.get(COUNTED_SINCE_MS)),
            needs_review=RESTORED in store.marks,
            next=":".join(end) if end else None,
        )

    def shown(self, token: StoredToken | TokenEntry) -> Token:
        """Describe a token entry from the cluster or from the tokens file."""
        fields = msgspec.structs.asdict(entry := _entry(token))
        del fields["sha256"]
        row = Token(id=entry.id, source="file", **fields)
        if isinstance(token, StoredToken):
            row.source, row.created_by = "cluster", token.created_by
            row.created_at = _time(token.created_ms)
            row.expires_at = _time(token.expires_ms)
            row.expired = token.has_expired(self._context.clock.wall_ms())
            row.replaced_at = _time(token.replaced_ms)
            row.last_used_at = _time(self._context.catalog.tokens.used_ms.get(row.id))
        return row

    async def _ask[T](
        self, topic: str, question: object, kind: type[T]
    ) -> dict[str, T | None]:
        until_s = self._context.clock.now_s() + ANSWER_S
        answers = await self._members.ask(topic, encode(question), deadline_s=until_s)
        return {
            member: None if answer is None else decode(answer, type=kind)
            for member, answer in sorted(answers.items())
        }

    async def _confirm(self, question: bytes) -> bytes:
        index, concerned = decode(question, type=tuple[int, Concerned | None])
        until_s = self._context.clock.now_s() + APPLY_S
        has_applied = await self._consensus.wait_stored(index, deadline_s=until_s)
        if (file := self._gate.tokens) is None:
            return encode(Confirmation(has_applied, False, False, []))
        names = await self._admitting_in(file, concerned) if concerned else []
        allows = file.allows_cluster_tokens
        return encode(Confirmation(has_applied, True, allows, names))

    async def _admitting_in(self, file: Tokens, concerned: Concerned) -> list[str]:
        entries = await self._entries(concerned)
        same = {one.identity for one in entries}
        names: set[str] = set()
        async for some in self._lane.slices(file.entries):
            names |= {e.name for e in some if concerned.has(e) or e.identity in same}
        if concerned.is_removal:
            names |= await self._covering(entries, file.grants_of_account)
        return sorted(names)[:MAX_NAMES]

    async def _entries(self, concerned: Concerned) -> list[TokenEntry]:
        store = self._context.catalog.tokens
        present = (one.entry for one in store.of_name(concerned.name))
        slices = self._lane.slices([*present, *store.removed.values()])
        return [one async for some in slices for one in filter(concerned.has, some)]

    async def _covering(
        self, entries: list[TokenEntry], grants_of: GrantsOfAccount
    ) -> set[str]:
        """Return the names of the tokens that also match these entries' accounts.

        A token counts only if it fully covers one of an entry's patterns, that is, if
        it matches every account that the pattern matches.
        """
        names: set[str] = set()
        async for entry in self._lane.paced(entries):
            issuers = [entry.issuer or KUBERNETES]
            pairs = (one.split("/") for one in entry.service_account)
            accounts = [Account(namespace, name) for namespace, name in pairs]
            accounts += [Account("", one) for one in entry.subject]
            if entry.group:
                groups = tuple((entry.issuer, one) for one in entry.group)
                accounts.append(Account("", "", groups))
            names |= {g.name for one in accounts for g in grants_of(issuers, one)}
        return names

    async def _list_file(self, question: bytes) -> bytes:
        file, wanted = self._gate.tokens, decode(question, type=TokenPageQuery)
        return encode(await self._page(wanted, file.entries if file else ()))

    async def _page(
        self, wanted: TokenPageQuery, tokens: Iterable[StoredToken | TokenEntry]
    ) -> _Page:
        after, search = wanted.after.rpartition(":")[::2], wanted.search.lower()
        found = defaultdict(list)
        async for token in self._lane.paced(tokens):
            name = _entry(token).name
            is_wanted = wanted.name in ("", name) and search in name.lower()
            if is_wanted and (place := _order(_entry(token))) > after:
                found[place].append(token)
        rows: list[Token] = []
        size_bytes = 0
        async for place in self._lane.paced(sorted(found)):
            if len(rows) >= wanted.limit or size_bytes > MAX_PAGE_BYTES:
                return _Page(rows, has_more=True)
            rows += (more := list(map(self.shown, found[place])))
            size_bytes += len(encode(more))
        return _Page(rows, has_more=False)


def _entry(token: StoredToken | TokenEntry) -> TokenEntry:
    return token.entry if isinstance(token, StoredToken) else token


def _order(row: Token | TokenEntry) -> tuple[str, str]:
    return row.name, row.id


def _time(at_ms: int | None) -> Time | None:
    return time_of(at_ms) if at_ms else None
