"""Lists the instance counts that operators have declared for services."""

from registry.discovery.hidden_names import Sees
from registry.replication.context import ReplicaContext
from registry.wire.states import Expectation, Expectations


async def expectations_of(context: ReplicaContext, sees: Sees) -> Expectations:
    """Return the expectations of the services that a client may discover."""
    declared = list(context.catalog.expectations.by_operator.items())
    found: list[Expectation] = []
    async for part in context.pacer.lane("states").slices(declared):
        found += [Expectation(name, one.instances) for name, one in part if sees(name)]
    return Expectations(sorted(found, key=lambda one: one.service_name))
