"""Objects of Kubernetes, and an API server that fails on request."""

import asyncio
import json
from collections import defaultdict
from contextlib import asynccontextmanager

import msgspec
from aiohttp import web

from bench.launchers.ports import LOOPBACK, reserved_port
from registry.sync.kubernetes.api import Api, path_of
from registry.sync.kubernetes.objects import (
    PREFIX,
    SERVICE_NAME,
    KubernetesService,
)
from registry.sync.kubernetes.pods import Joined
from registry.sync.kubernetes.source import KubernetesSource

A, B, C = (f"192.0.2.{n}" for n in (1, 2, 3))
SLICES = path_of("endpointslices", "shop")


def service(notes=None, namespace="shop", created="2026", **spec):
    notes = {"sync": "true"} | (notes or {})
    about = {
        "name": "web",
        "namespace": namespace,
        "creationTimestamp": created,
        "annotations": {
            key if key.startswith("service") else PREFIX + key: value
            for key, value in notes.items()
            if value is not None
        },
    }
    usual = {"selector": {"app": "web"}, "ports": [{"name": "http", "port": 80}]}
    return {"metadata": about, "spec": usual | spec}


def joined_with(notes=None, joined=None, **spec):
    joined = joined or Joined("kubernetes-prod")
    joined.set_service(msgspec.convert(service(notes, **spec), KubernetesService))
    return joined


def pod(ip, uid="", name="web-0", **conditions):
    about = {"kind": "Pod", "name": name, "uid": uid or ip}
    return {"addresses": [ip], "conditions": conditions, "targetRef": about}


def slice_of(*pods, name="a", namespace="shop", **fields):
    about = {"name": name, "namespace": namespace, "labels": {SERVICE_NAME: "web"}}
    usual = {"addressType": "IPv4", "ports": [{"name": "http", "port": 8080}]}
    return {"metadata": about, "endpoints": pods} | usual | fields


class FakeApi:
    """Lists have one object on each page."""

    def __init__(self, *objects):
        self.objects = defaultdict(dict)
        self.watches = defaultdict(asyncio.Queue)
        # The status and the body that a path answers instead.
        self.answers = {}
        self.requests = []
        self.later_pages = asyncio.Event()
        self.later_pages.set()
        for one in objects:
            self.put(one)

    def put(self, one, *, is_told=True):
        about = one["metadata"]
        about["resourceVersion"] = "1"
        kind = "services" if "spec" in one else "endpointslices"
        kind = "pods" if one.get("kind") == "PartialObjectMetadata" else kind
        for path in (path_of(kind, about["namespace"]), path_of(kind, "")):
            self.objects[path][about["namespace"], about["name"]] = one
            if is_told:
                self.send(path, "MODIFIED", one)

    def send(self, path, kind, one):
        self.watches[path].put_nowait(json.dumps({"type": kind, "object": one}) + "\n")

    async def handle(self, request):
        self.requests.append(request)
        if request.path in self.answers:
            status, body = self.answers[request.path]
            return web.Response(status=status, text=body)
        if "watch" in request.query:
            response, events = web.StreamResponse(), self.watches[request.path]
            await response.prepare(request)
            while True:
                await response.write((await events.get()).encode())
        if at := int(request.query.get("continue", 0)):
            await self.later_pages.wait()
        else:
            self.watches.pop(request.path, None)
        items = list(self.objects[request.path].values())[at:]
        about = {"resourceVersion": "1", "continue": str(at + 1) if items[1:] else ""}
        return web.json_response({"metadata": about, "items": items[:1]})

    @asynccontextmanager
    async def followed(
        self, namespaces=("shop",), tls=None, *, reads_pods=False, **options
    ):
        runner = web.ServerRunner(web.Server(self.handle, handler_cancellation=True))
        await runner.setup()
        port = reserved_port()
        await web.TCPSite(runner, LOOPBACK, port, ssl_context=tls).start()
        url = f"https://localhost:{port}" if tls else f"http://{LOOPBACK}:{port}"
        source = KubernetesSource(
            Api(url, **options), "kubernetes-prod", namespaces, reads_pods=reads_pods
        )
        try:
            async with asyncio.TaskGroup() as group:
                following = group.create_task(source.follow())
                yield source
                following.cancel()
        finally:
            await runner.cleanup()
