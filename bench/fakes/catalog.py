"""The real catalog, for use without a ledger that tells it the agreed schema."""

from collections.abc import Iterator

from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.limits import LIMITS, Limits
from registry.state.keys.limits import KEY_LIMITS, KeyLimits


class AgreedMachine(ReplicatedCatalog):
    """Follows today's rules, like a new cluster, unless it is given an older schema.

    A bare ``CatalogMachine`` follows the oldest rules until its ledger names a schema.
    """

    def __init__(
        self,
        limits: Limits = LIMITS,
        schema: int = SCHEMA,
        key_limits: KeyLimits = KEY_LIMITS,
    ) -> None:
        super().__init__(limits, key_limits)
        self.agreed(schema)

    def agreed(self, schema: int) -> None:
        self.agreed_schema = schema
        super().agreed(schema)

    def restore(self, chunks: Iterator[bytes]) -> Iterator[None]:
        yield from super().restore(chunks)
        self.agreed(self.agreed_schema)
