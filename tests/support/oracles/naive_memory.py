"""What the naive catalog remembers beside its registrations: plain lists, scanned.

Ended registrations, and the history. See ``naive_catalog``, which owns the rules.
"""

from dataclasses import dataclass, field
from functools import cache
from ipaddress import IPv6Address
from typing import NamedTuple

from msgspec.structs import replace

from registry.model import (
    CheckResult,
    Drain,
    Registration,
    ServiceId,
    Status,
    Transition,
)
from registry.state.catalog.instances.tombstones import Gone

Address = tuple[str, str, int]
# Names an instance: its address, and its id if it is separate, or else "".
Identity = tuple[Address, str]


@cache
def canonical(host: str) -> str:
    """Return the one spelling in which schema 6 stores a host."""
    host = host.strip("[]").lower()
    if ":" not in host:
        return host
    address = IPv6Address(host)
    return str(address.ipv4_mapped or address)


def respelled(address: Address) -> Address:
    """Return an address with its canonical host."""
    name, host, port = address
    return (name, canonical(host), port)


def address_of(registration: Registration) -> Address:
    """Return the service, host and port."""
    return (registration.name, registration.host, registration.port)


class Health(NamedTuple):
    """A status with its cause and its time."""

    status: Status
    cause: str
    since_ms: int


@dataclass(eq=False)
class Entry:
    """One present registration, with everything that ends when it ends."""

    registration: Registration
    renewed_at: int
    heartbeat_ms: int
    size: int
    expired: bool = False
    maintenance: Drain | None = None
    bodies: tuple[tuple[str, str], ...] = ()
    # The results of its probed and of its reported checks, by their ids.
    probes: dict[str, CheckResult] = field(default_factory=dict)
    reports: dict[str, CheckResult] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.change()

    def change(self, **fields: object) -> None:
        """Change fields of the registration, which may move it to another instance."""
        new = self.registration = replace(self.registration, **fields)
        self.address = address_of(new)
        self.identity = (self.address, new.service_id if new.is_separate else "")
        self.machine_names = [canonical(name) for name in new.machine or [new.host]]

    @property
    def results(self) -> tuple[CheckResult, ...]:
        """The results of all named checks, in the order of the checks."""
        by_id = self.probes | self.reports
        return tuple(by_id[check.id] for check in self.registration.checks)

    @property
    def has_single_check(self) -> bool:
        """True if it has a check without a name, which has no stored result."""
        return bool(self.registration.check or self.registration.health_endpoint)

    @property
    def is_probed(self) -> bool:
        """True if the leader probes it."""
        return self.has_single_check or bool(self.probes)

    @property
    def service_id(self) -> ServiceId:
        """Return its id."""
        return self.registration.service_id


@dataclass(frozen=True)
class Now:
    """The command that is being carried out."""

    position: int
    at_ms: int


class Graves:
    """Registrations that are no more, oldest first, so many and so heavy at most."""

    def __init__(self, *, most: int, max_bytes: int) -> None:
        self._most = most
        self._max_bytes = max_bytes
        self.all: list[Gone] = []

    def bury(self, gone: Gone) -> None:
        """Remember a registration that ends now, unless it describes a machine."""
        if not gone.registration.name:
            return
        self.all.append(gone)
        self.all = self.all[-self._most :]
        while sum(g.size_bytes for g in self.all) > self._max_bytes:
            self.all.pop(0)

    def find(self, service_id: str) -> Gone | None:
        """Return the former owner of this id."""
        for gone in self.all:
            if gone.registration.service_id == service_id:
                return gone
        return None

    def dig_up(self, service_id: str) -> None:
        """Forget the former owner of this id."""
        self.all = [g for g in self.all if g.registration.service_id != service_id]

    def forget(self, before: int, most: int) -> int:
        """Forget the oldest; return how many."""
        count = 0
        while self.all and count < most and self.all[0].position < before:
            self.all.pop(0)
            count += 1
        return count


def gone_now(entry: Entry, status: Status, cause: str, now: Now) -> Gone:
    """Return what is remembered of a registration that goes."""
    return Gone(
        entry.registration,
        status,
        entry.heartbeat_ms,
        now.at_ms,
        entry.size,
        now.position,
        cause,
    )


class Diary:
    """What was seen to change, oldest first."""

    def __init__(self, *, most: int, max_of_service: int) -> None:
        self._most = most
        self._max_of_service = max_of_service
        self._lines: list[tuple[str, Transition]] = []

    def of(self, name: str) -> list[Transition]:
        """Return what happened to a service."""
        return [line for service, line in self._lines if service == name]

    def write(self, name: str, line: Transition) -> None:
        """Add a line, and drop the oldest if there are too many."""
        self._lines.append((name, line))
        if len(self.of(name)) > self._max_of_service:
            self._lines.remove((name, self.of(name)[0]))
        self._lines = self._lines[-self._most :]

    def trim(self, keep: int) -> None:
        """Keep only so many lines about our own services."""
        own = [n for n, (name, _) in enumerate(self._lines) if "@" not in name]
        for place in own[::-1][keep:]:
            del self._lines[place]
