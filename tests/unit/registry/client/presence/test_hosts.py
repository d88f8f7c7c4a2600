"""The address under which a service is registered: one that others reach."""

import asyncio
import json
import logging
import resource
from collections.abc import Mapping, Sequence

import pytest

from registry.client.asking.asker import Asker
from registry.client.asking.transport import ReplicaResponse
from registry.client.errors import Unavailable
from registry.client.presence.hosts import Network, OwnHost
from registry.support.outbound.resolver import Remote
from tests.support.simulation.virtual import virtually

LOOPBACK = {"127.0.0.1": "127.0.0.1", "::1": "::1"}
# As most systems have it.
NAMES = {"localhost": ["::1", "127.0.0.1"]}


class Machine(Network):
    """A machine with these ways to others, by the first part of their addresses."""

    def __init__(
        self,
        ways: Mapping[str, str],
        names: Mapping[str, Sequence[str]] = {},
        lookup_s: float = 0.0,
    ) -> None:
        self.ways = LOOPBACK | dict(ways)
        self._names = NAMES | dict(names)
        self._lookup_s = lookup_s

    async def resolve(self, host: str, port: int) -> list[Remote]:
        """See Network."""
        if host[0].isdigit() or ":" in host:
            return [(host, port)]
        if host != "localhost":
            await asyncio.sleep(self._lookup_s)
        if host not in self._names:
            raise OSError("no such name")
        return [(address, port) for address in self._names[host]]

    def address_towards(self, remote: Remote) -> str:
        """See Network."""
        fitting = [to for to in self.ways if remote[0].startswith(to)]
        return self.ways[max(fitting, key=len)] if fitting else ""

    def has(self, host: str) -> bool:
        """See Network."""
        return host in self.ways.values()


class Cluster:
    """A transport to a cluster whose members advertise these addresses."""

    def __init__(self, *advertised: str, sees: str = "") -> None:
        self.asked = 0
        members = [{"http": http} for http in advertised]
        self.body = json.dumps({"members": members, "client_address": sees}).encode()
        self.status = 200

    async def exchange(
        self, url: str, method: str, path: str, body: object, *, within_s: float
    ) -> ReplicaResponse:
        """See Transport."""
        assert path == "/cluster"
        self.asked += 1
        return ReplicaResponse(url, self.status, self.body)

    async def close(self) -> None:
        """Nothing to let go of."""


def own_host(machine: Machine, cluster: Cluster, *urls: str) -> OwnHost:
    """Make the object under test for a client with these URLs."""
    return OwnHost(Asker(urls, cluster, timeout_s=5.0), machine)


LAN = {"10.": "10.0.0.7"}
LAN_AND_IPV6 = LAN | {"fd00:": "fd00::7"}
REMOTE = ("http://10.0.0.5:8100", "http://10.0.0.6:8100")


@pytest.mark.parametrize(
    ("ways", "urls", "advertised", "expected"),
    [
        pytest.param(LAN, ["http://localhost"], REMOTE, "10.0.0.7", id="local URL"),
        pytest.param(LAN, ["http://0.0.0.0"], REMOTE, "10.0.0.7", id="wildcard URL"),
        pytest.param(
            LAN, ["http://localhost", *REMOTE], (), "10.0.0.7", id="one replica is here"
        ),
        pytest.param(
            LAN, ["http://localhost"], ["http://localhost"], "127.0.0.1", id="all here"
        ),
        pytest.param({}, ["http://localhost"], REMOTE, "127.0.0.1", id="no network"),
        pytest.param(
            LAN_AND_IPV6,
            ["http://both"],
            ["http://[fd00::5]", "http://[fd00::6]"],
            "fd00::7",
            id="IPv6 is advertised",
        ),
        pytest.param(
            LAN_AND_IPV6, ["http://both"], REMOTE, "10.0.0.7", id="IPv4 is advertised"
        ),
        pytest.param(
            LAN_AND_IPV6, ["http://both"], ["http://both"], "10.0.0.7", id="both are"
        ),
        pytest.param(
            LAN | {"172.17.": "172.17.0.1"},
            REMOTE[:1],
            ["http://172.17.0.2", "http://172.17.0.3"],
            "10.0.0.7",
            id="replicas in a container network that exists here, too",
        ),
        pytest.param(
            {"fe80:": "fe80::7", "fd00:": "fd00::7"},
            ["http://[fe80::5]", "http://[fe80::6]"],
            ["http://[fd00::5]"],
            "fd00::7",
            id="link-local",
        ),
    ],
)
def test_address_is_one_that_others_reach(
    ways: Mapping[str, str], urls: list[str], advertised: Sequence[str], expected: str
) -> None:
    @virtually
    async def found() -> None:
        machine = Machine(ways, {"both": ["fd00::5", "10.0.0.5"]})
        own = own_host(machine, Cluster(*advertised), *urls)
        assert await own.find(timeout_s=5.0) == expected

    found()


@virtually
async def test_address_is_chosen_once_and_kept_while_the_machine_has_it() -> None:
    machine, cluster = Machine(LAN), Cluster(*REMOTE)
    own = own_host(machine, cluster, "http://localhost")
    assert await own.find(timeout_s=5.0) == "10.0.0.7"
    machine.ways["10.0.0.5"] = "10.0.0.8"
    machine.ways["10.0.0.6"] = "10.0.0.8"
    assert await own.find(timeout_s=5.0) == "10.0.0.7"
    assert cluster.asked == 1
    machine.ways["10."] = "10.0.0.8"

    assert await own.find(timeout_s=5.0) == "10.0.0.8"


@virtually
async def test_known_address_is_kept_while_no_replica_answers() -> None:
    machine, cluster = Machine(LAN), Cluster(*REMOTE)
    own = own_host(machine, cluster, "http://localhost")
    await own.find(timeout_s=1.0)
    machine.ways["10."], cluster.status = "10.0.0.8", 503

    assert await own.find(timeout_s=1.0) == "10.0.0.7"


def test_own_addresses_are_known_without_free_file_descriptors() -> None:
    network, (soft, hard) = Network(), resource.getrlimit(resource.RLIMIT_NOFILE)
    assert network.has("127.0.0.1")
    assert not network.has("192.0.2.77")
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, hard))
    try:
        assert network.has("127.0.0.1")
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@virtually
async def test_ordinary_address_is_not_given_up_for_loopback() -> None:
    machine = Machine(LAN)
    own = own_host(machine, Cluster(*REMOTE), "http://localhost")
    await own.find(timeout_s=5.0)
    del machine.ways["10."]
    assert await own.find(timeout_s=5.0) == "10.0.0.7"
    machine.ways["10."] = "10.0.0.9"

    assert await own.find(timeout_s=5.0) == "10.0.0.9"


@virtually
async def test_loopback_is_given_up_as_soon_as_the_network_is_up() -> None:
    machine, cluster = Machine({}), Cluster(*REMOTE)
    own = own_host(machine, cluster, "http://localhost")
    assert await own.find(timeout_s=5.0) == "127.0.0.1"
    assert await own.find(timeout_s=5.0) == "127.0.0.1"
    assert cluster.asked == 1
    machine.ways |= LAN

    assert await own.find(timeout_s=5.0) == "10.0.0.7"


@virtually
async def test_slow_name_service_delays_but_does_not_mislead() -> None:
    machine = Machine(LAN, {"b": ["10.0.0.5"]}, lookup_s=7.0)
    own = own_host(machine, Cluster("http://b"), "http://localhost")

    assert await own.find(timeout_s=10.0) == "10.0.0.7"


@virtually
async def test_lookup_goes_on_after_a_failed_try() -> None:
    machine = Machine(LAN, {"b": ["10.0.0.5"]}, lookup_s=7.0)
    own = own_host(machine, Cluster(), "http://b")
    for _ in range(6):
        with pytest.raises(Unavailable, match="no route to http://b"):
            await own.find(timeout_s=1.0)
    await asyncio.sleep(1.0)

    assert await own.find(timeout_s=1.0) == "10.0.0.7"


@virtually
async def test_address_is_found_without_permission_to_see_the_members() -> None:
    cluster = Cluster()
    cluster.status, cluster.body = 403, b'{"code": "forbidden"}'

    assert await own_host(Machine(LAN), cluster, *REMOTE).find(timeout_s=5.0)


@virtually
async def test_proxy_that_hides_the_members_does_not_prevent_registration() -> None:
    cluster = Cluster()
    cluster.status, cluster.body = 502, b"<html>"
    own = own_host(Machine(LAN), cluster, *REMOTE)
    for _ in range(2):
        with pytest.raises(Unavailable):
            await own.find(timeout_s=1.0)

    assert await own.find(timeout_s=1.0) == "10.0.0.7"


CONTAINER = {"": "172.17.0.2"}


@pytest.mark.parametrize(
    ("ways", "urls", "cluster", "expected"),
    [
        pytest.param(
            {}, ["http://localhost"], Cluster(*REMOTE), "only this machine", id="alone"
        ),
        pytest.param(
            CONTAINER, REMOTE, Cluster(sees="10.0.0.9"), "as 10.0.0.9", id="bridge"
        ),
        pytest.param(
            {}, ["http://localhost"], Cluster("http://localhost"), "", id="dev"
        ),
        pytest.param(LAN, REMOTE, Cluster(sees="10.0.0.7"), "", id="no NAT"),
        pytest.param(LAN, REMOTE, Cluster(sees="10.0.0.5"), "", id="proxy"),
        pytest.param(LAN, REMOTE, Cluster(), "", id="older registry"),
    ],
)
def test_doubtful_address_is_logged_once_with_the_remedy(
    ways: Mapping[str, str],
    urls: Sequence[str],
    cluster: Cluster,
    expected: str,
    caplog: pytest.LogCaptureFixture,
) -> None:
    @virtually
    async def look() -> None:
        own = own_host(Machine(ways), cluster, *urls)
        await own.find(timeout_s=5.0)
        own.warn_if_doubtful("shop")
        own.warn_if_doubtful("shop")

    look()
    told = [r.getMessage() for r in caplog.records if r.levelno >= logging.WARNING]
    assert len(told) == bool(expected)
    assert all(expected in text and "host=" in text for text in told)
