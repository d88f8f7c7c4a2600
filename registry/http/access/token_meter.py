"""Summarizes the cluster's tokens for `registry doctor` and the metrics.

A pass over all tokens is too slow for a scrape, so it runs in the background.
"""

import asyncio

from registry.http.access.gate import Gate
from registry.replication.context import ReplicaContext
from registry.state.catalog.machine import Listener
from registry.state.catalog.tokens.entries import StoredToken, TokenEntry
from registry.state.catalog.tokens.expiry import expiring
from registry.state.catalog.tokens.store import RESTORED, SAVED_MS
from registry.wire.cluster import ExpiringToken, TokenUsage
from registry.wire.times import time_of

# The pause between two passes over all tokens, and the shorter pause after a token has
# changed.
EACH_S, AFTER_CHANGE_S = 30.0, 1.0
MAX_NAMED = 10


class TokenMeter(Listener):
    """Tracks which of the tokens in use expire soon."""

    def __init__(self, context: ReplicaContext, gate: Gate) -> None:
        self._context = context
        self._gate = gate
        self._expiring: list[StoredToken] = []
        self._due_s = 0.0
        context.listen(self)

    def tokens_changed(self, entries: list[TokenEntry]) -> None:
        self._due_s = 0.0

    def restored(self) -> None:
        self._due_s = 0.0

    async def run(self) -> None:
        """Look for expiring tokens periodically, until cancelled."""
        while True:
            if (now_s := self._context.clock.now_s()) >= self._due_s:
                self._due_s = now_s + EACH_S
                await self.check()
            await asyncio.sleep(AFTER_CHANGE_S)

    async def check(self) -> None:
        """Find the tokens that expire soon.

        An entry that is also in the tokens file never expires.
        """
        context, file = self._context, self._gate.tokens
        if file is None:
            return
        lane, now_ms = context.pacer.lane("tokens"), context.clock.wall_ms()
        found: dict[str, StoredToken] = {}
        async for holder in lane.paced(list(context.catalog.tokens.holders.values())):
            for one in expiring(holder.tokens, context.catalog.tokens.used_ms, now_ms):
                found[one.entry.identity] = one
        async for entry in lane.paced(file.entries if found else ()):
            found.pop(entry.identity, None)
        self._expiring = sorted(found.values(), key=lambda one: one.expires_ms)

    def counters(self) -> dict[str, float]:
        """Return the metrics."""
        return {
            "registry_tokens": len(self._context.catalog.tokens.by_identity),
            "registry_tokens_expiring": len(self._expiring),
        }

    def usage(self, *, with_names: bool) -> TokenUsage | None:
        """Summarize the cluster's tokens; None if there are none to report on."""
        store = self._context.catalog.tokens
        file, cluster = self._gate.tokens, self._gate.cluster
        if cluster is None or not (store.holders or RESTORED in store.marks):
            return None
        declared = {issuer.name for issuer in file.declared} if file else set()
        saved_ms = store.marks.get(SAVED_MS)
        return TokenUsage(
            entries=len(store.by_identity),
            share_used=store.share_used,
            expiring=len(self._expiring),
            first_expiring=[
                ExpiringToken(
                    one.entry.name, time_of(one.expires_ms), one.replaced_ms > 0
                )
                for one in self._expiring[:MAX_NAMED]
                if with_names
            ],
            allowed_by_file=file is not None and file.allows_cluster_tokens,
            missing_issuers=sorted(cluster.issuer_names() - declared)[:MAX_NAMED],
            needs_review=RESTORED in store.marks,
            backup_saved_at=time_of(saved_ms) if saved_ms else None,
        )
