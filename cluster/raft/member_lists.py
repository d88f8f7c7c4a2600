"""The lists of members in this replica's log.

The newest list *in the log* is in force, committed or not (Raft dissertation, 4.1). So
a leader needs a majority of the new list to commit the entry that contains the new
list. When an entry is truncated, its list is no longer in force.
"""

from collections.abc import Callable, Iterable

from cluster import members
from cluster.entry import MEMBERS, LogEntry
from cluster.members import Members


class MemberLists:
    """Tracks the committed member list, and the newer lists in the log.

    Invariants:

    1. ``committed`` is a committed list, at least as new as the applied state.
    2. ``present`` is the newest list, committed or not. Majorities refer to this list.
    3. Whenever ``present`` changes, ``changed(present)`` is called before any further
       vote or ack is counted.
    """

    def __init__(self, committed: Members, entries: Iterable[LogEntry] = ()) -> None:
        self.committed = self.present = committed
        # True if there is only one voter.
        self.is_lone = len(committed.voters) == 1
        self.changed: Callable[[Members], None] = lambda _: None
        # The member lists in the log that are not known to be committed, each with its
        # log index.
        self._pending: list[tuple[int, Members]] = []
        for command, index, _ in entries:
            if command[:1] == MEMBERS:
                self.added(command, index)

    @property
    def is_settled(self) -> bool:
        """True if the newest member list is committed, and applied on this replica."""
        return not self._pending

    def added(self, command: bytes, index: int) -> None:
        """Record the member list of a MEMBERS entry that was just appended to the log.

        The list is ignored unless it is newer than our committed list. An ignored list
        is one that we know already, or one whose entry was never committed and will be
        truncated.
        """
        made = members.decode(memoryview(command)[1:])
        if made.epoch > self.committed.epoch:
            self._pending.append((index, made))
            self._notify()

    def cut(self, from_index: int) -> None:
        """Forget the member lists from ``from_index`` on, as the log was truncated."""
        if self._pending and self._pending[-1][0] >= from_index:
            self._pending = [one for one in self._pending if one[0] < from_index]
            self._notify()

    def applied(self, index: int) -> bool:
        """Note that ``index`` was applied; True if that commits a newer member list."""
        done = [made for at, made in self._pending if at <= index]
        return bool(done) and self.learn(done[-1])

    def begin(self, members: Members) -> None:
        """Adopt the member list of the cluster that this replica has just joined.

        Unlike ``learn``, this also accepts a list whose version number (epoch) equals
        ours. That is needed because, before joining, our list came only from our
        settings.
        """
        if members.epoch >= self.committed.epoch:
            self.committed = members
            self._notify()

    def learn(self, committed: Members) -> bool:
        """Adopt a committed list; return False if it is not newer than ours."""
        if committed.epoch <= self.committed.epoch:
            return False
        self.committed = committed
        later = [one for one in self._pending if one[1].epoch > committed.epoch]
        self._pending = later
        self._notify()
        return True

    def _notify(self) -> None:
        present = self._pending[-1][1] if self._pending else self.committed
        if present != self.present:
            self.present = present
            self.is_lone = len(present.voters) == 1
            self.changed(present)
