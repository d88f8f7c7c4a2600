"""What must still hold now that Consul's registrations are instances of their own."""

from registry.model import CheckFinding, CheckState, Status
from registry.protocols.consul.writing import node_writes
from registry.protocols.host_addresses import HostAddresses
from registry.state.catalog.commands import SetStatus
from tests.integration.registry.protocols.consul.writing.machines import (
    B,
    C,
    consul_api,
    needs_addresses,
)

PROBE = {"HTTP": f"http://{B}:9/health", "Interval": "60s"}


async def test_the_host_name_of_a_service_is_resolved_for_dns_and_xds():
    async with consul_api() as consul:
        hosts = HostAddresses(consul.catalog, consul.api.cases.pacer)
        consul.api.cases.machine.listen(hosts)
        hosts.use()
        await consul.register(Address="web-1.invalid")

        assert len(hosts) == 1


@needs_addresses
async def test_a_check_of_another_machine_earns_no_bodies_when_the_service_returns():
    async with consul_api() as consul:
        await consul.register(at=B, ID="web1", Address=B, Check=PROBE)
        assert consul.catalog.registration("web1").origin == B

        private = {"Name": "x", "ServiceID": "web1", **PROBE}
        await consul.put("agent/check/register", private, at=C)
        await consul.register(at=B, ID="web1", Address=B, Check=PROBE)

        stored = consul.catalog.registration("web1")
        assert (len(stored.checks), stored.origin) == (2, "")


async def test_two_heartbeats_do_not_list_an_instance_whose_check_fails():
    async with consul_api() as consul:
        await consul.register(ID="web1", Address=B, Check=PROBE)
        failed = SetStatus(
            service_id="web1",
            generation=consul.catalog.registration("web1").generation,
            status=Status.UNHEALTHY,
            cause="check_failed: 503",
            at_ms=0,
            by_check=True,
            findings=(CheckFinding("service:web1", CheckState.FAILING, "503"),),
        )
        await consul.api.cases.propose(failed)
        for status in ("unhealthy", "healthy"):
            await consul.api.request("POST", "/heartbeat/web1", body={"status": status})

        instance = consul.catalog.instance("web1")
        assert (instance.status, instance.cause) == (
            Status.UNHEALTHY,
            "check_failed: service:web1: 503",
        )


async def test_a_check_id_moves_between_the_machine_and_a_service():
    async with consul_api() as consul:
        await consul.register()
        check = {"Name": "c", "TTL": "60s"}
        await consul.ok("agent/check/register", check)
        await consul.ok("agent/check/register", {**check, "ServiceID": "web"})
        await consul.ok("agent/check/pass/c")
        assert await consul.passing() == ["web"]

        await consul.ok("agent/check/register", check)
        assert (consul.check_ids(), await consul.passing()) == ([], [])


async def test_services_still_register_when_there_are_too_many_nodes(monkeypatch):
    monkeypatch.setattr(node_writes, "MAX_DESCRIBED_NODES", 1)
    async with consul_api() as consul:
        for node in ("pod-1", "pod-2"):
            body = {"Node": node, "Address": "10.0.0.5", "Service": {"Service": "web"}}
            await consul.ok("catalog/register", body)

        assert (len(consul.instances()), len(consul.catalog.machines.slots)) == (2, 1)
        assert "deregister nodes that are gone" in str(await consul.warnings())
