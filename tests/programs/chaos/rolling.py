"""A rolling restart under load, which no client notices."""

import http.client
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Protocol

from bench.launchers.http import ask
from bench.launchers.load import Load
from tests.support.processes.background import Background
from tests.support.processes.duties import listed, register, wait_listed

# Instances that are there all the while.
STEADY = 5
# Seen acknowledged between two steps.
WRITES = 50


class Replicas(Protocol):
    """A running cluster."""

    @property
    def node_ids(self) -> Sequence[str]:
        """All of them."""

    def url(self, node_id: str) -> str:
        """Where its HTTP answers."""

    def wait_ready(self) -> None:
        """Wait until all are of use."""


class Reads(Background):
    """Reads one list from one replica without end, and keeps what was not right."""

    def __init__(self, url: str) -> None:
        super().__init__("reads")
        # Answers that were untrue, at any time.
        self.wrong: list[str] = []
        # When there was no list.
        self.failed_s: list[float] = []
        self.count = 0
        self._url = url

    def run(self) -> None:
        """See Background."""
        while not self.is_over:
            self._read()
            self.count += 1
            self.pause(0.01)

    def failed(self, *, but: tuple[float, float]) -> int:
        """Return how many reads failed, outside a span."""
        return sum(not but[0] <= at_s <= but[1] for at_s in self.failed_s)

    def _read(self) -> None:
        try:
            reply = ask(self._url, "/services/steady", timeout_s=2.0)
        except OSError, http.client.HTTPException:
            self.failed_s.append(time.monotonic())
            return
        if reply.status != 200:
            self.failed_s.append(time.monotonic())
            return
        found = reply["instances"]
        assert isinstance(found, list)
        if len(found) != STEADY:
            self.wrong.append(f"{len(found)} instances")


class Rolling:
    """Load on all replicas, reads at each, and when each was away."""

    def __init__(self, replicas: Replicas) -> None:
        urls = [replicas.url(n) for n in replicas.node_ids]
        self.load = Load(urls, per_s=90.0, writers=6, leave_each=4)
        self.reads = {n: Reads(replicas.url(n)) for n in replicas.node_ids}
        self.away_s: dict[str, tuple[float, float]] = {}

    @contextmanager
    def away(self, replicas: Replicas, node_id: str) -> Iterator[None]:
        """Note that a replica goes, and wait until it is back and all work."""
        began_s = time.monotonic()
        yield
        replicas.wait_ready()
        self.away_s[node_id] = (began_s, time.monotonic())
        self.load.wait_acknowledged(WRITES)

    def judge(self, replicas: Replicas) -> None:
        """Nothing is lost, no read was wrong, and no call failed at the others."""
        for node_id, reads in self.reads.items():
            assert reads.count > 100
            assert reads.wrong == []
            assert reads.failed(but=self.away_s[node_id]) == 0
            assert reads.failed_s, "it was away, and the reads did not notice"
            self.load.verify(replicas.url(node_id))
        first_s = min(began_s for began_s, _ in self.away_s.values())
        assert self.load.longest_gap_s(first_s) < 2.0


@contextmanager
def rolling(replicas: Replicas) -> Iterator[Rolling]:
    """Run load and reads; at the end, judge."""
    urls = [replicas.url(node_id) for node_id in replicas.node_ids]
    while (there := len(listed(urls[0], "steady"))) < STEADY:
        register(urls[0], "steady", f"10.1.1.{there}", 80, ttl_seconds=0)
    wait_listed(urls, "steady", listed(urls[0], "steady"))
    under_way = Rolling(replicas)
    with ExitStack() as running:
        running.enter_context(under_way.load)
        for reads in under_way.reads.values():
            running.enter_context(reads)
        under_way.load.wait_acknowledged(WRITES)
        yield under_way
    under_way.judge(replicas)
