"""Measures how much a CPU limit has recently throttled us, for `registry doctor`."""

import asyncio
from collections import deque
from collections.abc import Callable

from registry.node import cgroups
from registry.wire.cluster import CpuLimit

LOOK_EVERY_S, LOOKS = 3.0, 10


class Throttling:
    """Samples CPU throttling.

    ``latest`` is None if there is no limit, and before the second sample.
    """

    def __init__(
        self, limits: Callable[[], list[cgroups.CpuQuota]] = cgroups.cpu_quotas
    ) -> None:
        self._limits = limits
        self._looks: deque[tuple[float, float]] = deque(maxlen=LOOKS + 1)
        self.latest: CpuLimit | None = None

    async def run(self) -> None:
        """Sample the CPU limit, which may change at any time, until cancelled."""
        while True:
            self.look(asyncio.get_running_loop().time())
            await asyncio.sleep(LOOK_EVERY_S)

    def look(self, now_s: float) -> None:
        """Take a sample, and compute the throttled share of the last half minute.

        If there are several CPU limits, the lowest limit is used.
        """
        quota, self.latest = min(self._limits(), default=None), None
        if quota is None:
            self._looks.clear()
            return
        self._looks.append((now_s, quota.throttled_s))
        since_s, before_s = self._looks[0]
        if now_s > since_s:
            share = (quota.throttled_s - before_s) / (now_s - since_s)
            self.latest = CpuLimit(quota.cores, round(min(1.0, max(0.0, share)), 2))

    def counters(self) -> dict[str, float]:
        """Return the values of metrics."""
        share = self.latest.throttled_share if self.latest else 0.0
        return {"registry_cpu_throttled_ratio": share}
