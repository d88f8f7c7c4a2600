"""Decides whether a canary is at fault when all its instances become unlisted.

Breakers, health checks or crashes can unlist the instances. The other versions then
take the canary's calls. If the cause is a shared dependency or a bad request, those
versions fail, too. Waiting to see whether they fail costs little, as the canary gets
only trial calls meanwhile. This module does no I/O.
"""

from math import inf, sqrt

from registry.wire.traffic import ServiceTraffic, VersionTraffic, VersionVerdict

# How long to wait before blaming a canary that its breakers have ejected. The other
# versions may be failing too, and the canary is then not at fault. Breakers eject
# within a second, but the traffic metrics need longer to show such failures.
#
# The wait starts at the last poll before the ejection. With default settings, the
# canary has begun to get trial calls by the end of the wait.
GRACE_S = 8.0
# How long to wait before blaming a canary whose instances are unlisted because of
# failed checks or crashes. The wait is needed because a fault may affect all versions,
# and each instance's checks notice the fault at a different time. A crashed instance
# also gets this long to restart.
CHECKS_GRACE_S = 30.0
# Another version counts as failing if its error ratio is at least this high, even if
# the ratio has not risen since the canary's ejection.
TROUBLE_RATIO = 0.10
# If the other versions have failed together with the canary, the canary is not blamed
# for this long afterwards. The reason is that one fault often causes several ejections.
EXCUSED_FOR_S = 60.0


class EjectionWatch:
    """Tracks a canary's ejections. Call ``is_to_blame`` with every poll's result."""

    def __init__(self) -> None:
        # Three values from the last poll before the ejection: the time of that poll,
        # and the other versions' total calls and total errors.
        self._before: tuple[float, int, int] | None = None
        self._excused_s = -inf

    def is_to_blame(
        self, traffic: ServiceTraffic, own: VersionTraffic, now_s: float
    ) -> bool:
        """True if the canary stays unlisted while the other versions stay well."""
        others = [one for one in traffic.versions if one is not own]
        calls, errors = sum(v.calls for v in others), sum(v.errors for v in others)
        if self._before is None or not unlisted_by(traffic, own):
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


def unlisted_by(traffic: ServiceTraffic, own: VersionTraffic) -> str:
    """Return the cause that has taken all instances of a version off the list.

    Empty if some instances are listed, if the cause is unknown, or during a failover.
    """
    if own.listed or any(one.remote for one in traffic.versions):
        return ""
    if own.cut_off and any(one.listed for one in traffic.versions):
        return "breakers"
    if own.unhealthy:
        return "health checks"
    return "crashes" if own.verdict == VersionVerdict.UNSTABLE else ""
