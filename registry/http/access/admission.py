"""Authenticates a request, although this replica may lack the cluster's newest tokens.

1. Before the replica refuses a client whose token may be new, it catches up with the
   leader. If it cannot catch up, the client is told to try again.
2. Normally a known token is accepted even without a leader. But the disk of a starting
   replica may hold tokens that were removed long ago. So until the replica has caught
   up, it accepts the cluster's tokens only for reads, and only while it has no contact
   with a leader.
3. After a restart, only a leader can confirm that the last log entries are committed.
   If those entries change a token, this replica may have enforced that change before
   the restart, and must not undo it. So it accepts none of the cluster's tokens until
   it has applied those entries again. It also accepts none while it refills an empty
   disk.
4. A request to the key-value store does not fail at once. It waits for a leader, just
   like a request with a token from the tokens file. The store's clients have no other
   replica to try, and Spring treats every 5xx response as an empty folder of keys.
"""

import asyncio
from collections.abc import Callable

from registry.errors import KeysMissing, TokenUnconfirmed, Unauthenticated
from registry.http.access.entries import CLUSTER_PREFIX
from registry.http.access.gate import Gate, token_of
from registry.http.access.grants import STRANGER, Grant
from registry.http.access.token_file import digest_of
from registry.http.request import ConnectionPeer
from registry.ports import Consensus
from registry.replication.confirmations import Confirmations
from registry.replication.context import ReplicaContext
from registry.replication.readiness import is_leader_silent, is_sure_of_schema
from registry.state.catalog.commands import SetToken
from registry.state.catalog.tokens.entries import BY_SECRET
from registry.state.catalog.tokens.store import UNMARKED_ANNOUNCED

# ``Gate.admit``, or a function with the same results and exceptions.
Admit = Callable[[ConnectionPeer, str | None], Grant | None]
# Each log entry that changes a token contains these bytes.
_SETS_TOKEN = str(SetToken.__struct_config__.tag).encode()
# The pause between two tries to catch up.
RETRY_S = 0.2


class Admission:
    """Authenticates requests, catching up with the leader first if needed.

    ``Gate`` knows only the tokens that this replica has applied. If those may be
    outdated for a request, this class waits for the newer ones, and asks the gate
    again.
    """

    def __init__(
        self, gate: Gate, context: ReplicaContext, consensus: Consensus
    ) -> None:
        self._gate = gate
        self._context = context
        self._is_current = Confirmations(consensus).is_current
        self._may_apply = consensus.may_apply
        self._has_replayed = self._has_caught_up = False

    async def admit(
        self,
        admit: Admit,
        caller: ConnectionPeer,
        authorization: str | None,
        *,
        is_read: bool,
        deadline_s: Callable[[], float] | None = None,
    ) -> Grant | None:
        """Authenticate a request with the function ``admit``, and return the grant.

        If this replica's tokens may be outdated, it first catches up with the leader,
        and then calls ``admit`` again. It raises TokenUnconfirmed if it needs to catch
        up but cannot. With ``deadline_s``, it keeps trying until that deadline.
        """
        try:
            grant = admit(caller, authorization)
        except Unauthenticated:
            if not self._may_be_new(caller, authorization):
                raise
            is_needed = True
        else:
            if grant is STRANGER:
                try:
                    known = self._gate.admit(caller, authorization)
                except Unauthenticated, KeysMissing:
                    known = None
                if not self._may_be_new(caller, authorization):
                    return grant
                # The client lacks the permission here, but may have been given it a
                # moment ago, so we try to catch up with the leader. If we already know
                # and trust the client's token, catching up is optional: if it fails, we
                # assume that the client lacks the permission, and do not wait for a
                # leader.
                is_needed = known is None or not self._trusts(known, is_read=is_read)
            elif grant is None or self._trusts(grant, is_read=is_read):
                return grant
            else:
                is_needed = True
        until_s = deadline_s() if deadline_s else 0.0
        while not await self._is_current():
            if not is_needed:
                return STRANGER
            is_late = self._context.clock.now_s() + RETRY_S > until_s
            if is_late or self._context.view().stopping:
                raise TokenUnconfirmed(
                    "this replica may lack the cluster's newest tokens; try again, or"
                    " ask another replica"
                )
            await asyncio.sleep(RETRY_S)
        return admit(caller, authorization)

    def _trusts(self, grant: Grant, *, is_read: bool) -> bool:
        """True if the grant may be used without catching up.

        See rules 2 and 3 in the module's docstring.
        """
        if self._has_caught_up or not grant.is_of_cluster:
            return True
        if (view := self._context.view()).caught_up:
            # Cache this: it stays true, and building the view is costly.
            self._has_caught_up = True
            return True
        return is_read and is_leader_silent(view) and self._has_former_tokens()

    def _has_former_tokens(self) -> bool:
        """True once all token changes from before the restart are applied again."""
        self._has_replayed = self._has_replayed or not self._may_apply(_SETS_TOKEN)
        return self._has_replayed

    def _may_be_new(self, caller: ConnectionPeer, authorization: str | None) -> bool:
        """True if the client may have a token that this replica has not applied."""
        file, catalog = self._gate.tokens, self._context.catalog
        token = token_of(authorization or "")
        digest = digest_of(token)
        if file is None or digest in file.by_digest:
            return False
        is_removed = BY_SECRET + digest.hex() in catalog.tokens.removed
        if token.startswith(CLUSTER_PREFIX):
            return not is_removed
        if not caller.names and (is_removed or not token):
            return False
        if UNMARKED_ANNOUNCED in catalog.tokens.marks:
            return True
        # This replica has not seen the flag ``UNMARKED_ANNOUNCED``. Every member
        # applies that flag before the first token without the cluster prefix is added.
        # So normally the cluster has no such token, and the client's token cannot be a
        # new one. But a member that has lost its disk may have lost the flag, too.
        view, rules = self._context.view(), catalog.rules
        if view.caught_up or not file.allows_cluster_tokens:
            return False
        is_older = rules.schema and not rules.tokens and is_sure_of_schema(view)
        return not (is_older and self._has_former_tokens())
