"""The state of a service after each way in which an instance starts or ends.

The pods of Kubernetes have their own table, beside the other tests of that source.
"""

import asyncio
import json
from itertools import count

import dns.message
import pytest

from registry.protocols.dns.server import DnsServer
from registry.state.catalog.commands import EndSync
from registry.sync.files.source import FileSource
from registry.sync.reconciler import Reconciler
from tests.integration.registry.sync.docker.fake_engine import (
    STARTED_S,
    FakeEngine,
)
from tests.support.api.eureka import instance_body
from tests.support.api.lives_of_services import CONTACT, Platform, platform
from tests.support.api.syncs import Process
from tests.support.until import until

WEB = {"name": "web", "host": "10.0.0.1", "port": 80, "service_id": "w"}
JOB = {"registry-expect": "0"} | CONTACT
SERVICE = {"ID": "w", "Name": "web", "Address": "10.0.0.1", "Port": 80}
TTL = {"TTL": "30s", "DeregisterCriticalServiceAfter": "1m"}
NODE = {"Node": "n", "Address": "10.0.0.1"}
AGENT, CATALOG, APP = "/v1/agent", "/v1/catalog", "/eureka/apps/WEB"
XDS = ("POST", "/v3/discovery:endpoints")
ENDPOINTS = {"node": {"id": "proxy"}, "resource_names": ["web"]}
HELD = {"X-Envoy-Expected-Rq-Timeout-Ms": "30000"}


def eureka(status, **more):
    return "POST", APP, instance_body("WEB", instanceId="w", status=status, **more)


def of_node(status):
    return (
        "PUT",
        f"{CATALOG}/register",
        NODE | {"Check": {"Name": "c", "Status": status}},
    )


REQUESTS = {
    "registers": ("POST", "/register", WEB),
    "second": ("POST", "/register", WEB | {"port": 81, "service_id": "x"}),
    "checked": ("POST", "/register", WEB | {"check": {"kind": "tcp"}}),
    "starting": ("POST", "/register", WEB | {"initial_status": "starting"}),
    "beats": ("POST", "/heartbeat/w"),
    "says-unhealthy": ("POST", "/heartbeat/w", {"status": "unhealthy"}),
    "deregisters": ("DELETE", "/deregister/w"),
    "crashes": ("DELETE", "/deregister/w?crashed=exit+code+1"),
    "taken": ("POST", "/register", WEB | {"name": "x", "service_id": "x"}),
    "maintenance": ("PUT", "/machines/10.0.0.1/maintenance", {"reason": "kernel"}),
    "maintenance-ends": ("DELETE", "/machines/10.0.0.1/maintenance"),
    "docker-host-maintenance": ("PUT", "/machines/10.0.0.7/maintenance", {}),
    "sync-removed": ("DELETE", "/syncs/east"),
    "agent": ("PUT", f"{AGENT}/service/register", SERVICE | {"Check": TTL}),
    "agent-job": (
        "PUT", f"{AGENT}/service/register", SERVICE | {"Check": TTL, "Meta": JOB}
    ),
    "passes": ("PUT", f"{AGENT}/check/pass/service:w"),
    "warns": ("PUT", f"{AGENT}/check/warn/service:w"),
    "fails": ("PUT", f"{AGENT}/check/fail/service:w"),
    "agent-leaves": ("PUT", f"{AGENT}/service/deregister/w"),
    "service-maint": ("PUT", f"{AGENT}/service/maintenance/w?enable=true"),
    "node-maint": ("PUT", f"{AGENT}/maintenance?enable=true"),
    "entry": ("PUT", f"{CATALOG}/register", NODE | {"Service": {"Service": "web"}}),
    "node-fails": of_node("critical"),
    "node-passes": of_node("passing"),
    "node-leaves": ("PUT", f"{CATALOG}/deregister", {"Node": "n"}),
    **{one: eureka(one) for one in ("STARTING", "UP", "DOWN", "OUT_OF_SERVICE")},
    "override": ("PUT", f"{APP}/w/status?value=OUT_OF_SERVICE"),
    "cancels": ("DELETE", f"{APP}/w"),
}  # fmt: skip
# Each is followed by a round of the reporter.
LOOKS = {
    "waits": ("GET", "/services/web?index=1&wait=1ms"),
    "consul-get": ("GET", "/v1/health/service/web?passing"),
    "consul-head": ("HEAD", "/v1/health/service/web"),
    "consul-waits": ("GET", "/v1/health/service/web?index=1&wait=1ms"),
    "eureka-get": ("GET", APP),
    "eureka-all": ("GET", "/eureka/apps"),
    "xds-get": (*XDS, ENDPOINTS),
}


class Everywhere(Platform):
    def __init__(self, api):
        super().__init__(api)
        self.engine, self.times_s = FakeEngine(), count(STARTED_S + 1)
        self.sync = Process("east", self.target())
        self.dns = DnsServer(api.context)
        api.context.listen(self.dns)

    async def step(self, word):
        if word in REQUESTS:
            answer = await self.send(*REQUESTS[word])
            assert answer.status < 300, (word, answer.body)
        elif word in LOOKS:
            await self.send(*LOOKS[word])
            await self.report()
        elif word.startswith("docker."):
            await self._docker(*word.split(".")[1:])
        else:
            await super().step(word)

    async def idles(self):
        await self.report()

    async def xds_watch(self):
        first = await self.send(*XDS, ENDPOINTS, **{"X-Registry-Caller": "-"})
        known = {"version_info": first.json["version_info"]}
        await self.watching(*XDS, ENDPOINTS | known, **HELD)

    async def peeks(self):
        """Follow the events for less than ten seconds."""
        request = asyncio.create_task(self.send("GET", "/events?service=web"))
        await until(lambda: any(self.api.context.lookups.watches()))
        for _ in range(2):
            self._clock.ahead_s += 5
            await self.reporter.report()
            request.cancel()
            await until(lambda: not any(self.api.context.lookups.watches()))
        await self.report()

    async def resolves(self):
        """Ask as a resolver does for one look-up: both types, and each again."""
        for kind in ("A", "AAAA") * 2:
            packet = dns.message.make_query("web.service.consul", kind).to_wire()
            self.dns.responder.over_udp(packet, b"", "10.0.0.9")
            await self.reporter.report()
            self._clock.ahead_s += 2
        await self.report()

    async def _docker(self, status, events=""):
        web = self.engine.containers.get("web") or self.engine.add("web")
        is_health = status in ("starting", "unhealthy")
        web["State"]["Status"] = "running" if is_health else status
        web["State"]["Health"] = {"Status": status} if is_health else None
        for event in filter(None, events.split(",")):
            action, _, number = event.partition(":")
            at_s = next(self.times_s)
            self.engine.happened("web", action, at_s, signal=number, exitCode=number)
        listing = await self.engine.listing()
        await self.sync.has(*listing.wanted, crash_of=listing.crash_of)

    async def sync_stops(self):
        await self.sync.reconciler.report(is_stopping=True)

    async def sync_expires(self):
        position = self.catalog.syncs.records["east"].position
        await self._lead(EndSync, name="east", expected=position, removes_record=False)


RUNS, ENDED = "docker.running.start", "registers deregisters idles"
STORIES = {
    # The library and `registry run` send these requests; see their tests of crashes.
    "exit 0, or SIGTERM": "registers deregisters =idle",
    "exit 1": "registers crashes =down:lost registers =healthy",
    "SIGKILL": "registers expires =down:lost beats =healthy",
    "SIGKILL, with a check": "checked probe-fails =down:unhealthy expires expires"
    " =down:lost",
    "SIGKILL of one of two": "registers second expires =degraded:lost",
    "restarts after exit 0": "registers deregisters " * 4 + "registers =healthy",
    "restarts after exit 1": "registers crashes " * 3 + "registers =down:crashing",
    "unhealthy as it stops": "registers says-unhealthy deregisters " * 4 + "=idle",
    "never gets ready": "starting =idle expires =down:lost",
    "address is taken": "registers taken =down:lost",
    "machine is switched off in maintenance": "registers maintenance expires =idle",
    "maintenance after a failure": "checked probe-fails maintenance =idle expires"
    " expires =idle",
    "still dead after the maintenance": "checked maintenance probe-fails =idle"
    " maintenance-ends =down:unhealthy",
    "maintenance with callers": "registers maintenance asks =down:missed",
    "consul: starts critical": "agent =idle passes =healthy warns =healthy",
    "consul: never passes": "agent check-expires =down:lost",
    "consul: killed": "agent passes check-expires =down:unhealthy check-expires"
    " =down:lost",
    "consul: fails as it stops": "agent passes fails agent-leaves =idle",
    "consul: job": "agent-job passes check-expires =idle check-expires =idle"
    " consul-watch =idle",
    "consul: service in maintenance": "agent passes service-maint check-expires"
    " check-expires =idle",
    "consul: node in maintenance": "agent passes node-maint check-expires"
    " check-expires =idle",
    "consul: node fails": "entry node-fails =down:unhealthy node-passes =healthy",
    "consul: node is deregistered": "entry node-leaves =idle",
    "consul: failed node is deregistered": "entry node-fails node-leaves =idle",
    "eureka: restarts": "STARTING =idle UP =healthy DOWN cancels =idle " * 4,
    "eureka: down": "UP DOWN =down:unhealthy expires =down:lost",
    "eureka: flaps": "UP DOWN " * 3 + "UP =down:crashing",
    "eureka: killed": "UP expires =down:lost",
    "eureka: override, then killed": "UP override =idle DOWN expires =idle",
    "eureka: says OUT_OF_SERVICE itself": "UP OUT_OF_SERVICE =down:unhealthy",
    "docker: starts": "docker.starting.start =idle docker.running =healthy",
    "docker: stop": f"{RUNS} docker.exited.kill:15,kill:9,die:137,stop =idle",
    "docker: compose down": f"{RUNS} docker.removing.kill:15,die:143,stop =idle",
    "docker: kill": f"{RUNS} docker.exited.kill:9,die:137 =down:lost",
    "docker: out of memory": f"{RUNS} docker.exited.oom,die:137 =down:lost",
    "docker: restart policy": f"{RUNS} docker.restarting.die:1 " * 3
    + f"{RUNS} =down:crashing",
    "docker: pause": f"{RUNS} docker.paused =down:unhealthy docker.running =healthy",
    "docker: kill in maintenance": f"{RUNS} docker-host-maintenance"
    " docker.exited.kill:9,die:137 =idle",
    "sync: stops": f"{RUNS} sync-stops =healthy sync-expires =down:lost",
    "sync: is removed": f"{RUNS} sync-stops sync-removed =idle",
    **{f"once: {one}": f"{ENDED} {one} =idle" for one in (*LOOKS, "resolves", "peeks")},
    **{
        f"again and again: {one}": f"{ENDED} {f'{one} ' * 4} =down:missed"
        for one in ("consul-get", "consul-waits", "eureka-get", "xds-get", "resolves")
    },
    "eureka: fetches all": f"{ENDED} {'eureka-all ' * 4} =idle",
    "consul: watch": f"{ENDED} consul-watch =down:missed",
    "xds: watch": f"{ENDED} xds-watch =down:missed",
}


@pytest.mark.slow
@pytest.mark.parametrize("story", STORIES.values(), ids=STORIES)
async def test_state_after(story):
    async with platform(Everywhere) as at:
        await at.live(story)


DECLARED = {"registry-expect": "2"} | CONTACT
XML = (
    "<instance><app>WEB</app><hostName>10.0.0.1</hostName>"
    "<dataCenterInfo><name>MyOwn</name></dataCenterInfo><metadata>"
    + "".join(f"<{key}>{value}</{key}>" for key, value in DECLARED.items())
    + "</metadata></instance>"
)
TOO_MANY = {f"key{n}": "" for n in range(70)}


@pytest.mark.parametrize(
    "sent",
    [
        ("PUT", f"{AGENT}/service/register", SERVICE | {"Meta": DECLARED}),
        (
            "PUT",
            f"{CATALOG}/register",
            NODE | {"Service": {"Service": "web", "Meta": DECLARED}},
        ),
        eureka("UP", metadata=DECLARED | {"registry-expect": 2}),
        eureka("UP", metadata=TOO_MANY | DECLARED),
        ("POST", APP, XML),
    ],
)
async def test_clients_of_consul_and_eureka_declare_by_metadata(sent):
    method, path, body = sent
    kind, text = ("xml", body) if body is XML else ("json", json.dumps(body))
    async with platform() as at:
        headers = {"Content-Type": f"application/{kind}"}
        await at.api.request(method, path, raw=text.encode(), headers=headers)

        await at.has_declared(2)


async def test_eureka_warns_of_the_key_with_a_dot():
    async with platform() as at:
        answer = await at.send(*eureka("UP", metadata={"registry.expect": "0"}))

        assert "the key is registry-expect" in answer.headers["X-Registry-Warning"]


@pytest.mark.parametrize(
    ("expect", "others"), [("", "."), (".", "."), (".metadata.", ".metadata.")]
)
async def test_containers_declare_by_labels(expect, others):
    labels = [f"{others}{key}={value}" for key, value in CONTACT.items()]
    async with platform(Everywhere) as at:
        at.engine.add("web", "\n".join([f"{expect}registry-expect=2", *labels]))
        await at.live("docker.running")

        await at.has_declared(2)


FILES = {
    "web.yaml": "{name: web, host: db, port: 80, metadata: {registry-expect: 2,"
    " owner: pay, runbook: 'https://wiki.example/web'}}",
    "web.toml": 'name = "web"\nhost = "db"\nport = 80\n[metadata]\n'
    'registry-expect = 2\nowner = "pay"\nrunbook = "https://wiki.example/web"',
    "consul.json": json.dumps(
        {"service": {"name": "web", "address": "db", "port": 80, "meta": DECLARED}}
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", FILES)
async def test_files_declare_by_metadata(name, tmp_path):
    (tmp_path / name).write_text(FILES[name])
    source = FileSource(str(tmp_path), "east", once=True)
    following = asyncio.create_task(source.follow())
    async with platform() as at:
        await source.updated.wait()
        following.cancel()
        await Reconciler(source, at.target(), repr, ttl_s=60).reconcile()

        await at.has_declared(2)
