"""A lock as its holder sees it, and how long the holder may rely on it.

    request sent       a quarter of the TTL   two thirds           the whole TTL
    |-- acknowledged --|-- the next renewal --|-- the work stops --|-- the lock is free

The holder measures the TTL from when it sent the last acknowledged request. The
registry measures it from that request's arrival, which is later. So the holder
considers the lock lost before the registry frees it (K3 in docs/internals/locks.md).
"""

import math
import os
import sys
import threading
import time
from collections.abc import Callable

from registry.client.errors import LockLost

RENEW_SHARE, GIVE_UP_SHARE = 1 / 4, 2 / 3
# The deadline for raising LockLost, as a fraction of the TTL since the last renewal.
# Soon after this deadline, the registry will give the lock to another client.
LAST_SHARE = 9 / 10
# How often a holder checks the clock to see whether its lock is still valid. One long
# timer would not work, as timers stop while a machine is suspended.
LOOK_S = 0.25


def steady_s() -> float:
    """Return a monotonic time that also advances while the machine is suspended."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    else:
        return time.monotonic()


class Lock:
    """One grant of a lock. It may be used from any thread.

    - ``fence``: the fencing token; each later grant has a higher value. Send it with
      each write, and make the protected resource refuse any value below the highest
      that the resource has seen.
    - ``lost``: this ``threading.Event`` is set when the lock is lost and the work must
      stop. It is never cleared.
    """

    def __init__(
        self,
        name: str,
        fence: int,
        *,
        ttl_s: float,
        sent_s: float,
        clock: Callable[[], float] = steady_s,
    ) -> None:
        self.name = name
        self.fence = fence
        self.ttl_s = ttl_s
        self._wake = threading.Event()
        self.lost = Lost(self, self._wake)
        self._sent_s = sent_s
        self._clock = clock
        self._pid = os.getpid()
        # Why the lock was lost; empty while it is not lost.
        self._why = ""
        # Why the last renewal has failed, if it has.
        self._failure = ""

    def __repr__(self) -> str:
        state = "held" if self.is_held else "not held"
        return f"<lock {self.name}, fence {self.fence}: {state}>"

    @property
    def age_s(self) -> float:
        """The time since the client sent its last acknowledged request."""
        return self._clock() - self._sent_s

    @property
    def valid_for_s(self) -> float:
        """How long the work may go on without a renewal; 0 once the lock is lost."""
        # This takes no mutex, so it is safe in a signal handler and after a fork.
        left_s = self.ttl_s * GIVE_UP_SHARE - self.age_s
        if self._pid != os.getpid():
            self._why = "it belongs to the parent of this process"
        elif left_s <= 0 and not self._why:
            cause = self._failure or "this process was paused or too busy"
            self._why = f"it was not renewed in time: {cause}"
        return 0.0 if self._why else left_s

    @property
    def is_held(self) -> bool:
        """True until the lock is lost.

        This reads the clock, so the answer is right even if the process has just
        resumed after a long pause.
        """
        return self.valid_for_s > 0

    def check(self) -> None:
        """Raise LockLost unless the lock is held."""
        if not self.is_held:
            raise LockLost(f"the lock {self.name} is lost: {self._why}")

    def renewed(self, sent_s: float) -> None:
        """Internal: record an acknowledged renewal. A lost lock stays lost."""
        if self.is_held:
            self._sent_s, self._failure = max(self._sent_s, sent_s), ""

    def not_renewed(self, failure: str) -> None:
        """Internal: record why a renewal is overdue or has failed."""
        self._failure = failure

    def lose(self, why: str) -> None:
        """Internal: mark the lock as lost. Only the first reason is kept."""
        if self.is_held:
            self._why = why or "it was given up"
        if self._pid == os.getpid():
            self._wake.set()


class Lost(threading.Event):
    """An event that is set once a lock is lost.

    It reads the clock itself, so it is on time even if the client's thread is stuck.

    Do not add ``__bool__``: like any event, this object must always be truthy. Code
    such as ``stop = stop or Event()`` would otherwise replace it with a new event, and
    would never notice the loss.
    """

    def __init__(self, lock: Lock, wake: threading.Event) -> None:
        super().__init__()
        self._lock = lock
        self._wake = wake

    def __repr__(self) -> str:
        return f"<the event lost of {self._lock!r}>"

    def set(self) -> None:
        """Give the lock up. It is released when its ``with`` block has ended."""
        self._lock.lose("the program has set its event lost")

    def clear(self) -> None:
        """Do nothing, as a lost lock stays lost."""

    def is_set(self) -> bool:
        """Return True if the work must stop."""
        return not self._lock.is_held

    def wait(self, timeout: float | None = None) -> bool:
        """Wait up to ``timeout`` seconds for the lock's loss; return ``is_set()``."""
        until_s = math.inf if timeout is None else time.monotonic() + timeout
        while valid_s := self._lock.valid_for_s:
            if (left_s := until_s - time.monotonic()) <= 0:
                return False
            self._wake.wait(min(valid_s, left_s, LOOK_S))
        return True
