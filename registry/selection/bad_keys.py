"""Keeps a single failing routing key from getting its instance ejected.

Suppose that the calls with one routing key fail wherever they go. All these calls may
go to the same instance. That instance then looks worse than the others, although it is
not at fault. If it were ejected, the calls would move to another instance, and get that
one ejected too.

For a call without a routing key, pass a falsy value as ``key``.
"""

import math
from collections.abc import Hashable

# A routing key is blamed for its failures only while calls with other routing keys
# succeed, at the same instance or in the service. Such a success counts for this long.
WORKS_FOR_S = 30.0


class _Successes:
    __slots__ = ("_other_passed_s", "_passed", "_passed_s")

    def __init__(self) -> None:
        self._passed: Hashable = None
        # The time of the last success with the routing key ``_passed``, and the time of
        # the last success with any other routing key.
        self._passed_s = self._other_passed_s = -math.inf

    def passed(self, key: Hashable, now_s: float) -> None:
        """Note a success."""
        if key != self._passed:
            self._passed, self._other_passed_s = key, self._passed_s
        self._passed_s = now_s

    def others_work(self, key: Hashable, now_s: float) -> bool:
        """True if a call with another routing key has succeeded lately."""
        passed_s = self._other_passed_s if key == self._passed else self._passed_s
        return now_s - passed_s < WORKS_FOR_S


class ServiceKeys(_Successes):
    """Tracks the latest successes and failures of a whole service, by routing key.

    In a service with many instances, one instance may get all its calls from one busy
    routing key. If those calls fail, the routing key is known to be at fault only once
    it also fails at a second instance.
    """

    __slots__ = ("_failed_s", "_first_at", "_has_moved", "_key")

    def __init__(self) -> None:
        super().__init__()
        # The most recent routing key to fail twice in a row, and the first instance at
        # which it did so.
        self._key: Hashable = None
        self._first_at = 0
        self._failed_s, self._has_moved = -math.inf, False

    def fails_everywhere(self, key: Hashable, at: int, now_s: float) -> bool:
        """Record that a routing key has failed again, at the instance numbered ``at``.

        Returns True if the routing key has failed at several instances while other
        routing keys work.
        """
        if key != self._key or now_s - self._failed_s >= WORKS_FOR_S:
            self._key, self._first_at, self._has_moved = key, at, False
        self._failed_s = now_s
        self._has_moved |= at != self._first_at
        return self._has_moved and self.others_work(key, now_s)


class BadKeys(_Successes):
    """Tracks the latest successes and failures at one instance, by routing key."""

    __slots__ = ("_failed", "_service")

    def __init__(self, service: ServiceKeys) -> None:
        super().__init__()
        self._service = service
        self._failed: Hashable = None

    def passed(self, key: Hashable, now_s: float) -> None:
        """Note a success."""
        super().passed(key, now_s)
        self._service.passed(key, now_s)

    def excuses(self, key: Hashable, now_s: float) -> bool:
        """Record a failure. Return True if the routing key is to blame for it.

        The routing key is to blame, and not the instance, if the same routing key has
        failed again while other routing keys work.
        """
        is_again, self._failed = key == self._failed, key
        return (bool(key) and is_again) and (
            self._service.fails_everywhere(key, id(self), now_s)
            or self.others_work(key, now_s)
        )
