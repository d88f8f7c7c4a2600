"""Logs and counts the configurations that clients reject (NACK)."""

from time import monotonic

import structlog

from registry.protocols.xds.resources import ResourceType
from registry.support.bounded_map import BoundedMap
from registry.support.wording.visible import visible

MAX_REASON_CHARS = 1_000
MAX_NAME_CHARS = 200
# How many rejections are remembered. A remembered rejection is neither logged nor
# counted again.
MAX_REMEMBERED = 4_096
# A whole fleet of clients rejects the same configuration at once, so limit the log
# lines. The next line that is logged says how many were skipped.
MAX_LINES_PER_S = 10

log = structlog.get_logger()


class Rejections:
    """Records rejections. The REST and gRPC servers share one such object."""

    def __init__(self) -> None:
        self._counts = dict.fromkeys(ResourceType, 0)
        self._seen = BoundedMap[int, None](MAX_REMEMBERED)
        self._second = self._lines = self._left_out = 0

    def note(
        self,
        node_id: str,
        kind: ResourceType,
        version: str,
        reason: str,
        transport: str,
    ) -> None:
        """Record that a client has rejected a version. The texts are untrusted."""
        key = hash((node_id, kind, version, reason))
        if key in self._seen:
            self._seen.move_to_end(key)
            return
        self._seen.put(key, None)
        self._counts[kind] += 1
        if (second := int(monotonic())) != self._second:
            self._second, self._lines = second, 0
        self._lines += 1
        if self._lines > MAX_LINES_PER_S:
            self._left_out += 1
            return
        more = {"left_out": self._left_out} if self._left_out else {}
        self._left_out = 0
        log.warning(
            "An xDS client rejected its configuration",
            client=visible(node_id[:MAX_NAME_CHARS]),
            type=kind.label,
            version=visible(version[:MAX_NAME_CHARS]),
            reason=visible(reason[:MAX_REASON_CHARS]),
            transport=transport,
            **more,
        )

    def families(self) -> dict[str, dict[str, float]]:
        """Return the metrics about rejections."""
        counts = {kind.label: float(count) for kind, count in self._counts.items()}
        return {"registry_xds_rejections_total": counts}
