"""What a replica does after it was removed from the cluster.

    member --a peer or its own log says so--> removed --STOPS_AFTER_S--> stops
    removed --a leader contacts it--> member

No member sends anything to a removed replica, so it can only answer reads from memory.
It keeps answering them until load balancers have moved its clients to other replicas.
"""

from collections.abc import Callable

from cluster.ports import Report
from cluster.raft import library
from cluster.raft.leader_contact import LeaderContact
from cluster.status import removal_text

# A removed replica keeps running for this long, so that its clients can move away.
# Kubernetes probes readiness every 3 s, and takes a replica out of its Service after
# the second failure. Then the proxies on all machines need time to learn of that.
STOPS_AFTER_S = 10.0


class Removal:
    """Tracks whether this replica was removed from the cluster, and since when."""

    def __init__(
        self,
        node_id: str,
        leader_contact: LeaderContact,
        *,
        is_listed: Callable[[], bool],
        retire: Callable[[str], None],
        report: Report,
        wake: Callable[[], None],
    ) -> None:
        """``is_listed()`` is false if our own log says that we are not a member.

        ``retire(reason)`` stops this replica; it is called once.
        """
        self._node_id = node_id
        self._leader_contact = leader_contact
        self._is_listed = is_listed
        self._retire = retire
        self._report = report
        self._wake = wake
        self._since_s: float | None = None
        self._has_retired = False

    @property
    def is_removed(self) -> bool:
        """True if our own log or a peer says that this replica was removed.

        A peer can be wrong: this replica may have been added again, and the peer may
        not know it yet. So a peer's report stops counting if a leader contacts us after
        it.
        """
        if not self._is_listed():
            return True
        since_s = self._since_s
        return since_s is not None and not self._leader_contact.is_heard_since(since_s)

    def has_lasted(self, seconds: float) -> bool:
        """True if this replica has known of its removal for more than ``seconds``."""
        since_s = self._since_s
        return since_s is not None and library.now_s() - since_s > seconds

    def notified(self) -> None:
        """Note that a peer has reported that this replica is not a member."""
        if self._since_s is None or not self.is_removed:
            self._begin()

    def _begin(self) -> None:
        self._since_s = library.now_s()
        reason = removal_text(self._node_id)
        self._report("removed from the cluster", {"reason": reason})
        self._wake()

    def check(self, now_s: float) -> None:
        """Stop this removed replica once its clients have had time to go elsewhere.

        The replica keeps running while a leader sends it appends. Such appends mean
        that the replica was added again, and the replica's own log will soon confirm
        this.
        """
        if not self.is_removed:
            self._since_s = None
            return
        if self._since_s is None:
            self._begin()
            return
        append_age_s = self._leader_contact.append_age_s()
        silent_s = now_s - self._since_s
        if append_age_s is not None:
            silent_s = min(silent_s, append_age_s)
        if silent_s > STOPS_AFTER_S and not self._has_retired:
            self._has_retired = True
            self._retire(removal_text(self._node_id))
