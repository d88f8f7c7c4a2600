"""The services of the shop, their instances, and the hosts that they run on.

customers -> web -+-> shop -----+-> catalog
                  |             +-> stock
                  +-> checkout -+-> stock
                                +-> payments -> the leader of ledger
"""

import socket
from collections.abc import Mapping
from typing import NamedTuple

from msgspec import Struct

# The lease is short, so that a killed instance soon leaves the list.
LEASE_S = 6.0
# The TTL of the ledger's election. It is longer than the lease, so that the service
# "ledger" keeps its leader while the replicas elect a new Raft leader.
ELECTION_TTL_S = 8.0
LOOPBACK = "127.0.0.1"
ZONES = ("eu-1a", "eu-1b", "eu-1c")
_ADDRESSES = ("127.0.0.11", "127.0.0.12", "127.0.0.13")
_NAMES = ("host-1.localhost", "host-2.localhost", "host-3.localhost")


class DemoService(NamedTuple):
    owner: str
    version: str
    # The hosts of its instances, as positions in ``ZONES``.
    hosts: tuple[int, ...]
    # Maps each path of the service to the URLs that the service calls when it handles a
    # request for that path.
    paths: Mapping[str, tuple[str, ...]]


SERVICES = {
    "web": DemoService(
        "team-web", "5.2.0", (0, 1),
        {"/browse": ("registry://shop/",), "/buy": ("registry://checkout/",)},
    ),
    "shop": DemoService(
        "team-shop", "2.0.4", (0, 2),
        {"/": ("registry://catalog/", "registry://stock/")},
    ),
    "catalog": DemoService("team-shop", "1.4.0", (1, 2), {"/": ()}),
    "stock": DemoService("team-logistics", "3.1.1", (0, 1), {"/": ()}),
    "checkout": DemoService(
        "team-payments", "1.9.0", (0, 2),
        {"/": ("registry://stock/", "registry://payments/")},
    ),
    # payments has only one instance, so that killing the third host causes an outage.
    "payments": DemoService(
        "team-payments", "4.0.2", (2,), {"/": ("registry://ledger;tag=leader/",)}
    ),
    "ledger": DemoService("team-finance", "1.1.0", (0, 1), {"/": ()}),
}  # fmt: skip
# The policy of every service.
POLICY = {"balancing": {"policy": "adaptive"}}
# The service that elects a leader.
ELECTING = "ledger"
# The service that has a canary from the start.
WITH_CANARY, CANARY_VERSION, CANARY_PCT = "shop", "2.1.0", 10
# The service that gets a bad version. It is not WITH_CANARY, as a service can have only
# one release at a time.
WITH_BAD_VERSION, BAD_FAILURE_RATIO = "catalog", 0.3

# The service that can be made to hang. Two call chains end at it.
HANGING = "stock"


class DemoInstance(Struct, frozen=True, tag=True):
    """One process of a service. The system chooses its port."""

    service: str
    version: str
    host: str
    zone: str
    failure_ratio: float = 0.0

    @property
    def name(self) -> str:
        return f"{self.service} {self.version} on {self.host}"


class Customers(Struct, frozen=True, tag=True):
    """The process that sends requests to the service "web"."""

    @property
    def name(self) -> str:
        return "customers"


class Command(Struct, frozen=True, tag=True):
    """A run of `registry`, whose output goes to a file."""

    arguments: tuple[str, ...]
    output: str

    @property
    def name(self) -> str:
        return " ".join(("registry", *self.arguments))


Program = DemoInstance | Customers | Command


def choose_hosts() -> tuple[str, ...]:
    """Return three hosts that all lead to this machine.

    On Linux, the hosts are addresses in 127.0.0.0/8, all of which lead to this machine.
    So any client can call the shop, even through DNS and xDS. macOS has only 127.0.0.1,
    so there the hosts are names. The shop resolves these names by itself, as curl and
    browsers do.
    """
    try:
        for address in _ADDRESSES:
            with socket.socket() as probe:
                probe.bind((address, 0))
    except OSError:
        return _NAMES
    return _ADDRESSES


def address_of(host: str) -> str:
    """Return the address at which the instances of a host listen."""
    return LOOPBACK if host in _NAMES else host


def instances(hosts: tuple[str, ...]) -> list[DemoInstance]:
    """Return the shop's normal instances, without a bad version."""
    regular = [
        DemoInstance(name, service.version, hosts[at], ZONES[at])
        for name, service in SERVICES.items()
        for at in service.hosts
    ]
    return [*regular, DemoInstance(WITH_CANARY, CANARY_VERSION, hosts[1], ZONES[1])]


def bad_instance(hosts: tuple[str, ...], attempt: int) -> DemoInstance:
    """Return an instance of the bad version, which fails some of its calls.

    ``attempt`` numbers the releases of a bad version. Each release gets a new version
    number, so that the registry judges it afresh.
    """
    version = f"1.5.{attempt}"
    return DemoInstance(
        WITH_BAD_VERSION, version, hosts[0], ZONES[0], BAD_FAILURE_RATIO
    )
