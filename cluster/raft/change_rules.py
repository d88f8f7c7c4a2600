"""The rules for when the leader may begin a change of the members.

1. A change affects one member, and begins only after the previous change is committed.
   Otherwise there could be two majorities without a common member.
2. An entry of the leader's own term must be committed first. Until then, the leader's
   log may lack a change that a former leader appended, and a later leader may still
   commit that change (Ongaro's correction of 2015 to single-server changes).
3. In the new member list, a majority of the voters must be answering. Otherwise the
   cluster could commit nothing after the change.
4. The leader does not remove itself, since it would then have to count majorities
   without counting its own log.
"""

from collections.abc import Callable

from cluster.members import Denial, Members
from cluster.raft.core import RaftCore
from cluster.raft.member_lists import MemberLists


class ChangeRules:
    """Decides whether the leader may append a new list of members.

    ``all_know()`` is false while a connected member runs a version that does not
    support changes of the members.
    """

    def __init__(
        self,
        core: RaftCore,
        member_lists: MemberLists,
        node_id: str,
        *,
        silent_s: float,
        all_know: Callable[[], bool],
        leave: Callable[[], None],
    ) -> None:
        """Set up the rules for the replica ``node_id``.

        Rule 3 at the top of this file needs a majority that is answering. A follower
        counts as answering if its last answer is at most ``silent_s`` old.

        ``leave()`` starts a leadership transfer. It is called if a change would remove
        this leader.
        """
        self._core = core
        self._member_lists = member_lists
        self._node_id = node_id
        self._silent_s = silent_s
        self._all_know = all_know
        self._leave = leave

    def denial(self, wanted: Members) -> Denial | None:
        """Return why ``wanted`` may not be appended now, None if it may."""
        if not self._is_own_term():
            return Denial.NEW_LEADER
        if not self._is_settled():
            return Denial.UNDER_WAY
        if not self._member_lists.present.is_followed_by(wanted):
            return Denial.NOT_NEXT
        if not self._all_know():
            return Denial.OLD_VERSION
        if not self._has_majority(wanted):
            return Denial.NO_MAJORITY
        if self._node_id not in wanted.voters:
            self._leave()
            return Denial.OWN_LEAVING
        return None

    def _is_own_term(self) -> bool:
        return self._core.applied_term == self._core.term

    def _is_settled(self) -> bool:
        return self._member_lists.is_settled

    def _has_majority(self, wanted: Members) -> bool:
        heard = self._core.quorum.is_heard
        voters = wanted.voters
        there = [
            one
            for one in voters
            if one == self._node_id or heard(one, within_s=self._silent_s)
        ]
        return len(there) > len(voters) / 2
