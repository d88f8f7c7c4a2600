"""Sets the worlds of ``random_worlds`` up on two linked clusters, and calls them.

Each world has services of its own. The addresses below 200 are in the east's namespace,
where the callers are. So if the west uses one of them, its calls arrive in the east.
"""

import itertools
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import quote

import httpx
from anyio.from_thread import start_blocking_portal
from click.testing import CliRunner

from bench.launchers.http import ask
from bench.launchers.waiting import LOOK_EVERY_S, MAX_WAIT_S, wait_until
from registry.client import AsyncRegistry, NoInstance
from registry.client.integrations.httpx import AsyncRegistryTransport
from registry.commands.root import root
from registry.protocols.xds.former_policies import RECENT_S
from registry.protocols.xds.resources import REMOTE_SERVICES_KEY
from tests.clients.datacenters import datacenters
from tests.clients.xds_callers import FAILED
from tests.support.api.tokens import bearer
from tests.support.random_worlds import BETA, NAMES

NETWORKS = {"east": "10.78.0.0/23", "west": "10.78.2.0/23"}
PORT = 9000
# The link fails over for the services whose names begin with this.
BY_LINK = "shop-by-link"
# In place of a status: the instance reads the request, and closes the connection.
HANG_UP = 0
CANARY_PCT = 5


def host_of(address):
    return f"10.78.{address // 100}.{address % 100 + 1}"


class _Backend(BaseHTTPRequestHandler):
    """Serves all addresses of a namespace, and answers with the one that was called."""

    def do_GET(self):
        bed, host = self.server.bed, self.connection.getsockname()[0]
        bed.tries.append(host)
        if (status := bed.statuses.get(host, 200)) != HANG_UP:
            self.send_response(status)
            self.end_headers()
            self.wfile.write(host.encode())

    def log_message(self, *_):
        pass


class Bed:
    """The two clusters, their link and their backends."""

    def __init__(self, east, west):
        self.east, self.west = east, west
        self.numbers = itertools.count()
        # The hosts that were called, and the answers of those that fail.
        self.tries, self.statuses = [], {}

    def start(self):
        east, west = self.east, self.west
        # The library runs on this loop. The thread of the blocking client will not do:
        # an earlier test may have started it outside our namespace, and it may end
        # before a TLS connection has closed.
        self.portal = east.stack.enter_context(start_blocking_portal())
        east.add_token("reporter", "--discover", "shop*")
        # Its failed calls open no breakers, so they leave a world as it is.
        east.add_token("silent", "--discover", "shop*", "--report", "nothing")
        for side in (east, west):
            side.add_token("release", "--discover", "shop*", "--policy", "shop*")
            side.start()
            for replica in side.cluster:
                replica.headers["X-Registry-Caller"] = "-"
            self._start_backend(side)
        _add_route(east, NETWORKS["west"], "via", west.address)
        east.link_to(west, "--failover-for", f"{BY_LINK}*")

    def _start_backend(self, side):
        _add_route(side, "local", NETWORKS[side.name], "dev", "lo")
        with side.host.entered():
            server = ThreadingHTTPServer(("", PORT), _Backend)
        side.stack.enter_context(server).bed = self
        threading.Thread(target=server.serve_forever, args=(LOOK_EVERY_S,)).start()
        side.stack.callback(server.shutdown)

    def catch_up(self):
        """Wait until every replica of the east has all changes of both sides."""
        # The first mark may overtake changes that the link has read together with it.
        for _ in range(2):
            mark = f"shop-mark-{next(self.numbers)}"
            body = {"name": mark, "host": host_of(399), "port": PORT}
            self.west.ask("POST", "/register", body | {"ttl_seconds": 0})
            wait_until(lambda m=mark: self.east.instances(f"{m}@west"), "the copies")
        for replica in self.east.cluster:
            self.east.ask("GET", "/services?limit=1&consistent=true", replica=replica)

    @contextmanager
    def failing(self, addresses, status):
        self.statuses = dict.fromkeys(map(host_of, addresses), status)
        try:
            yield
        finally:
            self.statuses = {}


def _add_route(side, *route):
    command = side.host.command("ip", "route", "add", *route)
    subprocess.run(command, check=True, timeout=MAX_WAIT_S)


@contextmanager
def running_bed(folder, monkeypatch):
    with datacenters(folder, monkeypatch) as sides:
        bed = Bed(*sides)
        bed.start()
        yield bed


class Stage(ExitStack):
    """The callers and the elected leaders of one test."""

    def __init__(self, bed, token):
        super().__init__()
        self.bed, self.token = bed, bed.east.token(token)
        self.registry = self._enter(AsyncRegistry(bed.east.urls(), token=self.token))
        self.session, self.envoy = cache(self._session), cache(self._envoy)
        self.locks = []
        self._routes_settle_s = 0.0
        self.repeat(self._renew_locks, every_s=10)

    def _enter(self, client):
        return self.enter_context(self.bed.portal.wrap_async_context_manager(client))

    def repeat(self, step, every_s):
        """Repeat a step in the background. Its error is raised when the stage ends."""

        def run():
            while not ended.wait(every_s):
                step()

        ended, pool = threading.Event(), self.enter_context(ThreadPoolExecutor(1))
        self.callback(pool.submit(run).result)
        self.callback(ended.set)

    def _renew_locks(self):
        for side, path in list(self.locks):
            side.ask("POST", path)

    def set_up(self, *worlds):
        """Return the worlds, once no caller can get an earlier state of them."""
        made = [RealWorld(self, world) for world in worlds]
        self.bed.catch_up()
        self._routes_settle_s = time.monotonic() + RECENT_S
        return made

    def _session(self, zone):
        plain = httpx.AsyncHTTPTransport()
        transport = AsyncRegistryTransport(self.registry, plain, zone=zone)
        return self._enter(httpx.AsyncClient(transport=transport, timeout=MAX_WAIT_S))

    def _envoy(self, zone, is_remote):
        # Until then, xDS may fill an empty cluster by the former policy.
        time.sleep(max(0, self._routes_settle_s - time.monotonic()))
        metadata = {REMOTE_SERVICES_KEY: True} if is_remote else {}
        envoy = self.bed.east.envoy(zone, **metadata)
        self.callback(envoy.kill)
        wait_until(lambda: "LIVE" in envoy.admin("/ready"), "Envoy's configuration")
        assert not envoy.count("update_rejected"), envoy.log.read_text()
        return envoy


class RealWorld:
    """Its methods take the model's names. A call returns the host that has answered."""

    def __init__(self, stage, world):
        self.stage, self.bed, self.world = stage, stage.bed, world
        self._number = next(self.bed.numbers)
        self._replicas = itertools.cycle(self.bed.east.cluster)
        for name in NAMES:
            self._set_up(name)

    def name(self, name):
        is_by_link = name.removesuffix("@west") in self.world.fails_over
        return f"{BY_LINK if is_by_link else 'shop'}-{self._number}-{name}"

    def _home(self, name):
        """Return the datacenter of a service, and its name there."""
        side = self.bed.west if "@" in name else self.bed.east
        return side, self.name(name).removesuffix("@west")

    def _id(self, instance):
        return f"{instance.id}.{self._number}"

    def policy(self, name):
        policy = self.world.services[name].policy
        return policy | {"failover": [*map(self.name, policy.get("failover", ()))]}

    # -- setting it up

    def _set_up(self, name):
        service, (side, there) = self.world.services[name], self._home(name)
        if service.policy:
            side.ask("PUT", f"/services/{there}/policy", self.policy(name))
        if service.expected is not None:
            expectation = {"instances": service.expected}
            side.ask("PUT", f"/services/{there}/expectation", expectation)
        for one in service.instances:
            body = {"name": there, "service_id": self._id(one), "ttl_seconds": 0}
            body |= {"host": host_of(one.address), "port": PORT, "weight": one.weight}
            body |= {"version": one.version, "zone": one.zone, "tags": one.tags}
            side.ask("POST", "/register", body)
        if service.release and "routes" not in service.policy:
            self._release(name, service.release)
        if service.holds_elections:
            self._elect(side, there, service.instances)
        for one in service.instances:
            self._set_condition(side, there, one)

    def _release(self, name, release):
        """Run the commands. Random worlds bring a split, which no leader may adapt."""
        ends = {"running": [], "promoted": ["--promote"], "rolled_back": ["--abort"]}
        for step in (str(CANARY_PCT), *ends[release.phase]):
            done = self.command("canary", name, release.version, step)
            assert done.exit_code == 0, done.output
        self.read_release(name, release)

    def read_release(self, name, release):
        """Give the model the split that a command has written."""
        side, there = self._home(name)
        stored = side.ask("GET", f"/services/{there}/policy?consistent=true")
        split = stored["routes"][-1]["split"]
        for share in split:
            share["subset"] = {key: v for key, v in share["subset"].items() if v}
        policy = self.world.services[name].policy
        routes = [*policy.get("routes", ())[:-1], {"split": split}]
        policy = policy | {"routes": routes}
        self.world = self.world.having(name, policy=policy, release=release)

    def _elect(self, side, there, instances):
        leader = max(instances, key=lambda one: one.leads)
        path = f"/locks/leader:{there}/the-grant-of-{there}"
        side.ask("PUT", path, {"service_id": self._id(leader), "ttl_seconds": 60})
        if leader.leads:
            self.stage.locks.append((side, path))
        else:
            side.ask("DELETE", path)

    def _set_condition(self, side, there, instance):
        id, reason = self._id(instance), {"reason": "a test"}
        match instance.condition:
            case "unhealthy":
                side.ask("POST", f"/heartbeat/{id}", {"status": "unhealthy"})
            case "drained" | "stopped_in_drain":
                side.ask("POST", f"/instances/{id}/drain", reason)
                if instance.condition == "stopped_in_drain":
                    side.ask("DELETE", f"/deregister/{id}")
            case "crashed":
                side.ask("DELETE", f"/deregister/{id}?crashed=killed")
            case "forced_open":
                side.ask("POST", f"/breakers/{there}/{id}/force-open", reason)
            case "open":

                def opens():
                    report = {"service": there, "instance": id, "connect_error": 5}
                    side.ask("POST", "/report", report)
                    return b'"open"' in side.ask("GET", f"/instances/{id}").body

                wait_until(opens, f"the open breaker of {id}")
            case other:
                assert other == "healthy"

    # -- asking about it

    def command(self, command, name, *words, input=None):
        """Run a command in the service's own datacenter."""
        side, there = self._home(name)
        words = (command, there, *words, "--output", "json")
        with side.host.entered():
            return CliRunner().invoke(
                root, words, input, side.settings_of("release"), catch_exceptions=False
            )

    def state(self):
        return self.bed.east.ask("GET", f"/services/{self.name('shop')}/state").json

    # -- calling it

    def by_picks(self, call, count):
        pick = {"service": self.name(call.service), "zone": call.zone}
        pick |= {"tags": call.tag.split(), "attrs": BETA if call.is_beta else {}}
        body = {"picks": [pick | {"key": f"user-{n}"} for n in range(count)]}
        url, login = next(self._replicas).url, bearer(self.stage.token)
        reply = ask(url, "/route", method="POST", body=body, headers=login)
        assert reply.status == 200, reply.body

        @cache
        def answer_of(host, port):
            return ask(f"http://{host}:{port}", "/").body.decode()

        found = (one.get("instance") for one in reply["picks"])
        return [answer_of(x["host"], x["port"]) if x else FAILED for x in found]

    def by_library(self, call, count):
        return [self._get(call) for _ in range(count)]

    def tries_of_library(self, call):
        """Make one call, and return the hosts that it has tried."""
        self.bed.tries.clear()
        with suppress(httpx.TransportError):
            self._get(call)
        return list(self.bed.tries)

    def _get(self, call):
        name = quote(self.name(call.service)) + (call.tag and f";tag={call.tag}")
        get = partial(self.stage.session(call.zone).get, headers=_headers(call))
        try:
            return self.bed.portal.call(get, f"registry://{name}/").text
        except NoInstance:
            return FAILED

    def by_envoy(self, call, count):
        envoy = self.stage.envoy(call.zone, "@" in call.service)
        headers = _headers(call) | {"Host": self.name(call.service)}
        return [envoy.call(headers) for _ in range(count)]


def _headers(call):
    return {"x-beta": "1"} if call.is_beta else {}
