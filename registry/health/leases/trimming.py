"""A leader task that deletes historical records early if they use too much memory.

It picks the kind of record that uses the most memory, and deletes the oldest records of
that kind. So when a client causes churn, the kind of record that it leaves behind is
trimmed first.
"""

import asyncio
from contextlib import suppress
from math import ceil

from registry.errors import RegistryError
from registry.limits.quotas import memory_model
from registry.replication.context import ReplicaContext
from registry.state.catalog import past
from registry.state.catalog.commands import Trim
from registry.state.catalog.rules import SchemaOf

# How often the memory use is checked. Even heavy churn adds only a few megabytes in
# this time.
EACH_S = 0.5


async def trim_past(context: ReplicaContext) -> None:
    """Keep historical records within their memory budget, until cancelled."""
    while True:
        await asyncio.sleep(EACH_S)
        with suppress(RegistryError):  # After an error, the next iteration tries again.
            while command := _next_trim(context):
                await context.propose(command)


def _next_trim(context: ReplicaContext) -> Trim | None:
    catalog, keys, locks = context.catalog, context.keys.store, context.locks.store
    if catalog.rules.schema < SchemaOf.trimming:
        return None
    used_bytes = memory_model.state_bytes(catalog, keys, locks)
    room = memory_model.room_for_past_bytes(context.quotas.quota_bytes, used_bytes)
    sizes = memory_model.past_bytes(catalog)
    if (excess_bytes := sum(sizes.values()) - room) <= 0:
        return None
    kind = max(sizes, key=sizes.__getitem__)
    count = past.count_of(catalog, kind)
    # Delete at most a tenth of these records at a time. After that, another kind of
    # record may be the largest, and should be trimmed instead.
    keep = count - ceil(count * min(0.1, excess_bytes / sizes[kind]))
    return Trim(records=kind, keep=keep, at_ms=context.clock.wall_ms())
