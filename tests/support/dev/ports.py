"""Ports for a `registry dev` of a test."""

import os
from random import Random

from registry.commands.dev_cluster import plan, taken_ports

# Below the ports that the system gives to the near ends of connections: other tests
# open thousands. One `registry dev` needs less than a step.
BASES = range(10_000, 32_000, 25)


def free_base() -> int:
    """Return a port from which all that `registry dev` uses are free.

    Nothing holds these ports until the replicas listen, so each worker of pytest has
    its own. A closed connection may linger on them: bind with SO_REUSEADDR, as
    ``socket.create_server`` does.
    """
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "0").removeprefix("gw"))
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    own = BASES[worker % workers :: workers]
    for base in Random().sample(own, len(own)):
        if not taken_ports(plan(base, dns=True)):
            return base
    raise AssertionError("no free ports")
