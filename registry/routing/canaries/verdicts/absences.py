"""Counts the instances that are cut off or unhealthy. Pure.

They get no calls, so none of their calls fail, and their version may look good.
"""

from collections import Counter
from collections.abc import Iterable

from registry.model import BreakerState, Instance, Status
from registry.state.catalog.outages.outages import fails
from registry.state.catalog.records import is_forced_open

# A canary is not good while its share of such instances exceeds the others' by this.
ABSENT_MARGIN = 0.10


class Absences:
    """By version. Starting, drained and forced-open instances do not count."""

    def __init__(self, instances: Iterable[Instance]) -> None:
        self.cut_off, self.on_trial = Counter[str](), Counter[str]()
        self._healthy, self.unhealthy = Counter[str](), Counter[str]()
        for one in instances:
            version = one.registration.version
            if one.status is not Status.HEALTHY:
                self.unhealthy[version] += fails(one.status, one.cause)
            elif not is_forced_open(one):
                self._healthy[version] += 1
                if one.breaker and one.is_ejected:
                    self.cut_off[version] += 1
                    self.on_trial[version] += (
                        one.breaker.state is BreakerState.HALF_OPEN
                    )

    def doubt(self, canary: str, called: Iterable[str]) -> str:
        """Say why a canary cannot be good beside the versions that get calls, or ""."""
        absent, every = self.cut_off + self.unhealthy, self._healthy + self.unhealthy
        # A single unhealthy instance may have lost its host.
        if not self.cut_off[canary] and absent[canary] <= 1:
            return ""
        others = set(called) - {canary}
        usual = sum(absent[v] for v in others) / max(1, sum(every[v] for v in others))
        if absent[canary] / every[canary] < min(1, usual + ABSENT_MARGIN):
            return ""
        own = f"{absent[canary]} of {every[canary]}"
        return f"too many of its instances are cut off or unhealthy: {own}"
