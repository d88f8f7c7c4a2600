"""Instances that this replica skips on its own, while their ejection is undecided.

The leader's decision to eject an instance takes time, because it goes through the log.
Without a leader there is no decision at all. So once callers have reported a few
connect errors in a row to this replica, this replica's picks skip the instance. The
skip ends with the first call that connects, with any transition of the instance's
breaker, or after ``open_ms``.
"""

from dataclasses import dataclass

from registry.state.catalog.commands import Counts, Key
from registry.state.catalog.policies.policy import BreakerMode, BreakerSettings
from registry.support.bounded_map import BoundedMap

# The most instances whose connect errors are tracked. Beyond that, the instance with
# the oldest error is dropped.
MAX_SKIPS = 10_000


@dataclass(slots=True, eq=False)
class _Run:
    """One instance's streak of consecutive connect errors."""

    epoch: int
    count: int = 0
    # Until when the instance is skipped; 0.0 if it has not been skipped yet.
    until_s: float = 0.0


class LocalSkips:
    def __init__(self, max_skips: int = MAX_SKIPS) -> None:
        self._runs = BoundedMap[Key, _Run](max_skips)

    def __len__(self) -> int:
        return len(self._runs)

    def __contains__(self, key: Key) -> bool:
        return key in self._runs

    def add(
        self,
        key: Key,
        epoch: int,
        counts: Counts,
        settings: BreakerSettings,
        now_s: float,
    ) -> None:
        """Count an instance's connect errors, and skip it after enough in a row."""
        if self._runs and (counts.errors or (counts.ok and not counts.are_old)):
            self._runs.pop(key, None)
        if not counts.trailing_connect:
            return
        enough = settings.consecutive_connect_errors
        is_kept = settings.mode is BreakerMode.MONITOR or not settings.max_ejection_pct
        if not enough or is_kept:
            return
        run = self._runs.get(key)
        if run is None or run.epoch != epoch:
            run = _Run(epoch)
        self._runs.put(key, run)
        if now_s < run.until_s:
            # The instance is being skipped already. Do not extend that time: the leader
            # may have decided not to eject the instance.
            return
        run.count += counts.trailing_connect
        if run.count >= enough:
            # Reset the count, so that the next skip needs a full new streak.
            run.count, run.until_s = 0, now_s + settings.open_ms / 1000

    def is_skipped(self, key: Key, epoch: int, now_s: float) -> bool:
        run = self._runs.get(key)
        return run is not None and run.epoch == epoch and now_s < run.until_s

    def drop(self, key: Key) -> None:
        self._runs.pop(key, None)
