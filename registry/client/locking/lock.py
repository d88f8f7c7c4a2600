"""What the holder of a lock knows of it, and until when it may rely on that.

    sent               a quarter of the TTL   two thirds           the whole TTL
    |-- acknowledged --|-- the next renewal --|-- the work stops --|-- it passes on

The time counts from the sending of the last acknowledged request. The registry counts
from its arrival, which is later. So the holder learns of a loss first (K3).
"""

import sys
import threading
import time
from collections.abc import Callable

from registry.client.errors import LockLost

RENEW_SHARE, GIVE_UP_SHARE = 1 / 4, 2 / 3


def steady_s() -> float:
    """Return monotonic time that also passes while the machine is suspended."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    else:
        return time.monotonic()


class Lock:
    """One grant of a lock. It may be used from any thread.

    - ``fence``: each later grant has a higher one. Send it with each write, and let the
      resource refuse a lower one than it has seen.
    - ``lost``: this event is set once the work must stop. It is never cleared.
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
        self.lost = threading.Event()
        self._sent_s = sent_s
        self._clock = clock
        self._why = ""

    def __repr__(self) -> str:
        state = "held" if self.is_held else "not held"
        return f"<lock {self.name}, fence {self.fence}: {state}>"

    @property
    def age_s(self) -> float:
        """The time since the last acknowledged request was sent."""
        return self._clock() - self._sent_s

    @property
    def valid_for_s(self) -> float:
        """How long the work may go on without another renewal; 0 after a loss."""
        left_s = self.ttl_s * GIVE_UP_SHARE - self.age_s
        if left_s <= 0:
            self.lose("no replica has renewed it in time")
        return 0.0 if self.lost.is_set() else left_s

    @property
    def is_held(self) -> bool:
        """False after a loss. It reads the clock, so it is right after a pause, too."""
        return self.valid_for_s > 0

    def check(self) -> None:
        """Raise LockLost unless the lock is held."""
        if not self.is_held:
            raise LockLost(f"the lock {self.name} is lost: {self._why}")

    def renewed(self, sent_s: float) -> None:
        """For the library: a renewal was acknowledged. A lost lock stays lost."""
        if self.is_held:
            self._sent_s = max(self._sent_s, sent_s)

    def lose(self, why: str) -> None:
        """For the library: the work must stop. The first cause counts."""
        self._why = self._why or why
        self.lost.set()
