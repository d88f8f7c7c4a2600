"""Ours: three durable replicas, each a process, as anyone would run them."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.load.cores import pin
from bench.peers.peer import Peer, Server, Setting
from bench.peers.words import RegistryWords
from tests.support.processes.cluster import process_cluster
from tests.support.processes.other_version import serve_command

NAME = "ours"
LOG_LEVEL = "SERVICE_REGISTRY_LOG_LEVEL"


@contextmanager
def ours(
    setting: Setting, name: str = NAME, tree: Path | None = None
) -> Iterator[Peer]:
    """Run three replicas, of the code in ``tree`` if one is given.

    Reads go to one that follows, as most do.
    """
    folder = setting.own_folder(name)
    quiet = {LOG_LEVEL: os.environ.get(LOG_LEVEL, "warning")}
    with process_cluster(folder, settings=lambda _: quiet, start=False) as cluster:
        if tree is not None:
            for replica in cluster:
                replica.command = serve_command(tree)
        cluster.start()
        pin([replica.pid for replica in cluster], setting.cores)
        leader = cluster.leader()
        ordered = [*cluster.others(leader), leader]
        servers = tuple(Server(replica.url, (replica.pid,)) for replica in ordered)
        yield Peer(name, servers, RegistryWords())
