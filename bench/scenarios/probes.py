"""What one health check over HTTP costs the replica that makes it, in CPU time.

The service is another process, so that only the prober is counted; both use uvloop, as
`registry serve` does.
"""

import asyncio
import time

import uvloop

from bench.launchers.ports import LOOPBACK
from bench.runs.results import Outcome, figure
from bench.scenarios.checked import services
from bench.scenarios.stage import Stage
from registry.health.networks import NetworkRules
from registry.health.probes.prober import TableProber, tls_context
from registry.ports import ProbeTarget

WORKLOAD = (
    "Health checks ask a service in another process: HTTP over a kept and over a new "
    "connection, and TCP."
)
# 10,000 checks at 30 s in a quarter of a core.
TARGET_US = 750.0
AT_ONCE = 8


def run(stage: Stage) -> Outcome:
    """Probe over kept and over fresh connections, in turns; and by connecting only."""
    size = stage.size
    kinds = {
        "HTTP probe, kept connection": ("http", 1),
        "HTTP probe, fresh connection": ("http", 0),
        "TCP probe": ("tcp", 0),
    }
    found: dict[str, list[float]] = {name: [] for name in kinds}
    with services(1) as (port,):
        for _ in range(size.turns):
            for name, (kind, max_kept) in kinds.items():
                turn = _turn(port, kind, size.requests, max_kept=max_kept)
                found[name].append(uvloop.run(turn))
    figures = [
        figure(f"{name}, CPU", values, "us", floor=TARGET_US, better="lower")
        for name, values in found.items()
    ]
    return Outcome("probes", WORKLOAD, figures=tuple(figures))


async def _turn(port: int, kind: str, probes: int, *, max_kept: int) -> float:
    """Return the microseconds of CPU per probe."""
    prober = TableProber(
        NetworkRules(allow=(), deny=("169.254.0.0/16", "fe80::/10")),
        tls=tls_context(verify=True, ca_file=""),
        max_kept=max_kept,
    )
    target = ProbeTarget(kind, LOOPBACK, port, "/health", 5.0)

    async def some(count: int) -> None:
        for _ in range(count):
            result = await prober.probe(target)
            assert result.passed, result

    await some(1)
    began_s = time.process_time()
    each = max(1, probes // AT_ONCE)
    await asyncio.gather(*(some(each) for _ in range(AT_ONCE)))
    took_s = time.process_time() - began_s
    await prober.close()
    return took_s / (each * AT_ONCE) * 1e6
