"""Which EndpointSlices a Service gets from the registry."""

import asyncio
import socket
import time
from types import SimpleNamespace

import msgspec
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from registry.client.watching.mirror import HELD_S
from registry.sync.kubernetes.exporter import Resolver, needed_writes
from registry.sync.kubernetes.instances import OtherInstances
from registry.sync.kubernetes.objects import Slice
from registry.sync.target_registry import TargetRegistry
from tests.integration.registry.sync.kubernetes.fake import A, B, joined_with
from tests.support.api.harness import running
from tests.support.api.links import Link
from tests.support.until import until


def filled_service(**spec):
    return joined_with({"sync": None, "from": "db"}, selector={}, **spec)


def listing(*hosts, registry="one", since_s=None):
    made = OtherInstances("db", "kubernetes-prod", lambda: None)
    made.zones = {(host, 5432): "" for host in hosts}
    made.is_current, made.registry, made.known_since_s = True, registry, since_s
    return made


async def apply(joined, instances, **names):
    async def find(host):
        if host not in names:
            raise socket.gaierror
        return [(address, 0) for address in names[host]]

    resolver = Resolver(SimpleNamespace(find=find))
    writes, problems = await needed_writes(joined, instances, resolver)
    for method, name, body in writes:
        new = None if method == "DELETE" else msgspec.convert(body, Slice)
        joined.set_slice(name or new.metadata.name, new, 0)
    return [one.method for one in writes], problems


def addresses(joined):
    return [[e.addresses[0] for e in one.endpoints] for one in joined.slices.values()]


async def test_change_touches_only_the_slice_of_its_instance():
    joined, hosts = filled_service(), [f"192.0.2.{n}" for n in range(1, 251)]
    await apply(joined, listing(*hosts))
    assert list(map(len, addresses(joined))) == [100, 100, 50]
    assert await apply(joined, listing(*hosts)) == ([], [])
    assert await apply(joined, listing(*hosts[1:])) == (["PUT"], [])
    methods, (problem,) = await apply(joined, listing())
    assert methods == ["DELETE"] * 3
    assert "db has no healthy instance" in problem


async def test_headless_service_with_another_port_is_reported():
    _, (problem,) = await apply(filled_service(clusterIP="None"), listing(A))
    assert "maps no ports" in problem


async def test_each_family_has_a_slice_and_other_ports_lead_to_their_target():
    ports = [{"name": "a", "port": 1}, {"name": "b", "port": 2, "targetPort": 3}]
    joined = filled_service(ports=ports, ipFamilies=["IPv4", "IPv6"])
    _, problems = await apply(joined, listing(A, "2001:db8::1", "fe80::1", "::"))
    assert (addresses(joined), len(problems)) == ([[A], ["2001:db8::1"]], 2)
    assert [p.port for s in joined.slices.values() for p in s.ports] == [5432, 3] * 2


async def test_name_that_cannot_be_resolved_keeps_its_address_after_a_restart():
    joined = filled_service()
    await apply(joined, listing("vm", B), vm=[A, "2001:db8::1"])
    _, problems = await apply(joined, listing("vm"))
    assert addresses(joined) == [[A]]
    assert problems == ["the sync cannot resolve the host name vm"]


async def test_new_registry_counts_once_the_instances_had_time_to_return():
    joined, now_s = filled_service(), time.monotonic()
    await apply(joined, listing(A, B))
    await apply(joined, listing(registry="two"))
    await apply(joined, listing(A, registry="two", since_s=now_s))
    assert addresses(joined) == [[A, B]]
    await apply(joined, listing(A, registry="two", since_s=now_s - HELD_S))
    assert addresses(joined) == [[A]]


async def test_replica_without_a_leader_changes_nothing():
    async def events(_):
        age = 'event: age\ndata: {"age_ms": 4000}\n\n'
        return web.Response(text=age + "event: reset\ndata: {}\nid: one-1\n\n")

    joined, instances = filled_service(), OtherInstances("db", "a", lambda: None)
    await apply(joined, listing(A))
    async with RawTestServer(events) as server, asyncio.TaskGroup() as group:
        target = TargetRegistry([f"http://{server.host}:{server.port}"], None, None)
        following = group.create_task(instances.follow(target))
        await until(lambda: "no contact with a leader" in instances.error)
        following.cancel()
    await target.transport.close()
    assert await apply(joined, instances) == ([], [instances.error])


async def test_slices_follow_a_failover_whose_link_is_not_current():
    async with running() as api, asyncio.TaskGroup() as group:
        cut = {"source_error": "no answer", "source_age_seconds": 5}
        west = await Link(api).report(failover=["*"], **cut)
        await west.put(A, name="db")
        instances, streams = OtherInstances("db", "kubernetes-prod", lambda: None), []
        target = TargetRegistry([api.url], None, None)
        stream = target.transport.stream
        target.transport.stream = lambda *a, **k: streams.append(a) or stream(*a, **k)
        following = group.create_task(instances.follow(target))
        await until(lambda: (A, 80) in instances.zones)
        await west.put(B, name="db")
        await until(lambda: (B, 80) in instances.zones)
        assert (instances.is_current, len(streams)) == (True, 1)
        following.cancel()
    await target.transport.close()
