"""Finds the route of a plain request as aiohttp's router does, and counts responses."""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable

from aiohttp import web

from registry.http.mounts import Mount, Route
from registry.http.request import url_of
from registry.telemetry.counters import Latencies
from registry.telemetry.metrics import Metrics

_Match = Callable[[str], re.Match[str] | None]


class FastRoute:
    """A route, with counts of its responses since the last scrape.

    The counts are plain numbers, because updating the metrics for each request would be
    too slow (invariant I3).
    """

    def __init__(self, route: Route, mount: Mount) -> None:
        self.route = route
        self.mount = mount
        self.template = route.operation.partition(" ")[2]
        self.statuses: dict[int, int] = defaultdict(int)
        self.latencies = Latencies()
        # The number of cached 200 responses, and the latency of the last one that was
        # timed.
        self.hits = 0
        self.hit_s = 0.0

    def settle(self, metrics: Metrics) -> None:
        """Move the counts to the metrics."""
        if not self.hits and not self.statuses:
            return
        self.statuses[200] += self.hits
        self.latencies.observe(self.hit_s, self.hits)
        method = self.route.method
        metrics.observe_fast(method, self.template, self.statuses, self.latencies)
        self.statuses, self.latencies, self.hits = defaultdict(int), Latencies(), 0


class Router:
    """Finds a request's route.

    The route with the longest fixed path prefix wins. If several such routes match, the
    first one wins.
    """

    def __init__(self, mounts: Iterable[Mount]) -> None:
        self.routes = [FastRoute(r, m) for m in mounts for r in m.routes]
        # The routes, by method and by the fixed prefix of their path. A route's match
        # function is None if its path has no parameters.
        self._index: dict[str, dict[str, list[tuple[_Match | None, FastRoute]]]] = {
            method: {} for method in ("GET", "PUT", "POST", "PATCH", "DELETE")
        }
        for each in self.routes:
            fixed, brace, _ = each.template.partition("{")
            match = None
            if brace:
                fixed = fixed.rpartition("/")[0].rstrip("/")
                resource = web.DynamicResource(each.route.path)
                match = resource.get_info()["pattern"].fullmatch
            self._index[each.route.method].setdefault(fixed, []).append((match, each))

    def find(self, method: str, path: str) -> tuple[FastRoute, dict[str, str]] | None:
        """Return the route of a path, and its path parameters."""
        index = self._index[method]
        if "%" in path:
            path = url_of(path).path_safe
        fixed = path
        while fixed:
            for match, route in index.get(fixed, ()):
                if match is None:
                    if fixed is path:
                        return route, {}
                elif found := match(path):
                    parts = found.groupdict()
                    return route, _unquoted(parts) if "%" in path else parts
            fixed = fixed.rpartition("/")[0]
        return None


def _unquoted(parts: dict[str, str]) -> dict[str, str]:
    return {n: p.replace("%2F", "/").replace("%25", "%") for n, p in parts.items()}
