"""Decides how many worker processes the leader uses for its probes.

The *load* is the number of CPU cores that the probes need.

1. While the load is below ``START_CORES``, there are no workers. The replica probes on
   its own event loop.
2. Above that, there is one worker for every ``CORES_EACH`` cores of load. One core of
   the machine is left for the replica's event loop.
3. Workers are added only after the load has been high for ``RISE_S``, so a short burst
   starts none. The exception is a load above ``URGENT_CORES`` while there are no
   workers, as on a new leader: they then start at once. Workers are removed only if,
   throughout the last ``FALL_S``, fewer workers could have handled even ``HEADROOM``
   times the load.
4. If the settings give a fixed number of workers, it replaces rules 1 and 2, as long as
   there are any probes.
5. Memory overrides all other rules. A worker starts only if the spare memory is twice a
   worker's size. If no memory is spare, workers end at once, and none starts for
   ``FALL_S``.
"""

from math import ceil, inf
from typing import Literal

START_CORES, URGENT_CORES, CORES_EACH, HEADROOM = 0.05, 0.3, 0.6, 2.0
RISE_S, FALL_S = 2.0, 60.0
# The most worker processes. The leader's event loop cannot keep more of them busy.
MAX_WORKERS = 16
# The memory of a worker without its connections.
WORKER_BYTES = 32 * 2**20


class WorkerCount:
    """Computes the number of workers. Call ``wanted`` at least once a second."""

    def __init__(self, setting: int | Literal["auto"], cores: float) -> None:
        self._setting = setting
        self._most = min(MAX_WORKERS, max(0, int(cores) - 1))
        # The number of workers that the load calls for, ignoring memory (see rule 5 in
        # the module's docstring).
        self.for_load = 0
        self._too_few_since_s = self._too_many_since_s = inf
        self._short_at_s = -inf

    def wanted(
        self, now_s: float, load_cores: float, running: int, spare_bytes: float
    ) -> int:
        """Return how many workers to run. ``spare_bytes`` is the memory still free."""
        self._follow(now_s, load_cores)
        if spare_bytes < 0:
            self._short_at_s = now_s
            fitting = max(0, running + spare_bytes / WORKER_BYTES)
        elif now_s < self._short_at_s + FALL_S:
            fitting = running
        else:
            fitting = running + spare_bytes / (2 * WORKER_BYTES)
        return int(min(self.for_load, fitting))

    def _follow(self, now_s: float, load_cores: float) -> None:
        least, most = self._needed(load_cores), self._needed(HEADROOM * load_cores)
        too_few, too_many = self.for_load < least, self.for_load > most
        self._too_few_since_s = min(now_s, self._too_few_since_s) if too_few else inf
        self._too_many_since_s = min(now_s, self._too_many_since_s) if too_many else inf
        is_urgent = not self.for_load and load_cores > URGENT_CORES
        wait_s = 0 if is_urgent or self._setting != "auto" else RISE_S
        if now_s >= self._too_few_since_s + wait_s:
            self.for_load, self._too_few_since_s = least, inf
        elif now_s >= self._too_many_since_s + FALL_S:
            self.for_load, self._too_many_since_s = most, inf

    def _needed(self, load_cores: float) -> int:
        if self._setting != "auto":
            return self._setting if load_cores else 0
        if load_cores < START_CORES:
            return 0
        return min(self._most, ceil(load_cores / CORES_EACH))
