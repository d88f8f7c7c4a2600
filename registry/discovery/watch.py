"""Tells watchers what has changed since an index, and lets them wait for changes.

Each replica remembers which instances changed most recently (`MAX_REMEMBERED`), but not
how they changed. A watcher asks what has changed since the last index that it saw, and
then reads the current state. So it misses no change and never sees an older state, and
intermediate states cost nothing. A lease renewal is not a change.

Storing each change as an event would need more memory, and a slow watcher would get
states that are no longer true.
"""

import asyncio
from collections import deque
from collections.abc import Collection
from contextlib import suppress

from registry.errors import IndexUnknownHistory
from registry.model import MARK, ServiceName
from registry.ports import Clock, Consensus
from registry.state.catalog.commands import Key
from registry.state.catalog.machine import CatalogMachine, Listener
from registry.support.names.remote_names import ALL_DATACENTERS, datacenter_of

MAX_REMEMBERED = 50_000
# The most watchers to wake in one iteration of the event loop. All woken watchers run
# in the next iteration, so waking too many would block the loop. The pacer, which
# splits other long work into slices, cannot prevent that.
MAX_WOKEN = 1_000
# How long a new watcher may wait while this replica shuts down. The watcher must get
# its response before the replica exits, but an immediate response would make it poll in
# a tight loop.
LATE_WAIT_S = 1.0

# The log index of a change, and the key of the instance or policy that changed.
Change = tuple[int, Key]
# What a watcher follows. A name means one service, and None means all local services. A
# set of datacenters means all local services, plus all services of those datacenters.
Watched = str | frozenset[str] | None
ANYTHING = frozenset((ALL_DATACENTERS,))


def is_policy(key: Key) -> bool:
    """True if the changed item is a service's policy, whose ``Key`` has no host."""
    return not key[1]


class Watch(Listener):
    """Remembers the last changes, and wakes the watchers of their services.

    Invariant: all changes after ``floor`` are in ``_changes``, the oldest first, and
    ``_newest`` has the index of each service's last change.
    """

    def __init__(
        self,
        machine: CatalogMachine,
        consensus: Consensus,
        clock: Clock,
        max_remembered: int = MAX_REMEMBERED,
    ) -> None:
        self._catalog = machine.catalog
        self._consensus = consensus
        self._clock = clock
        self._max_remembered = max_remembered
        self._changes: deque[Change] = deque()
        self._newest: dict[str, int] = {}
        # Changes up to and including this log index are no longer remembered.
        self.floor = 0
        # The index of the last change of any of our own services.
        self.latest = 0
        # For each other datacenter, the log index of its last change, if that index is
        # above ``floor``.
        self._latest_there: dict[str, int] = {}
        # The waiting watchers, by what they watch. All watchers of other datacenters
        # are stored under the key ``ANYTHING``.
        self._waiting: dict[Watched, dict[asyncio.Future[None], None]] = {}
        # The watchers that will be woken in the next iterations of the event loop.
        self._due: deque[asyncio.Future[None]] = deque()
        self._is_closed = False
        machine.listen(self)

    def policy_changed(self, name: ServiceName) -> None:
        self.changed([(name, "", 0)])

    def vacated_changed(self, name: ServiceName) -> None:
        # The service's "vacated" addresses have changed. These are the addresses at
        # which an instance was lost, or ended while drained, and a failover must avoid
        # them (see ``Catalog.vacated``). Watchers get these addresses in the service's
        # policy event, so send that event again.
        self.policy_changed(name)

    def changed(self, keys: list[Key]) -> None:
        """Remember the changes, and wake the watchers. This runs for every write."""
        index = self._catalog.index
        changes, newest = self._changes, self._newest
        for key in keys:
            changes.append((index, key))
            newest[key[0]] = index
            if MARK in key[0]:
                self._latest_there[datacenter_of(key[0])] = index
            else:
                self.latest = index
        while len(changes) > self._max_remembered:
            self.floor, key = changes.popleft()
            if newest.get(key[0]) == self.floor:
                del newest[key[0]]
                if self._latest_there.get(datacenter_of(key[0])) == self.floor:
                    del self._latest_there[datacenter_of(key[0])]
        if self._waiting:
            ours = (None,) if self.latest == index else ()
            self._wake([*ours, ANYTHING, *{key[0]: None for key in keys}])

    def restored(self) -> None:
        """Forget all changes and wake all watchers, after a snapshot is restored."""
        self._changes.clear()
        self._newest.clear()
        self._latest_there.clear()
        self.floor = self.latest = self._catalog.index
        self._wake(list(self._waiting))

    def since(
        self, index: int, names: Collection[str] | None = None
    ) -> list[Change] | None:
        """Return the changes after ``index``, oldest first.

        Returns None if changes that old are no longer remembered. If ``names`` is
        given, only the changes of those services are returned.
        """
        if index < self.floor:
            return None
        if names is not None and all(self._newest.get(n, 0) <= index for n in names):
            return []  # The usual case when a watcher reconnects.
        found: list[Change] = []
        for change in reversed(self._changes):
            at, (name, _, _) = change
            if at <= index:
                break
            if names is None or name in names:
                found.append(change)
        found.reverse()
        return found

    def has_changed(self, name: Watched, index: int) -> bool:
        """True if the watched services have changed after ``index``."""
        if name is None:
            return self.latest > index
        if not isinstance(name, str):
            there = self._latest_there
            asked = there if ALL_DATACENTERS in name else name
            is_newer = any(there.get(datacenter, 0) > index for datacenter in asked)
            return is_newer or max(self.latest, self.floor) > index
        if self._catalog.service_index(name) <= index:
            # Ignore changes that did not affect the service, such as the end of a drain
            # at an address without an instance.
            return False
        return index < self.floor or self._newest.get(name, 0) > index

    async def confirm(self, index: int, *, deadline_s: float) -> None:
        """Wait until this replica has reached an ``index`` that a client has sent.

        Raises IndexUnknownHistory if the cluster never reached that index, or a
        subclass of NotReplicated.
        """
        if index <= self._catalog.index:
            return
        reached = await self._consensus.barrier(deadline_s=deadline_s)
        if index > reached:
            raise IndexUnknownHistory(
                f"index {index} was never reached; the cluster is at {reached}:"
                " start again with index=0"
            )

    async def wait(self, name: Watched, index: int, *, deadline_s: float) -> bool:
        """Wait until the watched services have changed after ``index``.

        Return False at the deadline, and when this replica stops.
        """
        is_late = self._is_closed
        if is_late:
            deadline_s = min(deadline_s, self._clock.now_s() + LATE_WAIT_S)
        while not self.has_changed(name, index):
            left_s = deadline_s - self._clock.now_s()
            if self._is_closed != is_late or left_s <= 0:
                return False
            with suppress(TimeoutError):
                async with asyncio.timeout(left_s):
                    await self.next_change(name)
        return True

    def next_change(self, name: Watched) -> asyncio.Future[None]:
        """Return a future that is done when a watched service may have changed."""
        name = ANYTHING if isinstance(name, frozenset) else name
        woken = asyncio.get_running_loop().create_future()
        waiting = self._waiting.setdefault(name, {})
        waiting[woken] = None

        def forget(_woken: object) -> None:
            del waiting[woken]
            if not waiting and self._waiting.get(name) is waiting:
                del self._waiting[name]

        woken.add_done_callback(forget)
        return woken

    def close(self) -> None:
        """Wake all watchers, because this replica is shutting down."""
        self._is_closed = True
        self._wake(list(self._waiting))

    def _wake(self, names: list[Watched]) -> None:
        was_due = bool(self._due)
        for name in names:
            self._due.extend(self._waiting.pop(name, ()))
        if self._due and not was_due:
            asyncio.get_running_loop().call_soon(self._wake_some)

    def _wake_some(self) -> None:
        for _ in range(min(MAX_WOKEN, len(self._due))):
            woken = self._due.popleft()
            if not woken.done():
                woken.set_result(None)
        if self._due:
            asyncio.get_running_loop().call_soon(self._wake_some)
