"""What `registry import` must know of Eureka or Consul, and what both have in common.

Both sides speak the same API, so one class reads and writes both. A key in the metadata
marks what the import has made. A service's own registration lacks it, so the command
needs no memory between its runs.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Generic, Protocol, TypeVar

from registry.client import Refused

# Of one side.
MAX_INSTANCES = 100_000

# What became of an instance, beside the results of `moving`.
MOVED, EXPORTED, WITHDRAWN = "moved", "exported", "withdrawn"

# The same for an instance on both sides.
Key = tuple[str, ...]
D = TypeVar("D")


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry(Generic[D]):
    """One instance on one side."""

    key: Key
    # Entries with the same one are one instance here, whatever their ids.
    address: Key
    name: str
    service_id: str
    host: str
    port: int
    # All that is mirrored, in the terms of its API. If it differs, it is written again.
    details: D
    # It differs after the instance was registered anew, as after a server's restart.
    stamp: str = ""
    copy_mark: str = ""
    export_mark: str = ""
    # How long a copy lives without a renewal.
    lease_s: float
    # The time of its last heartbeat, if the API shows one.
    heartbeat: int = 0
    # True for a copy that has a report from its service.
    is_claimed: bool = False


@dataclass(slots=True)
class Listing(Generic[D]):
    """All instances of one side."""

    entries: dict[Key, Entry[D]] = field(default_factory=dict)
    # What else is listed, and would have another key or stamp after a restart.
    witnesses: list[str] = field(default_factory=list)
    # What cannot be copied although it is there, in a sentence each.
    gaps: list[str] = field(default_factory=list)

    def add(self, entries: Iterable[Entry[D]]) -> None:
        """Raises Refused if there are too many."""
        self.entries.update((entry.key, entry) for entry in entries)
        if len(self.entries) > MAX_INSTANCES:
            raise Refused(f"an import takes at most {MAX_INSTANCES} instances")


@dataclass(frozen=True, slots=True)
class News:
    """An instance, and what became of it."""

    found: Entry[Any]
    result: str
    note: str = ""


Report = Callable[[list[News]], None]
# Returns seconds.
Clock = Callable[[], float]


class Kind(Protocol[D]):
    """The API of a source. All methods raise Refused or Unavailable."""

    async def read_source(self) -> Listing[D]:
        """Return what the source lists."""

    async def read_here(self) -> Listing[D]:
        """Return what this registry lists."""

    def is_from_source(self, copy: Entry[D]) -> bool:
        """False for a copy that an import from another source has made."""

    async def find(self, entry: Entry[D]) -> Entry[D] | None:
        """Return what stands for an instance here now, past all caches."""

    async def write(self, entry: Entry[D], copy: Entry[D] | None) -> int:
        """Make or replace the copy of an entry; return its ``heartbeat``."""

    async def renew(self, entry: Entry[D], copy: Entry[D]) -> int:
        """Renew the lease of its copy; return the new ``heartbeat``."""

    async def remove(self, copy: Entry[D]) -> None:
        """End a copy."""

    async def release(self, entry: Entry[D], *, is_listed: bool) -> str:
        """Take away what is ours of an instance that has moved; return a note.

        ``entry`` was copied last. ``is_listed``: the source still has it.
        """

    def export_key(self, entry: Entry[D]) -> Key:
        """Return the key that an instance of this registry gets at the source."""

    async def export(self, entry: Entry[D], mark: str) -> None:
        """Register an instance of this registry at the source, or update it."""

    async def renew_export(self, key: Key, *, is_listed: bool) -> bool:
        """Keep it alive there; False if it must be registered again."""

    async def withdraw(self, key: Key) -> None:
        """End it there."""
