"""A new docker engine, which refuses old versions of its API; and Podman."""

import asyncio
import json
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime

from aiohttp import web

from bench.launchers.ports import LOOPBACK
from registry.sync.docker.engine import Address
from registry.sync.docker.source import DockerSource

STARTED_S = 1_800_000_000


def time_text(at_s):
    return f"{datetime.fromtimestamp(at_s, UTC):%Y-%m-%dT%H:%M:%S}.123456789Z"


class FakeEngine:
    PING = (("Api-Version", "1.52"),)

    def __init__(self):
        self.now_s = STARTED_S + 10
        self.info = {"ID": "one", "Name": "machine-of-docker"}
        self.containers = {}
        self.past = []
        # The status and the text that replace the answer for a path.
        self.broken = {}
        self.settings = {}
        # Gets each path and its document, and returns what is sent.
        self.changes = lambda _path, document: document
        self._streams = []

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
            "State": {"Status": "running", "StartedAt": time_text(STARTED_S)},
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
        self.send(event | {"timeNano": at_s * 10**9})

    def send(self, event):
        self.past.append(event)
        for stream in self._streams:
            stream.put_nowait(event)

    def end_streams(self):
        for stream in self._streams:
            stream.put_nowait(None)

    async def answer(self, request):
        path = request.path.removeprefix("/v1.52")
        if path in self.broken:
            status, text = self.broken[path]
            return web.Response(status=status, text=text)
        if path == "/_ping":
            return web.Response(text="OK", headers=self.PING)
        if path == request.path:
            raise web.HTTPBadRequest(text="client version is too old")
        if path != "/events":
            return web.json_response(self.changes(path, self._document(path, request)))
        if "until" in request.query or "stream" in request.query:
            return web.Response(text="".join(map(self._line, self._past(request))))
        self._streams.append(stream := asyncio.Queue())
        await (response := web.StreamResponse()).prepare(request)
        while event := await stream.get():
            await response.write(self._line(event).encode())
        return response

    def _line(self, event):
        return json.dumps(self.changes("/events", event)) + "\n"

    def _past(self, _request):
        return self.past

    def _is_in_list(self, status, _request):
        return status not in ("exited", "removing")

    def _document(self, path, request):
        if path == "/info":
            return self.info | {"SystemTime": time_text(self.now_s)}
        if path == "/containers/json":
            return [
                {"Id": name, "Labels": one["Config"]["Labels"]}
                for name, one in self.containers.items()
                if self._is_in_list(one["State"]["Status"], request)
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


class FakePodman(FakeEngine):
    """Differs from docker as Podman 5.8 does. ``containers`` has its own states."""

    PING = (*FakeEngine.PING, ("Libpod-Api-Version", "5.8.2"))

    def _past(self, request):
        return [] if "until" in request.query else self.past

    def _is_in_list(self, status, request):
        filters = json.loads(request.query.get("filters", "{}"))
        return status in filters.get("status", ["running"])

    def _document(self, path, request):
        found = super()._document(path.removeprefix("/libpod"), request)
        if path.startswith("/libpod") or "State" not in found:
            return found
        state = found["State"] | {"Running": found["State"]["Status"] != "stopping"}
        state["Status"] = state["Status"].replace("stopping", "running")
        state.pop("StoppedByUser", None)
        return found | {"State": state}
