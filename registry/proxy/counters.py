"""Counts the proxy's work, and logs its errors."""

import time
from collections import Counter
from dataclasses import dataclass, field

import structlog

from registry.proxy.errors import ProxyError

LOG_EVERY_S = 10.0

log = structlog.get_logger()


@dataclass(slots=True)
class ProxyCounters:
    """The totals since the start."""

    # The answers of instances, by the first digit of their status.
    answers: Counter[int] = field(default_factory=Counter)
    # The proxy's own errors, by code.
    errors: Counter[str] = field(default_factory=Counter)
    retries: int = 0
    tcp_connections: int = 0
    _next_line_s: dict[str, float] = field(default_factory=dict)

    def failed(self, error: ProxyError) -> None:
        """Count an error. Each code is logged at most once in ``LOG_EVERY_S``."""
        code, now_s = error.code, time.monotonic()
        self.errors[code] += 1
        if now_s >= self._next_line_s.get(code, 0.0):
            self._next_line_s[code] = now_s + LOG_EVERY_S
            total = self.errors[code]
            log.warning("Call failed", code=code, cause=error.detail, total=total)
