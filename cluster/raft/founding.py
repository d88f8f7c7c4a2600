"""How a cluster begins exactly once, and how a replica with an empty disk joins one.

    empty --all peers are reachable and empty, and our id is the smallest--> member
    empty --a member sends Found, and no election has been held--> member
    empty --the cluster has held an election, and enough members replied--> joining
    joining --caught up--> member

A replica may have voted, and acknowledged entries, before it lost its disk. These rules
keep it from breaking those promises:

1. An empty replica becomes a full member at once only if *all* peers have just answered
   that no election was ever held. Otherwise a majority of wiped replicas could found a
   second cluster beside the surviving replica. If this replica ever voted or
   acknowledged an entry, at least one other replica has stored the term in which it did
   so.
2. A joining replica does not vote.
3. Before it joins, an empty replica needs a hello from at least one member of every
   majority. It then follows no leader whose term is older than the terms in those
   hellos. Otherwise a deposed leader could commit with this replica's help, and
   overwrite entries that this replica had acknowledged to the next leader. The next
   list of members may be in some logs already, so the hellos must also cover every
   majority of each possible next list.
4. An empty replica joins only after its earlier votes have expired, so that they can no
   longer elect a leader (``vote_counts_s``).
5. Rule 1 asks only the peers in the settings, which may be outdated. So if an empty
   replica gets a hello from a cluster member that its settings omit, it takes no part
   in founding until that member also turns out to be empty.
"""

from collections.abc import Callable
from typing import NamedTuple

import msgspec

from cluster.identity import Identity, Standing
from cluster.members import Members
from cluster.ports import Report
from cluster.raft import library
from cluster.raft.wire import Found, FoundQuery, FoundState, Message

ROUND_S = 0.2


class Seen(NamedTuple):
    """The cluster id, term and member list from a peer's hello."""

    cluster_id: str
    term: int
    member_list: Members


class Founding:
    """Founds a new cluster, or lets a replica with an empty disk join a cluster.

    To found a cluster, this class queries the peers repeatedly, and invites the peers
    that have empty disks. The queries end with the first election.

    ``adopt(identity)`` writes an identity to the disk and then uses it, and
    ``current()`` returns the identity in use. ``learn_term(term)`` raises our Raft term
    to ``term``. The writes of ``adopt`` and ``learn_term`` reach the disk in the order
    of the calls.
    """

    def __init__(
        self,
        *,
        current: Callable[[], Identity],
        term: Callable[[], int],
        connected: Callable[[], frozenset[str]],
        send: Callable[[str, Message], bool],
        adopt: Callable[[Identity], None],
        learn_term: Callable[[int], None],
        new_cluster_id: Callable[[], str],
        report: Report,
        vote_counts_s: float,
    ) -> None:
        self._current = current
        self._term = term
        self._connected = connected
        self._send = send
        self._adopt = adopt
        self._learn_term = learn_term
        self._new_cluster_id = new_cluster_id
        self._report = report
        self._joins_from_s = library.now_s() + vote_counts_s
        # When this process took part in founding its cluster; None if it did not.
        self.founded_s: float | None = None
        self._round = 0
        self._next_round_s = 0.0
        # The identity that this replica takes on when it founds or joins a cluster;
        # None until then. It is set only once per process.
        self._becoming: Identity | None = None
        self._answers: dict[str, FoundState] = {}
        # The content of each peer's hello, collected while this replica has no cluster.
        # Only peers whose cluster has held an election are included.
        self._seen: dict[str, Seen] = {}
        # Peers that belong to a cluster but are not in our settings. While there are
        # any, our settings may be outdated, so we take no part in founding a cluster.
        self._unlisted_members: set[str] = set()

    def tick(self, now_s: float) -> None:
        """Every ROUND_S, ask all peers whether they belong to a cluster already.

        Only some replicas ask. Among empty replicas, it is the one with the smallest
        id. After the founding, the members keep asking until the first election.
        """
        if now_s < self._next_round_s or not self._is_mine_to_ask(self._current()):
            return
        me = self._current()
        peers = set(me.members) - {me.node_id}
        if not peers:
            self._found(me)
            return
        if not peers <= self._connected():
            return
        self._next_round_s = now_s + ROUND_S
        self._round += 1
        self._answers = {}
        for peer in sorted(peers):
            self._send(peer, FoundQuery(self._round))

    def _is_mine_to_ask(self, me: Identity) -> bool:
        if me.standing is Standing.EMPTY:
            return me.node_id == min(me.members) and not self._unlisted_members
        return (
            me.standing is Standing.MEMBER and self._term() == 0 and len(me.members) > 1
        )

    def _found(self, me: Identity) -> None:
        if self._becoming is None:
            self._become(me, self._new_cluster_id(), Standing.MEMBER, "founding")
        self._next_round_s = 0.0

    def _become(
        self,
        me: Identity,
        cluster_id: str,
        standing: Standing,
        event: str,
        *,
        term: int = 0,
    ) -> None:
        if self._becoming is not None:
            return  # The identity is decided already, and is being written.
        self._becoming = msgspec.structs.replace(
            me, cluster_id=cluster_id, standing=standing
        )
        if standing is Standing.MEMBER:
            self.founded_s = library.now_s()
        self._report(event, {"cluster_id": cluster_id})
        # Write the term to disk before the identity. If we crashed with only the
        # identity written, we would restart as part of the cluster, and would not ask
        # the peers for the term again.
        self._learn_term(term)
        self._adopt(self._becoming)

    def on_query(self, peer: str, message: FoundQuery) -> None:
        """Tell a peer that wants to found a cluster our cluster id and our term.

        We do not answer if we have no cluster yet, and know of a cluster member that is
        missing from our settings. Those settings may be outdated, so we must not help
        to found a cluster (rule 5 at the top of this file).
        """
        if self._unlisted_members and self._becoming is None:
            return
        # If we have just founded or joined a cluster, answer with that cluster's id,
        # even if our new identity is not on disk yet.
        mine = self._becoming or self._current()
        state = FoundState(message.round, mine.cluster_id, self._term())
        self._send(peer, state)

    def on_state(self, peer: str, message: FoundState) -> None:
        """Record a peer's answer to our FoundQuery, and act once all have answered.

        We do nothing if any peer has seen an election. Otherwise, an empty replica
        founds a cluster if no peer has one. A replica that has a cluster invites the
        empty peers, unless some peer belongs to another cluster.
        """
        if message.round != self._round:
            return
        me = self._current()
        self._answers[peer] = message
        if set(self._answers) != set(me.members) - {me.node_id}:
            return
        answers, self._answers = self._answers, {}
        if any(a.term > 0 for a in answers.values()) or not self._is_mine_to_ask(me):
            return
        known = {a.cluster_id for a in answers.values() if a.cluster_id}
        if me.standing is Standing.EMPTY:
            if not known:
                self._found(me)
            return
        if known <= {me.cluster_id}:
            for name in sorted(n for n, a in answers.items() if not a.cluster_id):
                self._send(name, Found(me.cluster_id, list(me.members)))

    def on_found(self, _: str, message: Found) -> None:
        """Become a founding member, if this replica has no cluster yet."""
        me = self._current()
        if (
            me.standing is Standing.EMPTY
            and tuple(sorted(message.members)) == me.members
            and not self._unlisted_members
        ):
            self._become(me, message.cluster_id, Standing.MEMBER, "founded")

    def on_cluster_seen(self, peer: str, seen: Seen) -> None:
        """Record a peer's hello; if our disk is empty, try to join the peer's cluster.

        We join once we have hellos from enough members of that cluster (rule 3 at the
        top of this file). To count them, we use the newest member list in those hellos.
        We do not use our own list, since it comes only from our settings.
        """
        me = self._current()
        # Forget what the peer said before, because it may have restarted and lost its
        # disk in the meantime.
        self._answers.pop(peer, None)
        self._seen.pop(peer, None)
        self._unlisted_members.discard(peer)
        if me.standing is not Standing.EMPTY or not seen.cluster_id or not seen.term:
            return
        if peer not in me.members:
            self._unlisted_members.add(peer)
        if not self._may_join():
            return
        self._seen[peer] = seen
        known = {p: s for p, s in self._seen.items() if s.cluster_id == seen.cluster_id}
        member_list = max(
            (one.member_list for one in known.values()),
            key=lambda member_list: member_list.epoch,
        )
        if member_list.is_enough_to_hear(known, me=me.node_id):
            term = max(one.term for one in known.values())
            event = "joining with an empty disk"
            me = me.with_members(member_list)
            self._become(me, seen.cluster_id, Standing.JOINING, event, term=term)

    def _may_join(self) -> bool:
        return library.now_s() >= self._joins_from_s

    def must_hear(self, peer: str) -> bool:
        """True if we need a new handshake with ``peer``, to join its cluster.

        An empty replica must wait ``vote_counts_s`` after its start before it joins,
        and hellos that arrive during that wait do not count. So this is true if the
        wait is over, and we have not recorded a hello from ``peer`` since.
        """
        return self._may_join() and peer not in self._seen

    @property
    def is_awaiting_members(self) -> bool:
        """True if we have seen a cluster, but too few of its members to join it."""
        return bool(self._seen) and self._becoming is None
