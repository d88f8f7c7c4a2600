"""Builds the grants for the tokens that the cluster stores in its catalog.

A *grant* says what one client may do. It is built on first use, so loading a snapshot
with many tokens does not stall the replica. If an entry in use changes or expires, the
gate re-checks all clients.

A secret that was made for the cluster starts with ``CLUSTER_PREFIX``, so a replica can
tell that it may just not have received the entry yet. Certificates, accounts and
imported tokens have no such prefix. Instead, all members are told before the first of
these entries is added. A replica that was removed from the cluster before then was
never told, so it refuses these clients as unknown.
"""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import replace
from math import inf

from registry.diagnosis.refused_tokens import FormerToken
from registry.http.access.accounts import KUBERNETES, Account, AccountIndex
from registry.http.access.entries import certificate_name, grant_for
from registry.http.access.grants import Grant
from registry.http.access.token_file import Tokens
from registry.replication.context import ReplicaContext
from registry.state.catalog.machine import Listener
from registry.state.catalog.tokens.entries import (
    BY_CERTIFICATE,
    BY_SECRET,
    StoredToken,
    TokenEntry,
)
from registry.state.catalog.tokens.store import UNMARKED_ALLOWED, StoredTokens

# The wall clock can jump, so expiry is detected by polling.
CHECK_EVERY_S = 0.2


class ClusterTokens(Listener):
    """Finds and caches the grants of the tokens that the cluster stores.

    Invariant: every grant in ``_grants`` belongs to a stored, unexpired entry.
    """

    def __init__(
        self,
        context: ReplicaContext,
        wall_s: Callable[[], float],
        renew: Callable[[], None],
    ) -> None:
        """Start following the cluster's tokens.

        This object calls ``renew`` when a grant that it has returned becomes invalid,
        so that the gate can check its clients again.
        """
        self._catalog = context.catalog
        self._wall_s = wall_s
        self._renew_gate = renew
        # The grants that have been built, by ``TokenEntry.identity``.
        self._grants: dict[str, Grant] = {}
        # The same grants by the digest of their secret, so that a request need not
        # build the identity string.
        self._by_digest: dict[bytes, Grant] = {}
        # The first expiry among ``_grants``, and the timer that waits for it.
        self._ends_s = inf
        self._timer: asyncio.TimerHandle | None = None
        self._index_accounts()
        context.listen(self)

    @property
    def store(self) -> StoredTokens:
        return self._catalog.tokens

    def of_digest(self, digest: bytes) -> Grant | None:
        """Return a secret's grant, or None if the secret is unknown or has expired."""
        grant = self._by_digest.get(digest)
        if grant is None and (grant := self._grant(BY_SECRET + digest.hex())):
            self._by_digest[digest] = grant
        return grant

    def of_certificate(self, name: str) -> Grant | None:
        """Like ``of_digest``, for a name in a certificate."""
        return self._grant(*identities_of([name]))

    def grants_of_account(self, issuers: Iterable[str], one: Account) -> list[Grant]:
        """Return the grants of all entries that match an account."""
        grants = map(self._grant, self.accounts.matching(issuers, one))
        return list(filter(None, grants))

    def with_accounts(self, file: Tokens) -> Tokens:
        """Return a copy of ``file`` that also accepts the cluster's accounts.

        An account is a client that logs in with a signed token. In the copy, it gets
        the grants of the matching entries in both the file and the cluster. The copy
        also lists the issuers that the cluster's entries refer to.
        """

        def grants(issuers: Iterable[str], account: Account) -> list[Grant]:
            ours = self.grants_of_account(issuers, account)
            return [*file.grants_of_account(issuers, account), *ours]

        names = self.issuer_names()
        needed = (issuer for issuer in file.declared if issuer.name in names)
        issuers = tuple(dict.fromkeys((*file.issuers, *needed)))
        if UNMARKED_ALLOWED in self.store.marks:
            file = replace(file, listed_in="`registry token list`")
        return replace(file, issuers=issuers, grants_of_account=grants)

    def issuer_names(self) -> set[str]:
        """Return the names of the issuers that appear in the cluster's entries."""
        present = self.store.by_identity
        return {issuer for one, issuer in self._indexed.items() if one in present}

    def has_lost_keys(self, identity: str) -> bool:
        """True if an entry has lost its permissions for the key-value store.

        That can happen through a change, a removal or an expiry.
        """
        found = self.store.by_identity.get(identity)
        if found is not None and found.entry.has_keys:
            return self.has_expired(found)
        return identity in self.store.lost_keys

    def why_ended(self, identity: str) -> FormerToken | None:
        """Return the name of a former entry, and whether it expired or was removed."""
        if (found := self.store.by_identity.get(identity)) is not None:
            expired = FormerToken(found.entry.name, "expired")
            return expired if self.has_expired(found) else None
        removed = self.store.removed.get(identity)
        return None if removed is None else FormerToken(removed.name, "removed")

    def has_expired(self, token: StoredToken) -> bool:
        return token.has_expired(self._wall_s() * 1000)

    def tokens_changed(self, entries: list[TokenEntry]) -> None:
        self._add_accounts(entries)
        store = self.store
        stored = len(store.by_identity) + len(store.lost_keys) + len(store.removed)
        if len(self._indexed) > 2 * stored:
            self._index_accounts()
        in_use = [one for one in entries if self._grants.pop(one.identity, None)]
        # ``_renew`` makes the gate check all clients again, which also drops their
        # cached responses. Skip that if all changed entries are secrets that no client
        # has used.
        if in_use or not all(one.sha256 for one in entries):
            self._renew()

    def restored(self) -> None:
        self._index_accounts()
        if self._grants or self.store.holders:
            self._grants = {}
            self._renew()

    def _renew(self) -> None:
        self._by_digest = {}
        self._renew_gate()

    def _index_accounts(self) -> None:
        # An index that, given an account, finds the identities of all token entries
        # that match it. The index includes removed entries.
        self.accounts = AccountIndex[str]()
        # Maps each identity in ``accounts`` to its issuer.
        self._indexed: dict[str, str] = {}
        self._add_accounts(one.entry for one in self.store.by_identity.values())
        self._add_accounts(self.store.lost_keys.values())
        self._add_accounts(self.store.removed.values())

    def _add_accounts(self, entries: Iterable[TokenEntry]) -> None:
        for entry in entries:
            if entry.accounts and (identity := entry.identity) not in self._indexed:
                self._indexed[identity] = entry.issuer or KUBERNETES
                self.accounts.add(entry, identity)

    def _grant(self, identity: str) -> Grant | None:
        if (grant := self._grants.get(identity)) is not None:
            return grant
        found = self.store.by_identity.get(identity)
        if found is None or self.has_expired(found):
            return None
        grant = self._grants[identity] = grant_for(found.entry, is_of_cluster=True)
        if found.expires_ms:
            self._ends_s = min(self._ends_s, found.expires_ms / 1000)
            if self._timer is None:
                self._check_later()
        return grant

    def _check_later(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(CHECK_EVERY_S, self._check)

    def _check(self) -> None:
        if self._wall_s() < self._ends_s:
            self._check_later()
        else:
            self._grants, self._ends_s, self._timer = {}, inf, None
            self._renew()


def identities_of(names: Iterable[str]) -> list[str]:
    """Return the ``TokenEntry.identity`` for each name in a certificate."""
    return [BY_CERTIFICATE + certificate_name(name) for name in names]
