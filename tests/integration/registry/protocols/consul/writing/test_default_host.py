"""The host of a service that is registered without an address. Nothing probes it."""

import pytest
from aiohttp.test_utils import make_mocked_request

from registry.config.settings import Address, ClusterSettings, Config
from registry.protocols.consul.writing.origin import default_host, origin_of
from tests.integration.registry.protocols.consul.writing.machines import A, consul_api

OWN = "10.0.0.5"
LOCAL = "http://localhost:8100"
ADVERTISED = Config(cluster=ClusterSettings(advertise=f"http://{OWN}:8100"))
WITH_PEERS = ClusterSettings(
    node_id="a", peers={"a": Address(OWN, 8101)}, advertise=LOCAL
)


@pytest.mark.parametrize(
    ("config", "host"),
    [
        (ADVERTISED, OWN),
        (Config(cluster=WITH_PEERS), OWN),
        (Config(bind_address=Address(OWN, 8100)), OWN),
        (Config(cluster=ClusterSettings(advertise=LOCAL)), A),
    ],
)
async def test_a_client_on_the_replicas_machine_gets_its_address(
    config: Config, host: str
) -> None:
    async with consul_api(config=config) as consul:
        await consul.register()

        assert consul.only().host == host


@pytest.mark.parametrize(
    ("peer", "named", "config", "host"),
    [
        ("::1", "", Config(), "127.0.0.1"),
        ("::1", "", ADVERTISED, OWN),
        ("", "", ADVERTISED, OWN),
        ("10.0.0.9", "", ADVERTISED, "10.0.0.9"),
        ("10.0.0.9", "10.0.0.1, 10.0.0.2", ADVERTISED, "10.0.0.1"),
        ("127.0.0.1", "[FD00::1]:4711", ADVERTISED, "fd00::1"),
        ("10.0.0.9", "127.0.0.1", ADVERTISED, "10.0.0.9"),
        ("10.0.0.9", "0.0.0.0", ADVERTISED, "10.0.0.9"),
        ("10.0.0.9", "unknown", ADVERTISED, "10.0.0.9"),
    ],
)
def test_the_host_is_the_clients_machine(
    peer: str, named: str, config: Config, host: str
) -> None:
    request = make_mocked_request("PUT", "/", headers={"X-Forwarded-For": named})

    assert default_host(request.clone(remote=peer), config) == host


def test_machines_that_each_call_their_own_replica_are_different_clients() -> None:
    request = make_mocked_request("PUT", "/")
    local, remote = request.clone(remote="::1"), request.clone(remote=OWN)
    other = Config(bind_address=Address("10.0.0.6", 8100))

    assert origin_of(local, ADVERTISED) == origin_of(remote, other) == OWN
    assert origin_of(local, other) == "10.0.0.6"
