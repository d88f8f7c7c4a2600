"""A list of a service's instances in memory, which the registry keeps up to date."""

import asyncio
import logging
import random
import threading
import time
from collections.abc import AsyncIterator, Callable, Collection
from dataclasses import dataclass
from typing import Self

from registry.client.calling.picking import ROUND_ROBIN, Picker
from registry.client.errors import NoInstance
from registry.client.instance import Instance

# A replica sends a sign of life every 15 s.
SIGN_S = 20.0
# Longer outages are logged; the restart of a replica is shorter.
LOG_AFTER_S = 3.0

_log = logging.getLogger("registry.client")


@dataclass(frozen=True, slots=True)
class Change:
    """The difference between two lists of a service."""

    # All instances in the new list.
    instances: tuple[Instance, ...]
    added: tuple[Instance, ...]
    removed: tuple[Instance, ...]
    # Instances whose fields have changed at the same address, with the new values.
    changed: tuple[Instance, ...]


def change(before: tuple[Instance, ...], after: tuple[Instance, ...]) -> Change:
    """Compare two lists."""
    old = {(one.host, one.port): one for one in before}
    new = {(one.host, one.port): one for one in after}
    return Change(
        instances=after,
        added=tuple([one for address, one in new.items() if address not in old]),
        removed=tuple([one for address, one in old.items() if address not in new]),
        changed=tuple([i for a, i in new.items() if a in old and old[a] != i]),
    )


class Freshness:
    """Tracks whether the registry pushes changes, and how old the lists may be."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._heard_s = clock()
        self._is_live = False
        # When the present outage began; None while there is none.
        self._lost_s: float | None = None
        # True if this outage is in the log.
        self._is_logged = False
        # How old the data of our replica may be; above 0 if it hears no leader.
        self.replica_age_s = 0.0

    def heard(self, *, is_live: bool = True, ago_s: float = 0.0) -> None:
        """Record a sign of life of the stream of changes.

        ``is_live``: the next change will arrive at once, too. Otherwise the lists were
        up to date ``ago_s`` seconds ago.
        """
        self._heard_s, self._is_live = self._clock() - ago_s, is_live
        self._lost_s = None
        if self._is_logged:
            self._is_logged = False
            _log.warning("The registry pushes changes again")

    def connecting(self) -> None:
        """Record that no change can arrive until ``heard`` is called."""
        self._heard_s, self._is_live = self._clock() - self._silent_s(), False

    def lost(self) -> None:
        """Record that no replica pushes changes; called after each failed try."""
        self._is_live, now_s = False, self._clock()
        if self._lost_s is None:
            self._lost_s = now_s
        if now_s - self._lost_s >= LOG_AFTER_S and not self._is_logged:
            self._is_logged = True
            _log.warning(
                "No replica pushes changes: the lists of services may be %.0f s old,"
                " and are not updated until a replica is reachable again",
                self.age_s,
            )

    @property
    def age_s(self) -> float:
        """See View."""
        return self._silent_s() + self.replica_age_s

    def _silent_s(self) -> float:
        silent_s = self._clock() - self._heard_s
        return 0.0 if self._is_live and silent_s < SIGN_S else silent_s


class View:
    """The instances of one service that take calls, as a list that stays up to date.

    ``instances``, ``age_s`` and ``pick`` do not block, and may be used from any thread.
    If no replica can be reached, the last list stays, and ``age_s`` says how old it is.

    ``async for change in view`` begins with the present list. If the loop is slower
    than the changes, it gets the newest list and skips those between.
    """

    def __init__(
        self, name: str, freshness: Freshness, close: Callable[["View"], None]
    ) -> None:
        self.name = name
        self.instances: tuple[Instance, ...] = ()
        self._freshness = freshness
        self._close = close
        self._is_closed = False
        self._changed = asyncio.Event()
        self._picker = Picker(random.random)
        self._lock = threading.Lock()

    def __repr__(self) -> str:
        listed = ", ".join(one.address for one in self.instances[:3])
        more = ", ..." * (len(self.instances) > 3)
        return f"<{self.name}: {len(self.instances)} instances ({listed}{more})>"

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop following the service. Loops over its changes end."""
        if not self._is_closed:
            self._is_closed = True
            self._close(self)
            self._changed.set()

    @property
    def age_s(self) -> float:
        """How old the list may be, in seconds; 0 while the registry pushes changes."""
        return self._freshness.age_s

    def pick(
        self,
        policy: str = ROUND_ROBIN,
        *,
        key: str = "",
        zone: str = "",
        exclude: Collection[str] = (),
    ) -> Instance:
        """Return the instance for the next call.

        - ``policy``: ``round_robin``, ``weighted``, ``least_connections``, ``p2c`` or
          ``consistent_hash``.
        - ``key``: for ``consistent_hash``: the same key gets the same instance.
        - ``zone``: the caller's zone. Instances in other zones are picked only if it
          has none.
        - ``exclude``: addresses to leave out, for example after a failed try.

        Raises NoInstance, and ValueError for an unknown policy.
        """
        instances = self.instances
        if not instances:
            raise NoInstance(f"{self.name} has no healthy instance", code="no_instance")
        with self._lock:
            return self._picker.pick(
                instances, policy, key, zone, exclude, time.monotonic()
            )

    def began(self, instance: Instance) -> None:
        """Record the start of a call, as some policies count calls in progress."""
        with self._lock:
            self._picker.began(instance)

    def ended(self, instance: Instance, *, is_reached: bool | None = None) -> None:
        """Record the end of a call.

        ``is_reached``: whether it got a connection, if that is known. If it did not,
        the next calls prefer other instances for some seconds.
        """
        with self._lock:
            self._picker.ended(instance)
            if is_reached:
                self._picker.reached(instance)
            elif is_reached is not None:
                self._picker.not_reached(instance, time.monotonic())

    def update(self, instances: tuple[Instance, ...]) -> None:
        """Replace the list by a newer one."""
        if instances != self.instances:
            self.instances = instances
            former, self._changed = self._changed, asyncio.Event()
            former.set()

    async def __aiter__(self) -> AsyncIterator[Change]:
        seen: tuple[Instance, ...] | None = None
        while not self._is_closed:
            instances, changed = self.instances, self._changed
            if instances != seen:
                yield change(seen or (), instances)
                seen = instances
            else:
                await changed.wait()
