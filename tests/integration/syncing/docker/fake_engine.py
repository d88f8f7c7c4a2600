"""A new docker engine, which refuses old versions of its API."""

import asyncio
import json
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime

from aiohttp import web

from registry.copying.sync.docker.engine import Address
from registry.copying.sync.docker.source import DockerSource
from tests.support.processes.ports import LOOPBACK

STARTED_S = 1_800_000_000


def _time(at_s):
    return f"{datetime.fromtimestamp(at_s, UTC):%Y-%m-%dT%H:%M:%S}.123456789Z"


class FakeEngine:
    def __init__(self):
        self.now_s = STARTED_S + 10
        self.info = {"ID": "one", "Name": "machine-of-docker"}
        self.containers = {}
        self.past = []
        # The status and the text that replace the answer for a path.
        self.broken = {}
        self.settings = {}

    def add(self, name, labels="", *, published="0.0.0.0:8080:80", mode="bridge"):
        """``labels``: lines of KEY=VALUE, where a leading dot stands for our prefix."""
        pairs = (line.split("=", 1) for line in [f".name={name}", *labels.splitlines()])
        ports = {"80/tcp": None}
        for host, outer, inner in (one.rsplit(":", 2) for one in published.split()):
            bound = ports.get(f"{inner}/tcp") or []
            ports[f"{inner}/tcp"] = [*bound, {"HostIp": host, "HostPort": outer}]
        self.containers[name] = {
            "Id": name,
            "Name": f"/{name}",
            "State": {"Status": "running", "StartedAt": _time(STARTED_S)},
            "Config": {
                "Labels": {"service-registry" * (k[0] == ".") + k: v for k, v in pairs},
                "ExposedPorts": {port: {} for port in ports},
            },
            "HostConfig": {"NetworkMode": mode},
            "NetworkSettings": {
                "Ports": ports,
                "Networks": {"shop_back": {"IPAddress": "172.18.0.2"}},
            },
        }
        return self.containers[name]

    def killed(self, name, signal, at_s):
        self.happened(name, "kill", at_s, signal=str(signal))

    def happened(self, name, action, at_s, **details):
        labels = self.containers[name]["Config"]["Labels"]
        actor = {"ID": name, "Attributes": labels | details}
        event = {"Type": "container", "Action": action, "Actor": actor}
        self.past.append(event | {"timeNano": at_s * 10**9})

    async def answer(self, request):
        path = request.path.removeprefix("/v1.52")
        if path in self.broken:
            status, text = self.broken[path]
            return web.Response(status=status, text=text)
        if path == "/_ping":
            return web.Response(text="OK", headers={"Api-Version": "1.52"})
        if path == request.path:
            raise web.HTTPBadRequest(text="client version is too old")
        if path != "/events":
            return web.json_response(self._document(path))
        if "until" not in request.query:
            await web.StreamResponse().prepare(request)
            await asyncio.Event().wait()
        return web.Response(text="".join(f"{json.dumps(one)}\n" for one in self.past))

    def _document(self, path):
        if path == "/info":
            return self.info | {"SystemTime": _time(self.now_s)}
        if path == "/containers/json":
            return [
                {"Id": name, "Labels": one["Config"]["Labels"]}
                for name, one in self.containers.items()
                if one["State"]["Status"] not in ("exited", "removing")
            ]
        if found := self.containers.get(path.split("/")[2]):
            return found
        raise web.HTTPNotFound(text='{"message": "No such container"}')

    @asynccontextmanager
    async def followed(self, tls=None, **options):
        """Yield a source that has its first list, or has failed."""
        runner = web.ServerRunner(web.Server(self.answer, handler_cancellation=True))
        await runner.setup()
        await web.TCPSite(runner, LOOPBACK, 0, ssl_context=tls).start()
        at = {"DOCKER_HOST": f"tcp://localhost:{runner.addresses[0][1]}"}
        options = {"host": "10.0.0.7"} | options
        source = DockerSource(Address.of(at | self.settings), [], **options)
        following = asyncio.create_task(source.follow())
        following.add_done_callback(lambda _: source.updated.set())
        try:
            await source.updated.wait()
            yield source
        finally:
            following.cancel()
            with suppress(asyncio.CancelledError):
                await following
            await runner.cleanup()

    async def listing(self, **options):
        async with self.followed(**options) as source:
            assert not source.error
            return source.listing()
