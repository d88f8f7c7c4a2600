"""Counts the proxy's work, and logs its errors."""

import time
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field

import structlog

from registry.client.watching.view import View
from registry.proxy.errors import ProxyError

LOG_EVERY_S = 10.0
MAX_LABELED_SERVICES = 200
# The metrics label for all services that have no label of their own. No service's name
# has brackets.
OTHER = "(other)"
BUCKETS_S = (0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30)

log = structlog.get_logger()


@dataclass(slots=True)
class ProxyCounters:
    """The proxy's totals since it started."""

    # The responses of instances, by the first digit of their status.
    answers: Counter[int] = field(default_factory=Counter)
    # The proxy's own errors, by code.
    errors: Counter[str] = field(default_factory=Counter)
    retries: int = 0
    tcp_connections: int = 0
    _next_line_s: dict[str, float] = field(default_factory=dict)

    def failed(self, error: ProxyError) -> None:
        """Count an error.

        Each error code is logged at most once per ``LOG_EVERY_S``.
        """
        code, now_s = error.code, time.monotonic()
        self.errors[code] += 1
        if now_s >= self._next_line_s.get(code, 0.0):
            self._next_line_s[code] = now_s + LOG_EVERY_S
            total = self.errors[code]
            log.warning("Call failed", code=code, cause=error.detail, total=total)


class ServiceCalls:
    """The status counts and the latency histogram of the calls to one service."""

    def __init__(self) -> None:
        # Start the counts at 0, so that Prometheus sees a first error as an increase.
        self.statuses = Counter(dict.fromkeys(("2xx", "4xx", "5xx", "none"), 0))
        # The counts for BUCKETS_S, not cumulative. The extra last bucket has no upper
        # bound.
        self.buckets = [0] * (len(BUCKETS_S) + 1)
        self.sum_s = 0.0


class ServiceCounters:
    """Counts the proxy's calls by service, for the metrics.

    Calls to unknown services are counted together under the label ``OTHER``. Callers
    can send any name, so a label for each name would let the metrics grow without
    limit.
    """

    def __init__(self, configured: Iterable[str] = ()) -> None:
        self.by_label = {name: ServiceCalls() for name in (OTHER, *configured)}

    def known(self, view: View | None, name: str) -> str:
        """Return the service's name if it has instances or its own metric label.

        Otherwise return "".
        """
        if view is not None:
            name = view.name
        return name if name in self.by_label or (view and view.entries) else ""

    def add(self, view: View | None, name: str, status: str, took_s: float) -> None:
        """Count a call. ``view`` is None if the lookup of ``name`` has failed."""
        label = self.known(view, name) or OTHER
        calls = self.by_label.get(label)
        if calls is None:
            has_room = len(self.by_label) <= MAX_LABELED_SERVICES
            calls = self.by_label.setdefault(
                label if has_room else OTHER, ServiceCalls()
            )
        calls.statuses[status] += 1
        calls.buckets[bisect_left(BUCKETS_S, took_s)] += 1
        calls.sum_s += took_s
