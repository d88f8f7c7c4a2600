"""Tells whether a canary is to blame when breakers, checks or crashes cut it off. Pure.

The other versions then take its calls. If the cause is a shared dependency or a bad
request, they fail, too. Waiting costs little, as the canary gets only trial calls.
"""

from math import inf, sqrt

from registry.wire.traffic import ServiceTraffic, VersionTraffic, VersionVerdict

# Breakers act within a second, but the failures of the others are counted later. By
# default, the first trial calls have also begun this long after the last good look.
GRACE_S = 8.0
# Each instance has its own checks, so they notice a shared fault at different times.
# A crashed instance has as long to restart.
CHECKS_GRACE_S = 30.0
# A version with this error ratio is in trouble, even if the ratio has not risen.
TROUBLE_RATIO = 0.10
# An excuse outlasts its cut-off by this time, as one fault often causes several.
EXCUSED_FOR_S = 60.0


class CutOffWatch:
    """Must see each answer of a release."""

    def __init__(self) -> None:
        # The last answer before the cut-off: its time, the others' calls and errors.
        self._before: tuple[float, int, int] | None = None
        self._excused_s = -inf

    def is_to_blame(
        self, traffic: ServiceTraffic, own: VersionTraffic, now_s: float
    ) -> bool:
        """True if it stays cut off while the other versions do as well as before."""
        others = [one for one in traffic.versions if one is not own]
        calls, errors = sum(v.calls for v in others), sum(v.errors for v in others)
        if self._before is None or not cut_off_by(traffic, own):
            self._before = now_s, calls, errors
            return False
        before_s, calls_before, errors_before = self._before
        expected = max(0, calls - calls_before) * errors_before / max(1, calls_before)
        if (
            now_s < self._excused_s + EXCUSED_FOR_S
            or errors - errors_before > expected + 2 * sqrt(expected)
            or any(v.traffic and v.traffic.error_ratio >= TROUBLE_RATIO for v in others)
            or sum(v.unhealthy for v in others) >= sum(v.listed for v in others)
        ):
            self._excused_s = now_s
            return False
        grace_s = GRACE_S if own.cut_off else CHECKS_GRACE_S
        return now_s - before_s >= grace_s and not own.on_trial


def cut_off_by(traffic: ServiceTraffic, own: VersionTraffic) -> str:
    """Say what keeps all its instances off the lists; empty in a failover, too."""
    if own.listed or any(one.remote for one in traffic.versions):
        return ""
    if own.cut_off and any(one.listed for one in traffic.versions):
        return "breakers"
    if own.unhealthy:
        return "health checks"
    return "crashes" if own.verdict == VersionVerdict.UNSTABLE else ""
