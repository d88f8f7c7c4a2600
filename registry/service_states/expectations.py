"""The answers about what operators have declared."""

from msgspec import Struct

from registry.names.hidden_names import Sees
from registry.replication.context import ReplicaContext


class Expectation(Struct):
    """How many instances an operator expects. 0: it may be empty; null: removed."""

    service_name: str
    instances: int | None


class Expectations(Struct):
    """All that operators have declared, by name. Those by metadata are not here."""

    expectations: list[Expectation]


async def expectations_of(context: ReplicaContext, sees: Sees) -> Expectations:
    """Return those of the services that a client may discover."""
    declared = list(context.catalog.expectations.by_operator.items())
    found: list[Expectation] = []
    async for part in context.pacer.lane("states").slices(declared):
        found += [Expectation(name, one.instances) for name, one in part if sees(name)]
    return Expectations(sorted(found, key=lambda one: one.service_name))
