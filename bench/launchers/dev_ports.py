"""Reserves the ports of one `registry dev`."""

from random import Random

from bench.launchers.ports import until_exit
from registry.commands.get_started.dev.cluster import plan, taken_ports
from registry.commands.get_started.dev.command import BASE_PORT_STEP

# Below the ports that the system gives to the near ends of connections: other tests
# open thousands. One `registry dev` needs less than a step.
BASES = range(10_000, 30_000, 25)


def free_base(*, with_next: bool = False, readers: int = 0) -> int:
    """Reserve all ports of one `registry dev`, and return the first.

    ``with_next`` also reserves those that it suggests if its own are taken. Bind with
    SO_REUSEADDR, as ``socket.create_server`` does.
    """
    for base in Random().sample(BASES, len(BASES)):
        if _claim(base, readers) and (not with_next or _claim(base + BASE_PORT_STEP)):
            return base
    raise AssertionError("no free ports")


def _claim(base: int, readers: int = 0) -> bool:
    members = plan(base, readers, xds=True, dns=True)
    ports = [port for member in members for port in member.ports.values()]
    return all(map(until_exit.claim, ports)) and not taken_ports(members)
