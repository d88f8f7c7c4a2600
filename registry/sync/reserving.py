"""Reserves service names in the registry for parts of a source, such as namespaces."""

from collections.abc import Collection, Mapping
from contextlib import suppress

from registry.client import Refused
from registry.state.catalog import limits
from registry.sync.target_registry import TargetRegistry
from registry.wire.syncs import Copy


class Reserved:
    """A cache of the registry's reserved names. Only the reconciler changes it."""

    def __init__(self) -> None:
        # Maps each reserved name to its owner, which may be a namespace, for example.
        self.owners: Mapping[str, str] = {}
        # The copies that the registry has for this sync. A copy's ``origin`` says which
        # part of the source it came from. So the copies show which part, such as which
        # namespace, is currently listed under a name.
        self.copies: Collection[Copy] = ()
        self.problems: list[str] = []
        self._checksum: int | None = 0
        # The names that we have tried to reserve since the last report.
        self._tried: set[str] = set()

    @property
    def is_possible(self) -> bool:
        """True if the registry can reserve names.

        It cannot do so until its upgrade to 0.4.0 is finalized.
        """
        return self._checksum is not None

    async def follow(
        self, target: TargetRegistry, sync: str, checksum: int | None
    ) -> None:
        """Reread the reserved names if the registry has sent a new checksum."""
        if checksum != self._checksum:
            self.owners = await target.names(sync) if checksum else {}
            self._checksum = checksum
        self._tried.clear()

    async def look(self, target: TargetRegistry, sync: str) -> None:
        """Read the reserved names for a dry run, which must not send a sync report."""
        with suppress(Refused):  # A replica of 0.3.0 has no reserved names.
            self.owners = await target.names(sync)

    async def reserve(
        self, target: TargetRegistry, sync: str, term: int, owners: Mapping[str, str]
    ) -> None:
        """Ask the registry to reserve those names in ``owners`` that are still free.

        This does not update ``self.owners``. ``follow`` does that, after the sync's
        next report to the registry.
        """
        missing = [item for item in owners.items() if item[0] not in self.owners]
        if not (missing and self.is_possible):
            self.problems = []
            return
        new = [item for item in missing if item[0] not in self._tried]
        for at in range(0, len(new), limits.MAX_COPIES_AT_ONCE):
            batch = new[at : at + limits.MAX_COPIES_AT_ONCE]
            self.problems = await target.reserve(sync, term, batch)
            self._tried.update(name for name, _ in batch)
            if self.problems:
                self._tried.update(name for name, _ in new)
                return
