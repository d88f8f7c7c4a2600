"""What the reconciler needs from a source."""

import asyncio
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable

from registry.sync.reserving import Reserved
from registry.sync.source_listing import SourceListing, WantedInstance
from registry.sync.target_registry import TargetRegistry
from registry.wire.syncs import Copy

NOT_READ = "the first list is not complete yet"


class Source(ABC):
    """Follows pods, containers, files or another datacenter.

    1. ``follow`` calls ``changed`` once it has a complete list, and after each change.
    2. It calls ``failed`` when its list may be outdated, and ``changed`` when the list
       is current again. In between, the reconciler changes no copy.
    """

    # "kubernetes", "docker", "files" or "datacenter".
    kind: str
    # The maximum number of changes, and of problems, that one reconciliation logs
    # individually.
    max_logged = sys.maxsize

    def __init__(self, name: str) -> None:
        # The name of the sync. If the name is empty, ``follow`` sets it once, before it
        # first calls ``changed``.
        self.name = name
        # Identifies what this source reads, such as a particular cluster. If two
        # different sources are given the same sync name by mistake, the registry can
        # tell them apart by this value. Empty if unknown.
        self.identity = ""
        # Why there is no current list; empty if there is one.
        self.error = NOT_READ
        # Why a part of the source cannot be read. ``listing`` keeps the copies that
        # came from that part.
        self.partial_error = ""
        # When the current ``error`` or ``partial_error`` began.
        self.failed_at_s = time.monotonic()
        self.reserved = Reserved()
        # Set by ``changed`` and ``failed``.
        self.updated = asyncio.Event()

    @abstractmethod
    async def follow(self) -> None:
        """Read the source until cancelled, and keep retrying when it fails."""

    @abstractmethod
    def listing(self) -> SourceListing:
        """Return the current list, without I/O. One call may cover many changes."""

    def partial_listing(self) -> SourceListing:
        """Like ``listing``, but may omit what is unchanged since the last listing."""
        return self.listing()

    def deposed(
        self, listing: SourceListing, copies: Iterable[Copy]
    ) -> list[WantedInstance]:
        """Return the copies that must lose the tag ``leader``, with the tag removed."""
        return []

    def report_fields(self) -> dict[str, object]:
        """Return the fields to add or override in each of the sync's reports."""
        return {}

    def recall(self, copies: Iterable[Copy]) -> None:
        """Take note of the registry's copies; an earlier process may have made them."""
        return

    async def while_writing(self, target: TargetRegistry) -> None:
        """Do extra work while this process is the active writer, until cancelled."""
        return

    def changed(self) -> None:
        """Signal that ``listing`` is now complete and current."""
        self.error = ""
        self.updated.set()

    def failed(self, cause: str) -> None:
        """Signal that the source is unreadable. ``cause`` says why, and what to do."""
        self._note_failure()
        self.error = cause
        self.updated.set()

    def outdates(self, copies: Iterable[Copy]) -> bool:
        """True if any of these copies comes from the source's unreadable part."""
        return True

    def failed_in_part(self, cause: str) -> None:
        """Report that a part of the source is unreadable. '' clears that error."""
        self._note_failure()
        self.partial_error = cause
        self.changed()

    def _note_failure(self) -> None:
        if not (self.error or self.partial_error):
            self.failed_at_s = time.monotonic()
