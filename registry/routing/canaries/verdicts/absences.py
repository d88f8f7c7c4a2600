"""Counts each version's ejected and unhealthy instances. No I/O.

These instances get no calls, and so have no failed calls. Judged by its calls alone,
their version could look good.
"""

from collections import Counter
from collections.abc import Iterable

from registry.model import BreakerState, Instance, Status
from registry.state.catalog.outages.outages import fails
from registry.state.catalog.records import is_forced_open

# A canary is not judged good while its share of ejected or unhealthy instances exceeds
# that of the other versions by this margin.
ABSENT_MARGIN = 0.10


class Absences:
    """The numbers of ejected and unhealthy instances, for each version.

    Starting instances, drained instances and those that an operator has ejected do not
    count.
    """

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
        """Say why, if too many canary instances are ejected or unhealthy; else "".

        The canary is compared with ``called``, the versions that get calls.
        """
        absent, every = self.cut_off + self.unhealthy, self._healthy + self.unhealthy
        # A single unhealthy instance is not held against the canary, because its host
        # may have failed.
        if not self.cut_off[canary] and absent[canary] <= 1:
            return ""
        others = set(called) - {canary}
        usual = sum(absent[v] for v in others) / max(1, sum(every[v] for v in others))
        if absent[canary] / every[canary] < min(1, usual + ABSENT_MARGIN):
            return ""
        own = f"{absent[canary]} of {every[canary]}"
        return f"too many of its instances are cut off or unhealthy: {own}"
