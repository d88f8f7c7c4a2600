"""`make settings`: writes docs/reference/limits.md from the template limits.md.in.

The template is a format string. A field is the dotted name of a constant, such as
`{registry.state.catalog.limits.MAX_SERVICES}`, or begins with a key of `_derived`.
The format `:bytes` writes a size, and a number without a format gets commas.
"""

import pkgutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from string import Formatter
from types import SimpleNamespace
from typing import Any, override

from opentelemetry.sdk.trace.export import _DEFAULT_MAX_QUEUE_SIZE

from cluster.config import Limits
from cluster.raft.compaction import CATCH_UP_RATIO
from registry.commands.login import browser
from registry.config.settings import Config
from registry.health.scheduler import MAX_AT_ONCE
from registry.http.connections import open_files
from registry.http.connections.request_queue import SHARES
from registry.http.connections.sockets import DEAD_AFTER_MS
from registry.limits.quotas.memory_model import quota_bytes
from registry.node.health_checks import max_probes
from registry.node.leader_duties import NEW_SHARE, SILENT_SHARE
from registry.protocols.consul.reading import query_cache
from registry.protocols.eureka.reading import mirror
from registry.protocols.frontend import Context
from registry.protocols.xds.grpc import stream
from registry.protocols.xds.grpc.server import OPTIONS
from registry.routing.callers.reporter import IDLE_MS
from registry.routing.canaries.verdicts.comparisons import MAX_EXTRA_BYTES
from registry.state.catalog.limits import GONE_FOR_S

TEMPLATE = Path(__file__).with_name("limits.md.in")
PAGE = Path(__file__).parents[1] / "reference/limits.md"
OPEN_FILES = (1_024, 4_096, 16_384, 65_536, 1_048_576)


class _Limits(Formatter):
    @override
    def get_field(
        self, field_name: str, args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> tuple[Any, Any]:
        if field_name.startswith(("registry.", "cluster.")):
            return pkgutil.resolve_name(field_name), field_name
        return super().get_field(field_name, args, kwargs)

    @override
    def format_field(self, value: Any, format_spec: str) -> str:
        if format_spec == "bytes":
            return _size(value)
        usual = {int: ",", float: ",g"}.get(type(value), "")
        return format(value, format_spec or usual)


def _size(count: int) -> str:
    for power, unit in ((30, "GiB"), (20, "MiB"), (10, "KiB")):
        if count % 2**power == 0:
            return f"{count >> power} {unit}"
    return f"{count:,} bytes"


def _open_files_row(files: int) -> str:
    cells = (
        files,
        open_files.connections_allowed(files),
        open_files.for_dns(files),
        open_files.for_xds(files),
        max_probes(files),
    )
    return "| " + " | ".join(f"{cell:,}" for cell in cells) + " |"


def _derived() -> dict[str, Any]:
    """Return the values that are not plain constants of a module."""
    raft, config = Limits(), Config()
    grpc_s = {
        name.removesuffix("_ms").rpartition(".")[2]: value / 1000
        for name, value in OPTIONS.items()
        if name.endswith("_ms")
    }
    return {
        "raft": raft,
        "config": config,
        "queries": query_cache.Bounds(),
        "streams": stream.Bounds(),
        "grpc_s": grpc_s,
        "context": SimpleNamespace(
            **{name: one.default for name, one in Context.__dataclass_fields__.items()}
        ),
        "queue": {priority.name: share for priority, share in SHARES.items()},
        "open_files_rows": "\n".join(map(_open_files_row, OPEN_FILES)),
        "quota_of_512_mib": quota_bytes(512 * 2**20),
        "least_catch_up_bytes": CATCH_UP_RATIO * raft.snapshot_log_min_bytes,
        "dead_after_s": DEAD_AFTER_MS // 1000,
        "login_minutes": browser.WAIT_S // 60,
        "idle_caller_minutes": IDLE_MS // 60_000,
        "gone_hours": GONE_FOR_S / 3_600,
        "delta_minutes": mirror.DELTA_S / 60,
        "silent_sync_probes": MAX_AT_ONCE // SILENT_SHARE,
        "new_copy_probes": MAX_AT_ONCE // NEW_SHARE,
        "routing_keys_mb": MAX_EXTRA_BYTES // 10**6,
        "longest_idle_s": 2 * grpc_s["max_connection_idle"],
        "pings_per_s": 1 / grpc_s["min_ping_interval_without_data"],
        "max_versions": 2 * config.metrics.max_services,
        "max_spans": _DEFAULT_MAX_QUEUE_SIZE,
    }


def current_page() -> str:
    """Return the page with the numbers of today's code."""
    return _Limits().vformat(TEMPLATE.read_text(), (), _derived())


if __name__ == "__main__":
    PAGE.write_text(current_page())
