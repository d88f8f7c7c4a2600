"""Limits the retries to a service, so that they do not multiply its overload."""

import threading

# RESERVE is the number of retries that a caller starts with. MAX_SAVED is the largest
# number of retries that it can save up.
RESERVE, MAX_SAVED = 10, 100


class RetryBudget:
    """A thread-safe token bucket for retries, as in gRPC's retry throttling.

    Each request adds a fraction of a retry to the bucket.
    """

    def __init__(self) -> None:
        self._saved_pct = 100 * RESERVE
        self._lock = threading.Lock()

    def deposit(self, pct: int) -> None:
        """Count a request, which adds ``pct`` / 100 retries to the budget.

        For example, if ``pct`` is 20, five requests earn one retry.
        """
        with self._lock:
            self._saved_pct = min(self._saved_pct + pct, 100 * MAX_SAVED)

    def withdraw(self, pct: int) -> bool:
        """Take one retry; return False if none is left, or if ``pct`` is 0.

        ``pct`` is the policy's retry budget, in percent of the requests.
        """
        with self._lock:
            if not pct or self._saved_pct < 100:
                return False
            self._saved_pct -= 100
            return True
