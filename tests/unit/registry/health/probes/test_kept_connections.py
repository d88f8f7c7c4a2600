"""Giving up all kept connections does not stall the loop."""

import asyncio
from unittest.mock import Mock

from registry.health.probes.kept_connections import CLOSED_AT_ONCE, KeptConnections


async def test_new_share_closes_all_connections_in_steps() -> None:
    kept = KeptConnections(max_kept=100, idle_s=60.0)
    idle = [Mock(is_closed=False, is_idle=True) for _ in range(2 * CLOSED_AT_ONCE + 1)]
    for port, connection in enumerate(idle):
        assert kept.admit(connection, ("web", port, None, ""))
    kept.keep_share(0.0)

    for closed in (CLOSED_AT_ONCE, 2 * CLOSED_AT_ONCE, len(idle)):
        assert sum(connection.close.called for connection in idle) == closed
        await asyncio.sleep(0)
