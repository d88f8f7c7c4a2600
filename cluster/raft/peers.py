"""This replica's view of its peers: their hellos, health, and last contact."""

from collections.abc import Callable
from dataclasses import dataclass

from cluster.identity import Identity
from cluster.ports import Report
from cluster.raft.hello import NOT_A_MEMBER, Hello, decode, refusal
from cluster.status import OTHER_HISTORY, REMOVED, Condition, MemberView

REPORT_EVERY_S = 60.0
# The most refused handshakes to remember. We store each refusal under the node id that
# the connecting side claims. That side could claim any number of different ids, so the
# table needs a limit.
MAX_REPORTED = 1_000
# A refused handshake is shown in the status for this long. That is enough, since a
# refused replica dials again every second.
REFUSAL_COUNTS_S = 2.5
# A peer counts as alive if it has sent a frame within this time. While it is alive,
# another process with the same node id is refused.
LIVE_S = 2.0
# A peer's health report is shown for this long. The peer sends one each second.
CONDITION_COUNTS_S = 5.0


@dataclass(slots=True)
class Peer:
    """One other member."""

    hello: Hello | None = None
    is_connected: bool = False
    heard_s: float | None = None
    applied_index: int | None = None
    schema: int = 0
    # The reason code with which the peer refused our last hello; empty if it accepted
    # the hello.
    refused_us: str = ""
    # Term and index of the last entry in the peer's log. None if the peer's version is
    # too old to report them.
    log_end: tuple[int, int] | None = None
    condition: Condition | None = None
    # True if the peer reported that it lags the leader by at most ``Timing.near_s``.
    is_near: bool = False
    # When ``condition`` and ``is_near`` arrived.
    condition_s: float = 0.0


class Peers:
    """The other members, and any non-members whose hello we accepted, by id.

    Invariant: a peer's ``hello`` comes from its present process (its incarnation).
    Frames from an earlier process of that peer are ignored.
    """

    def __init__(
        self,
        ids: tuple[str, ...],
        *,
        now_s: Callable[[], float],
        new_life: Callable[[str], None],
        contradicts: Callable[[str, Hello], bool],
        report: Report,
    ) -> None:
        """Start with the other members, whose node ids are ``ids``.

        The callback ``contradicts(peer, hello)`` returns True if the peer's hello shows
        that its log conflicts with ours.
        """
        self._peers = {peer: Peer() for peer in ids}
        # Ids of the other members.
        self.members = frozenset(ids)
        self._now_s = now_s
        self._new_life = new_life
        self._contradicts = contradicts
        self._report = report
        self._reported: dict[tuple[str, str, str], float] = {}
        # Maps a node id to the reason and time of its last refused handshake. Includes
        # replicas that are not members.
        self._refusals: dict[str, tuple[str, float]] = {}
        # The number of refused hellos, for the metrics.
        self.refused = 0
        # For the metrics: the number of frames that were dropped because the peer had
        # sent them before it restarted.
        self.stale_frames = 0

    def __getitem__(self, peer: str) -> Peer:
        """Return what is known of ``peer``."""
        return self._peers[peer]

    def find(self, peer: str) -> Peer:
        """Return what is known of ``peer``; an empty record if it is unknown."""
        return self._peers.get(peer) or Peer()

    def become(self, members: frozenset[str]) -> None:
        """Replace the set of the other members' ids."""
        for peer in members - self.members:
            self._peers.setdefault(peer, Peer())
        self.members = members

    def _of_members(self) -> list[tuple[str, Peer]]:
        return [(name, self._peers[name]) for name in sorted(self.members)]

    def judge(
        self, me: Identity, min_schema: int, peer: str, data: bytes
    ) -> str | None:
        """Decide whether to accept the hello in ``data``.

        If we accept it, store it and return None. Otherwise return the code of the
        reason for refusing it.
        """
        hello = decode(data)
        reason = refusal(me, min_schema, peer, hello)
        if reason is None and hello is not None and me.cluster_id == hello.cluster_id:
            reason = OTHER_HISTORY if self._contradicts(peer, hello) else None
        if reason is None and hello is not None:
            reason = self._admit(peer, self._peers.setdefault(peer, Peer()), hello)
        if reason is None:
            self._refusals.pop(peer, None)
        else:
            self.refused += 1
            self._note_refusal(peer, reason)
            self.report_refusal("refused a peer", peer, reason)
        return reason

    def _note_refusal(self, peer: str, reason: str) -> None:
        if peer in self._refusals or len(self._refusals) < MAX_REPORTED:
            self._refusals[peer] = reason, self._now_s()

    def refusal_of(self, peer: str) -> str:
        """Return why a recent handshake with ``peer`` was refused by either side.

        Returns "" if none was refused. The peer need not be a member.
        """
        reason, at_s = self._refusals.get(peer, ("", 0.0))
        return reason if self._now_s() - at_s < REFUSAL_COUNTS_S else ""

    def _admit(self, peer: str, known: Peer, hello: Hello) -> str | None:
        former = known.hello
        if former is not None and former.incarnation != hello.incarnation:
            if known.is_connected and self._is_live(known):
                return "duplicate_id"
            known.applied_index = None
            known.condition, known.is_near = None, False
            self._new_life(peer)
        known.hello = hello
        known.log_end = None if hello.logs is None else hello.logs.reaches.end
        known.schema = hello.schema
        return None

    def report_refusal(self, event: str, peer: str, reason: str) -> None:
        """Log a refused handshake; repeats are logged once per REPORT_EVERY_S."""
        now_s = self._now_s()
        key = (event, peer, reason)
        if len(self._reported) >= MAX_REPORTED:
            self._reported = {k: s for k, s in self._reported.items() if s > now_s}
        if now_s >= self._reported.get(key, 0.0) and len(self._reported) < MAX_REPORTED:
            self._reported[key] = now_s + REPORT_EVERY_S
            self._report(event, {"peer": peer, "reason": reason})

    def _is_live(self, peer: Peer) -> bool:
        return peer.heard_s is not None and self._now_s() - peer.heard_s < LIVE_S

    def refused_by(self, peer: str, reason: str) -> None:
        """A peer has refused our hello."""
        if peer in self._peers:
            self._peers[peer].refused_us = reason
        self._note_refusal(peer, reason)
        self.report_refusal("refused by a peer", peer, reason)

    def let_in(self, peer: str) -> None:
        """A peer has accepted our hello, so frames can be sent to it."""
        known = self._peers[peer]
        known.is_connected = True
        known.refused_us = ""
        self._refusals.pop(peer, None)

    def heard(self, peer: str, incarnation: bytes) -> bool:
        """Note a frame of ``peer``; False if it was sent before the peer's restart."""
        known = self._peers[peer]
        if known.hello is None or known.hello.incarnation != incarnation:
            self.stale_frames += 1
            return False
        known.heard_s = self._now_s()
        return True

    def said(self, peer: str, condition: Condition, *, is_near: bool) -> None:
        """Store the health report that a peer has sent about itself."""
        known = self._peers[peer]
        known.condition, known.condition_s = condition, self._now_s()
        known.is_near = is_near

    def near(self) -> frozenset[str]:
        """Ids of the connected peers that recently reported being up to date."""
        since_s = self._now_s() - CONDITION_COUNTS_S
        return frozenset(
            name
            for name, peer in self._peers.items()
            if peer.is_connected and peer.is_near and peer.condition_s > since_s
        )

    def connected(self) -> frozenset[str]:
        """Ids of the peers to which frames can be sent."""
        return frozenset(
            name for name, peer in self._peers.items() if peer.is_connected
        )

    def ahead_of(self, epoch: int) -> frozenset[str]:
        """Ids of the peers whose member list has a version newer than ``epoch``."""
        return frozenset(
            name
            for name, peer in self._peers.items()
            if peer.hello is not None and peer.hello.epoch > epoch
        )

    def addresses_of(self, peer: str) -> list[str]:
        """Return the addresses that other peers' hellos give for ``peer``."""
        hellos = (one.hello for one in self._peers.values() if one.hello is not None)
        return [h.peer_addresses[peer] for h in hellos if peer in h.peer_addresses]

    def refusals(self) -> dict[str, str]:
        """Map each member that refuses our hello to its reason code."""
        return {n: p.refused_us for n, p in self._of_members() if p.refused_us}

    def with_other_history(self) -> list[str]:
        """Sorted ids of the replicas whose acknowledged writes conflict with ours.

        The result may include replicas that are not in our member list. Our own disk
        may have been restored from an old image, and our member list may then be
        outdated.
        """
        recent = {peer: self.refusal_of(peer) for peer in self._refusals}
        codes = recent.items() | self.refusals().items()
        return sorted({peer for peer, code in codes if code == OTHER_HISTORY})

    def non_members(self) -> tuple[str, ...]:
        """Sorted ids of the replicas that were recently refused as non-members."""
        others = sorted(self._refusals.keys() - self.members)
        return tuple(p for p in others if self.refusal_of(p) in (NOT_A_MEMBER, REMOVED))

    def missing(self) -> list[str]:
        """Return the members that cannot be reached, sorted."""
        return sorted(self.members - self.connected())

    def silent_for(self, span_s: float) -> list[str]:
        """Return the connected members that were silent for ``span_s``, sorted."""
        since_s = self._now_s() - span_s
        return sorted(
            name
            for name, peer in self._of_members()
            if peer.is_connected and (peer.heard_s is None or peer.heard_s <= since_s)
        )

    def schemas(self) -> dict[str, int]:
        """Return the newest schema that each member understands."""
        return {name: peer.schema for name, peer in self._of_members()}

    def all_know_changes(self) -> bool:
        """True if every connected member supports changes of the members."""
        hellos = [peer.hello for _, peer in self._of_members() if peer.is_connected]
        return all(hello is None or hello.knows_changes for hello in hellos)

    def status(self) -> list[MemberView]:
        """Describe every peer."""
        now = self._now_s()
        return [
            MemberView(
                node_id=name,
                advertise=peer.hello.advertise if peer.hello else "",
                connected=peer.is_connected,
                applied_index=peer.applied_index,
                contact_age_s=None if peer.heard_s is None else now - peer.heard_s,
                schema=peer.schema or None,
                address=peer.hello.address if peer.hello else "",
                greeted=peer.hello is not None,
                condition=peer.condition
                if now - peer.condition_s < CONDITION_COUNTS_S
                else None,
            )
            for name, peer in self._of_members()
        ]
