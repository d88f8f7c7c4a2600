"""A cluster that clients read and write while an operator changes it."""

from collections.abc import Iterator
from contextlib import contextmanager

from bench.launchers.cluster import ProcessCluster
from bench.launchers.http import try_ask
from bench.launchers.load import Load
from tests.support.processes.background import Background

WRITES_PER_S = 50.0


class Reader(Background):
    """Reads a list from every replica, and counts the rounds without any answer."""

    def __init__(self, cluster: ProcessCluster) -> None:
        super().__init__("reader")
        self.rounds = 0
        self.unanswered = 0
        self._cluster = cluster

    def run(self) -> None:
        while not self.is_over:
            replies = [try_ask(r.url, "/services/some") for r in self._cluster]
            answered = any(reply and reply.status == 200 for reply in replies)
            self.rounds += 1
            self.unanswered += not answered
            self.pause(0.05)


@contextmanager
def in_use(cluster: ProcessCluster) -> Iterator[None]:
    """Read and write while the block runs.

    Some replica must always answer reads, and no acknowledged write may be lost.
    """
    writing = Load(cluster.urls, per_s=WRITES_PER_S, writers=len(cluster.urls))
    with Reader(cluster) as reader, writing as load:
        load.wait_acknowledged(5)
        yield
        load.wait_acknowledged(5)
    load.verify(cluster.leader().url)

    assert reader.rounds > 0
    assert reader.unanswered == 0
