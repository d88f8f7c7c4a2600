"""What happened in a run, with times: the file that all verdicts come from.

One JSON line per record, in the order in which each became known. All times are
seconds on the monotonic clock of the one machine that runs the test.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Self

import msgspec

from tests.programs.keys.calls import KeyCall

DONE = "done"
REFUSED = "refused"
# No answer, or one that says that it may or may not have been done.
UNKNOWN = "unknown"


class Run(msgspec.Struct, frozen=True, tag="run", omit_defaults=True):
    """What this is a run of; the first record."""

    bed: str
    seed: int
    nodes: tuple[str, ...]
    # Time to live of every registration that has one.
    ttl_s: float
    began_s: float
    # The read replicas, which are not among ``nodes``.
    readers: tuple[str, ...] = ()

    @property
    def serving(self) -> tuple[str, ...]:
        """The replicas that take the clients."""
        return self.readers or self.nodes

    @property
    def replicas(self) -> tuple[str, ...]:
        """The members and the read replicas."""
        return (*self.nodes, *self.readers)


class Call(msgspec.Struct, frozen=True, gc=False, tag="call", omit_defaults=True):
    """One request of a client and what came back."""

    # One client makes one call at a time.
    client: str
    replica: str
    # ``register``, ``deregister``, ``heartbeat``, or ``list``.
    op: str
    service: str
    invoked_s: float
    returned_s: float
    # ``done``, ``refused`` (it certainly had no effect) or ``unknown``.
    outcome: str
    # Of a refusal: the problem's; of an unknown one: it, or the error's name.
    code: str = ""
    # Of a write: ``host:port`` of the instance.
    address: str = ""
    # Of a write: the registration's. Empty for a register that did not say.
    service_id: str = ""
    # ``X-Registry-Index`` of the answer.
    index: int = 0
    # Of a read: what it demanded.
    min_index: int = 0
    # Of a read: whether it asked for a barrier.
    is_consistent: bool = False
    # Of a read: (service_id, ``host:port``) of each instance, as answered.
    listed: tuple[tuple[str, str], ...] = ()


class Told(msgspec.Struct, frozen=True, gc=False, tag="told", omit_defaults=True):
    """What a client that watches knows of a service after a block of events."""

    client: str
    replica: str
    service: str
    at_s: float
    # Of the service's last change in it; 0 where that was not told.
    index: int
    # (service_id, ``host:port``) of each instance that a plain read would list.
    listed: tuple[tuple[str, str], ...]
    # Whether the client ends here, after all others.
    is_last: bool = False


class Life(msgspec.Struct, frozen=True, gc=False, tag="life", omit_defaults=True):
    """What a test did to an instance: the truth that the lists are measured by."""

    at_s: float
    # ``beats`` (heartbeats begin), ``silent`` (they end), ``answers`` (its health
    # endpoint passes from now on), ``fails`` (it does not).
    event: str
    service: str
    address: str
    service_id: str


class Fault(msgspec.Struct, frozen=True, gc=False, tag="fault", omit_defaults=True):
    """A verb of the bed that was done, from ``began_s`` to ``done_s``."""

    verb: str
    # Replicas that are not untouched from now on (until ``heal``/``start``/…).
    targets: tuple[str, ...]
    began_s: float
    done_s: float
    detail: str = ""
    # True for a verb that ends a fault: ``targets`` are untouched again.
    is_over: bool = False


class Look(msgspec.Struct, frozen=True, gc=False, tag="look", omit_defaults=True):
    """What a replica said of itself (``/cluster``, ``/metrics``)."""

    at_s: float
    replica: str
    role: str
    leader: str
    term: int
    index: int
    memory_bytes: int = 0
    open_files: int = 0
    tasks: int = 0


class Stuck(msgspec.Struct, frozen=True, gc=False, tag="stuck", omit_defaults=True):
    """The cluster did not come back after a fault was put right."""

    at_s: float
    text: str


class Ending(msgspec.Struct, frozen=True, tag="ending", omit_defaults=True):
    """What one replica knows when all is healed and everybody has caught up."""

    at_s: float
    replica: str
    index: int
    # By service, every status: (service_id, ``host:port``, status).
    listed: dict[str, tuple[tuple[str, str, str], ...]]
    # By service, oldest first: (service_id, from, to, cause) of its history.
    changes: dict[str, tuple[tuple[str, str, str, str], ...]]


Record = Run | Call | KeyCall | Told | Life | Fault | Look | Stuck | Ending

_encoder = msgspec.json.Encoder()
_decoder: msgspec.json.Decoder[Record] = msgspec.json.Decoder(Record)


class Evidence:
    """Records, all of them; checkers ask for those of one kind."""

    def __init__(self, records: Iterable[Record] = ()) -> None:
        self._by_kind: dict[type, list[Record]] = {}
        for record in records:
            self.add(record)

    def add(self, record: Record) -> None:
        """Take one more."""
        self._by_kind.setdefault(type(record), []).append(record)

    def of[R: msgspec.Struct](self, kind: type[R]) -> list[R]:
        """Return the records of a kind, as they came."""
        found = self._by_kind.get(kind, [])
        return [record for record in found if isinstance(record, kind)]

    @property
    def run(self) -> Run:
        """What this is a run of."""
        (run,) = self.of(Run)
        return run

    @classmethod
    def read(cls, path: Path) -> Self:
        """Read what a `Recorder` wrote."""
        return cls(_lines(path))


class Recorder:
    """Evidence that is on disk as well: a run that dies leaves what it had seen.

    Any thread may add; one call writes one line.
    """

    def __init__(self, path: Path) -> None:
        self.evidence = Evidence()
        self._file = path.open("ab", buffering=0)

    def add(self, record: Record) -> None:
        """Take one more, and write it."""
        self.evidence.add(record)
        self._file.write(_encoder.encode(record) + b"\n")

    def close(self) -> None:
        """Close the file; the evidence stays."""
        self._file.close()


def _lines(path: Path) -> Iterator[Record]:
    with path.open("rb") as file:
        for line in file:
            yield _decoder.decode(line)
