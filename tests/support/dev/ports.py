"""Ports for a `registry dev` of a test."""

from random import Random

from registry.commands.dev_cluster import plan, taken_ports


def free_base() -> int:
    """Return a port from which all that `registry dev` uses are free.

    Below those that the system gives to the near ends of connections: other tests open
    thousands, and nothing holds these for us until the replicas listen.
    """
    for base in Random().sample(range(10_000, 32_000), 100):
        if not taken_ports(plan(base, dns=True)):
            return base
    raise AssertionError("no free ports")
