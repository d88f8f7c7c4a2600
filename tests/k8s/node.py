"""What all pods of a test share: an engine, a network, names and volumes."""

import itertools
import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path
from typing import Any

from docker import errors  # type: ignore[import-untyped]
from docker.types import IPAMConfig, IPAMPool  # type: ignore[import-untyped]

from tests.k8s.names import Names
from tests.k8s.volumes import Volumes
from tests.programs.chaos.beds import container_engine as engine

# Another run may take the subnet that was free.
TRIES = 5


@dataclass(frozen=True, slots=True)
class Node:
    """Where pods run."""

    # Docker-py's.
    client: Any
    # The label of all that belongs to this run, and the beginning of its names.
    run: str
    network: str
    # Returns an address that no pod had before.
    new_address: Callable[[], str]
    names: Names
    volumes: Volumes


@contextmanager
def running_node(service: str, namespace: str, group: int) -> Iterator[Node]:
    """Make one; in the end nothing of its run is left.

    ``service``: the headless one that names the pods. ``group``: fsGroup.
    """
    engine.build_images()
    run = f"registry-{os.urandom(4).hex()}"
    with ExitStack() as undo:
        client = engine.connect()
        undo.callback(client.close)
        engine.reap(client)
        undo.callback(engine.remove_run, client, run)
        network = _network(client, run)
        subnet = ip_network(network.attrs["IPAM"]["Config"][0]["Subnet"])
        # The first one is the gateway's.
        addresses = itertools.islice(subnet.hosts(), 1, None)
        folder = undo.enter_context(tempfile.TemporaryDirectory(prefix=run))
        domains = (service, f"{service}.{namespace}", f"{service}.{namespace}.svc")
        names = Names(Path(folder), *domains)
        undo.callback(names.close)
        yield Node(
            client,
            run,
            network.name,
            lambda: str(next(addresses)),
            names,
            Volumes(client, run, group),
        )


def _network(client: Any, run: str) -> Any:
    """Make a network where pods can have addresses of our choice.

    The engine allows that only in a subnet that was named. So let it find a free one.
    """
    for turn in itertools.count(1):
        free = client.networks.create(f"{run}-free", labels=engine.labels(run))
        subnet = free.attrs["IPAM"]["Config"][0]["Subnet"]
        free.remove()
        pool = IPAMConfig(pool_configs=[IPAMPool(subnet=subnet)])
        try:
            return client.networks.create(
                f"{run}-pods", labels=engine.labels(run), ipam=pool
            )
        except errors.APIError:
            if turn == TRIES:
                raise
    raise AssertionError
