"""Which commands share a proposal."""

import asyncio
from types import SimpleNamespace

from registry.replication.command_groups import CommandGroups
from registry.state.catalog.commands import Deregister


async def test_a_command_of_the_next_turn_joins_the_group():
    sizes = []

    async def propose_all(commands, withdrawn, **options):
        sizes.append(len(commands))
        return SimpleNamespace(index=len(sizes), outcome={})

    groups = CommandGroups(SimpleNamespace(propose_all=propose_all))
    for service_id in "abc":
        command = Deregister(service_id=service_id, at_ms=0)
        answer, _ = groups.add(command, lambda: False, 1.0)
        await asyncio.sleep(0)
    await answer

    assert sizes == [2, 1]
