"""The contract between the loop of `registry import` and a kind of source.

A ``SourceAdapter`` gives complete lists, and its properties say how the loop treats it.
A ``MarkingAdapter`` can also write copies, and marks each copy with a metadata key. A
service's own registration lacks the mark, so the command can recognize its copies
without keeping any state between runs.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Protocol

from registry.client import Refused

# The maximum number of instances that the source, or this registry, may list.
MAX_INSTANCES = 100_000
# The timeout of the first request. It is short, so a wrong address is reported soon.
FIRST_ANSWER_S = 3.0
ANSWER_S = 10.0
# The limits on concurrent requests to the source and to this registry. The source gets
# few, as it still serves production traffic.
CONCURRENT_QUESTIONS = 8
CONCURRENT_REQUESTS = 32
# How long the source or this registry may be unreachable before the import ends. An
# instance that is missing at the source for this long counts as removed.
MAX_WAIT_S = 600.0
NOT_FOUND = 404

# Identifies an instance, both at the source and in this registry.
Key = tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Registrant[D]:
    """One instance, as the source or this registry lists it."""

    key: Key
    # The service name, host and port. Before schema 9, if several records have the same
    # address, this registry lists only one of them.
    address: Key = ()
    name: str
    service_id: str
    host: str
    # The port as the source has sent it. It may have any type, because the import does
    # not validate a port from the earlier registry before it copies the port.
    port: object
    # All the data that is copied, in the source's format. If the source is Eureka or
    # Consul, a change of this data makes the import write the copy again.
    details: D
    # A value that changes when the instance registers again, as after a restart of the
    # source.
    stamp: str = ""
    copy_mark: str = ""
    export_mark: str = ""
    # How long the copy of a Eureka or Consul instance lives without a renewal.
    lease_s: float = 0.0
    # The time of the last heartbeat, if the API shows it.
    heartbeat: int = 0
    # True for a copy whose service has reported a check to this registry itself, and so
    # has moved here.
    is_claimed: bool = False
    # True if an election at the source has given this instance the tag ``leader``.
    is_elected: bool = False

    @property
    def place(self) -> Key:
        """The host and the port, without the service name."""
        return self.host.lower(), str(self.port)


def shared_places(records: Iterable[Registrant[Any]]) -> set[Key]:
    """Return the host:port pairs that several services use, ignoring port 0."""
    names: dict[Key, str] = {}
    return {
        one.place
        for one in records
        if one.port != 0 and names.setdefault(one.place, one.name) != one.name
    }


@dataclass(slots=True)
class InstanceList[D]:
    """All instances that the source, or this registry, lists."""

    records: dict[Key, Registrant[D]] = field(default_factory=dict)
    # Extra values that help to detect a restart of the source, because a restart would
    # change or remove them. An example is the source's cluster id. They are not copied;
    # see ``mirror.Sightings`` for their use.
    witnesses: list[str] = field(default_factory=list)
    # One message for each thing that the source has but that cannot be copied.
    gaps: list[str] = field(default_factory=list)

    def add(self, records: Iterable[Registrant[D]]) -> None:
        """Add records to the list. Raises Refused if the list gets too long."""
        self.records.update((record.key, record) for record in records)
        if len(self.records) > MAX_INSTANCES:
            raise Refused(f"an import takes at most {MAX_INSTANCES} instances")


@dataclass(frozen=True, slots=True)
class ImportEvent:
    """An instance, and what became of it."""

    found: Registrant[Any]
    # A ``transitions.State``, or one of the results in ``exports``.
    result: str
    note: str = ""


Report = Callable[[list[ImportEvent]], None]
Warn = Callable[[str], None]
# Returns the current time in seconds.
Clock = Callable[[], float]


class SourceAdapter[D](Protocol):
    """Reads one kind of source. Its methods raise Refused or Unavailable."""

    # True if a restart of the source changes the ``stamp`` of its records. If False,
    # the loop can rule out a restart only by comparing two lists of instances. It then
    # reads the second list right after the first, without a pause.
    has_stamps: bool = True
    # If True, the loop ends once requests to this registry have failed for MAX_WAIT_S.
    # If False, the loop keeps running, and applies new lists even while renewals fail.
    gives_up_here: bool = True
    # True if SIGTERM stops the loop gracefully, as Ctrl-C does, instead of at once.
    handles_sigterm: bool = True
    # The error message after MAX_WAIT_S without a response from the source.
    silence: str = f"the source has not answered for {MAX_WAIT_S / 60:.0f} minutes"
    # Why the source does not list all instances, and what the user can do.
    why_hidden: str = (
        "they are probably unhealthy there now. Without --follow, run this again"
    )
    # True while requests to the source's URL reach this registry itself, for example
    # because the source's DNS name now points here.
    leads_here: bool = False

    async def read_source(self) -> InstanceList[D]:
        """Return all instances of the source.

        On failure, this must raise instead of returning an empty list.
        """

    async def read_here(self) -> InstanceList[D]:
        """Return this registry's instances, for comparison with the source's.

        An adapter that does not need them returns an empty list.
        """
        return InstanceList()

    async def count_hidden(self) -> int:
        """Return how many instances the source has, but left out of its last list.

        For example, a source may leave out unhealthy instances.
        """
        return 0

    def advice(self, status: int) -> str:
        """Return what the user can do if the source refuses with this status."""
        return ""


class MarkingAdapter[D](SourceAdapter[D], Protocol):
    """An adapter for an API that both the source and this registry serve.

    It can therefore read from and write to both sides.
    """

    # True if this registry can hold several instances of a service at one address.
    # `read_here` updates it.
    separates: bool

    def sharing(self, record: Registrant[D]) -> Registrant[D]:
        """Return the record, changed so that its copy can share its address.

        If addresses are exclusive in this registry, a new service replaces any other
        service at the same host and port. The returned record has metadata that turns
        this off for its copy.
        """

    async def cause_of_end(self, record: Registrant[D]) -> str:
        """Return why the copy of a record has ended here; empty if that is unknown."""

    def is_from_source(self, copy: Registrant[D]) -> bool:
        """False for a copy that an import from another source has made."""

    async def find(self, record: Registrant[D]) -> Registrant[D] | None:
        """Return this registry's current record of an instance, bypassing caches."""

    async def write(self, record: Registrant[D], copy: Registrant[D] | None) -> int:
        """Make or replace the copy of a record; return the copy's ``heartbeat``."""

    async def renew(self, record: Registrant[D], copy: Registrant[D]) -> int:
        """Renew the lease of a copy; return its new ``heartbeat``."""

    async def remove(self, copy: Registrant[D]) -> None:
        """Deregister a copy."""

    async def release(self, record: Registrant[D], *, is_listed: bool) -> str:
        """Hand a copy over to its service, which now talks to this registry itself.

        This removes what the import added to the instance, and returns a note for the
        user. ``record`` is the version that was copied last. ``is_listed`` is True if
        the source still has the instance.
        """

    def has_leader_tag(self, record: Registrant[D]) -> bool:
        """True if an instance has the tag ``leader``. Eureka has no tags."""
        return False

    def as_follower(self, record: Registrant[D]) -> Registrant[D]:
        """Return a record without the tag ``leader``."""
        return record

    def export_key(self, record: Registrant[D]) -> Key:
        """Return the ``Key`` under which an instance is exported to the source."""

    async def export(self, record: Registrant[D], mark: str) -> None:
        """Register an instance of this registry at the source, or update it."""

    async def renew_export(self, key: Key, *, is_listed: bool) -> bool:
        """Keep an export alive; False if it must be registered again."""

    async def withdraw(self, key: Key) -> None:
        """Remove an export from the source."""


async def for_each[T](
    items: Iterable[T],
    work: Callable[[T], Awaitable[None]],
    *,
    at_once: int = CONCURRENT_REQUESTS,
) -> None:
    """Do the work for each item, for ``at_once`` of them at a time.

    The first error cancels the remaining work. It is raised directly, not inside an
    ExceptionGroup.
    """
    remaining = iter(items)

    async def worker() -> None:
        for item in remaining:
            await work(item)

    try:
        async with asyncio.TaskGroup() as group:
            for _ in range(at_once):
                group.create_task(worker())
    except BaseExceptionGroup as errors:
        raise errors.exceptions[0] from None


@contextmanager
def reporting(
    events: list[ImportEvent], report: Report, *, even_if_empty: bool = False
) -> Iterator[None]:
    """Report and clear ``events`` at the end of a block, also after an error."""
    try:
        yield
    finally:
        if events or even_if_empty:
            report(events.copy())
            events.clear()
