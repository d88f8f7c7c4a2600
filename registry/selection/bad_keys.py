"""Keeps one routing key from ejecting its instance. Pure.

All calls with a key may go to the same instance, so its peers cannot show that the key
fails everywhere. After an ejection, the key would move on and eject the next instance.
"""

import math
from collections.abc import Hashable

# How long the success of another key shows that the instance works.
WORKS_FOR_S = 30.0


class BadKeys:
    """The latest keys at one instance. A call without a key has a false one."""

    __slots__ = ("_failed", "_other_passed_s", "_passed", "_passed_s")

    def __init__(self) -> None:
        self._failed: Hashable = None
        self._passed: Hashable = None
        # The last success of ``_passed``, and that of any other key.
        self._passed_s = self._other_passed_s = -math.inf

    def passed(self, key: Hashable, now_s: float) -> None:
        """Note a success."""
        if key != self._passed:
            self._passed, self._other_passed_s = key, self._passed_s
        self._passed_s = now_s

    def excuses(self, key: Hashable, now_s: float) -> bool:
        """Note a failure. True if the same key fails again, while others work."""
        is_again, self._failed = key == self._failed, key
        passed_s = self._other_passed_s if key == self._passed else self._passed_s
        return bool(key) and is_again and now_s - passed_s < WORKS_FOR_S
