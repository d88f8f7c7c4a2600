"""Keeps a deleted Service's copies for a moment, as a deploy may recreate it.

`kubectl replace --force` and similar commands delete a Service, and create it again.
Kubernetes then deletes its slices, and makes new ones.
"""

from registry.sync.kubernetes.lives import MOVE_S, REPLACE_S
from registry.sync.kubernetes.objects import Key

GAP_S = 10.0


class Gaps:
    """Tracks a grace period ("gap") for each deleted Service. Does no I/O.

    The methods return the times at which to call ``expire``.
    """

    def __init__(self) -> None:
        # When the grace period of each Service ends.
        self.ends_s: dict[Key, float] = {}

    def begin(self, key: Key, now_s: float) -> list[float]:
        """Note that a Service with copies is missing, or has no slices."""
        self.ends_s[key] = now_s + GAP_S
        return [self.ends_s[key]]

    def note_service(self, key: Key, now_s: float, *, has_slices: bool) -> list[float]:
        """Note that a deleted Service exists again, and adjust its grace period.

        The new slices arrive a moment before or after the Service. If some have arrived
        already, the grace period ends REPLACE_S from now. Otherwise it lasts at least
        that long.
        """
        if key not in self.ends_s:
            return []
        self.ends_s[key] = max(0 if has_slices else self.ends_s[key], now_s + REPLACE_S)
        return [self.ends_s[key]]

    def note_slice(self, key: Key, now_s: float) -> list[float]:
        """Shorten a Service's grace period, now that the Service has a new slice.

        Its other slices will follow shortly.
        """
        if key not in self.ends_s:
            return []
        self.ends_s[key] = min(self.ends_s[key], now_s + MOVE_S)
        return [self.ends_s[key]]

    def expire(self, now_s: float) -> None:
        """End the grace periods whose time is over."""
        self.ends_s = {key: at_s for key, at_s in self.ends_s.items() if at_s > now_s}
