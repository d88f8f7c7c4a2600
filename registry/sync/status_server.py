"""`--listen`: the probes and metrics of one process of a sync.

Metrics about the sync as a whole come from the replicas, which can still report them
when the sync's processes are gone.
"""

from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass

from aiohttp import web

from registry.support.names.addresses import host_port
from registry.sync.errors import UnusableSetting
from registry.telemetry.process_metrics import metric, metric_by


@dataclass(frozen=True, slots=True, kw_only=True)
class Condition:
    """The state of one sync process. Each error is empty if there is none."""

    is_writer: bool
    source_error: str
    partial_error: str
    registry_error: str
    problem_count: int
    # For each result of a write, such as "removed", the number of copies.
    changes: Mapping[str, int]


def _metrics(now: Condition) -> str:
    is_current = not (now.source_error or now.partial_error)
    gauges = (
        ("writer", "1 if this process writes.", now.is_writer),
        ("source_up", "1 if its list of the source is current.", is_current),
        ("registry_up", "1 if the registry accepts it.", not now.registry_error),
        ("problems", "Problems that its log has named.", now.problem_count),
    )
    prefix = "registry_sync_process_"
    text = "".join(metric(prefix + name, about, value) for name, about, value in gauges)
    name = f"{prefix}changes_total"
    return text + metric_by("result", name, "Copies by result.", now.changes)


@asynccontextmanager
async def serving(
    address: tuple[str, int], condition: Callable[[], Condition]
) -> AsyncIterator[None]:
    """Answer ``/health``, ``/ready`` and ``/metrics``. Raises UnusableSetting."""

    async def health(_: web.Request) -> web.Response:
        return web.Response(text="ok\n")

    async def ready(_: web.Request) -> web.Response:
        now = condition()
        if now.source_error or now.registry_error:
            side = "source" if now.source_error else "registry"
            text = f"the {side} cannot be used; the log says why\n"
            return web.Response(status=503, text=text)
        return web.Response(text="writes\n" if now.is_writer else "stands by\n")

    async def metrics(_: web.Request) -> web.Response:
        return web.Response(text=_metrics(condition()))

    app = web.Application()
    app.add_routes([web.get(f"/{h.__name__}", h) for h in (health, ready, metrics)])
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=1.0)
    await runner.setup()
    try:
        try:
            await web.TCPSite(runner, address[0] or None, address[1]).start()
        except OSError as error:
            where = host_port(*address)
            raise UnusableSetting(f"--listen {where}: {error.strerror}") from None
        yield
    finally:
        await runner.cleanup()
