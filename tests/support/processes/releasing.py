"""Real replicas with tokens and TLS, instances, and `registry canary --steps`."""

import asyncio
import hashlib
import re
import subprocess
import sys
import time
from collections import Counter
from contextlib import AsyncExitStack, contextmanager, suppress
from functools import partial
from itertools import count

from aiohttp import web

from bench.launchers.certificates import Authority
from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.replica import environment
from bench.launchers.waiting import wait_until
from registry.client import AsyncRegistry, Unavailable
from tests.support.api.tls import files_of
from tests.support.processes.background import Background

WORSE = "v2 is rolled back: it does worse .*"
PROMOTED = "v2 is promoted"


@contextmanager
def secured_cluster(
    folder, monkeypatch, names, rights=(), settings=lambda _: {}, *, size=3, start=True
):
    """The tokens are "ops", "apps", and each service's name for its release.

    ``rights`` has further tokens, and ``settings(node_id)`` further settings.
    """
    common = _secured(folder, monkeypatch, names, dict(rights))
    with process_cluster(
        folder,
        size=size,
        with_key=True,
        settings=lambda one: common | settings(one),
        start=False,
    ) as cluster:
        for replica in cluster:
            replica.url = replica.url.replace(f"http://{LOOPBACK}", "https://localhost")
            # Reports go to this address, so it must be the one in the certificate.
            replica.settings["SERVICE_REGISTRY_ADVERTISE"] = replica.url
            replica.headers = {"Authorization": "Bearer ops"}
        if start:
            cluster.start()
        yield cluster


def _secured(folder, monkeypatch, names, further):
    """Return the settings of replicas, and let all clients trust them."""
    granted = {
        "ops": "admin = true",
        "apps": 'register = ["*"]\ndiscover = ["*"]',
        **{name: f'discover = ["{name}"]\npolicy = ["{name}"]' for name in names},
        **further,
    }
    authority, tokens = Authority(folder), folder / "tokens.toml"
    files = files_of(authority)
    tokens.write_text(
        "".join(
            f'[[token]]\nname = "{name}"\n{rights}\n'
            f'sha256 = "{hashlib.sha256(name.encode()).hexdigest()}"\n'
            for name, rights in granted.items()
        )
    )
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.ca_file))
    return {
        "SERVICE_REGISTRY_TLS_CERT_FILE": files.cert_file,
        "SERVICE_REGISTRY_TLS_KEY_FILE": files.key_file,
        "SERVICE_REGISTRY_TOKENS_FILE": str(tokens),
    }


def release(stack, urls, name, options, log):
    """Start the command that releases v2 of a service."""
    line = f"registry canary {name} v2 {options}"
    settings = {"SERVICE_REGISTRY_URL": ",".join(urls), "SERVICE_REGISTRY_TOKEN": name}
    process = subprocess.Popen(
        [sys.executable, "-m", *line.split()],
        env=environment(settings),
        stdout=stack.enter_context(log.open("w")),
        stderr=subprocess.STDOUT,
    )
    stack.enter_context(process)
    stack.callback(process.kill)
    return process


async def serve(stack, handler):
    """Start an HTTP server, and return its port."""
    runner = web.ServerRunner(
        web.Server(handler, handler_cancellation=True, access_log=None)
    )
    await runner.setup()
    stack.push_async_callback(runner.cleanup)
    await web.TCPSite(runner, LOOPBACK, 0).start()
    return runner.addresses[0][1]


class Service:
    """Its instances, its callers, and the right end of its release."""

    exit_code, reason = 0, PROMOTED
    options, every = "--steps 50 --timeout 3m", "10s"
    versions = ("v1", "v1", "v2")
    policy = None
    callers, pause_s = 1, 0.03

    def __init__(self, folder, prefix=""):
        self.name = prefix + type(self).__name__.lower()
        self.url = f"registry://{self.name}/"
        self.served = Counter()
        self.command, self.log = None, folder / self.name

    def said(self):
        return self.log.read_text()

    @property
    def took_s(self):
        """The time from the split to the command's last line."""
        return self.log.stat().st_mtime - self.began_s

    def has_ended(self):
        return self.command.poll() is not None

    async def handle(self, at, request):
        self.served[at] += 1
        answer = self.new if self.versions[at] == "v2" else self.old
        return web.Response(status=await answer(at, request))

    async def old(self, at, request):
        return 200

    async def new(self, at, request):
        return await self.old(at, request)

    async def call(self, clients, number):
        async with clients.aiohttp.get(self.url, headers=self.headers(number)):
            pass

    def headers(self, number):
        return {}


class Hangs(Service):
    """Hung calls also open its breaker, which may come before the verdict."""

    exit_code = 1
    reason = WORSE + "were given up|v2 is rolled back: breakers have cut off"
    callers = 8

    async def new(self, at, request):
        if self.served[at] % 2:
            await asyncio.Future()
        return 200

    async def call(self, clients, number):
        with suppress(TimeoutError):
            async with asyncio.timeout(1):
                await super().call(clients, number)


class Platform(Background):
    """Runs all instances, and calls each service while its command runs."""

    def __init__(self, urls, services):
        super().__init__("platform")
        self._urls, self._services = urls, services
        self.is_registered = False

    def run(self):
        asyncio.run(self._run())

    async def _run(self):
        async with AsyncExitStack() as stack:
            enter = stack.enter_async_context
            self.registry = await enter(AsyncRegistry(self._urls, token="apps"))
            for one in self._services:
                for at, version in enumerate(one.versions):
                    port = await serve(stack, partial(one.handle, at))
                    await self.registry.register(
                        one.name, LOOPBACK, port, version=version
                    )
            await self.open_clients(stack)
            self.is_registered = True
            async with asyncio.TaskGroup() as tasks:
                for one in self._services:
                    numbers = count()
                    for _ in range(one.callers):
                        tasks.create_task(self._call(one, numbers))

    async def open_clients(self, stack):
        """Set the attributes that the services' callers use."""
        raise NotImplementedError

    async def _call(self, service, numbers):
        while not self.is_over:
            if service.command and service.command.returncode is None:
                with suppress(Unavailable):
                    await service.call(self, next(numbers))
            await asyncio.sleep(service.pause_s)


def expect_verdicts(stack, cluster, services, unharmed):
    """Release all side by side. The ``unharmed`` names must open no breaker."""
    urls = cluster.urls
    request = partial(ask, urls[0], headers=cluster.leader().headers)
    for one in services:
        if one.policy:
            path = f"/services/{one.name}/policy"
            assert request(path, method="PUT", body=one.policy).status == 200
        options = f"{one.options} --every {one.every}"
        command = release(stack, urls, one.name, options, one.log)
        wait_until(lambda one=one: "step 1" in one.said(), f"the split of {one.name}")
        one.command, one.began_s = command, time.time()

    problems = set()

    def have_ended():
        for name in unharmed:
            state = request(f"/services/{name}/state")
            problems.update((name, one["code"]) for one in state["problems"])
        return not [one for one in services if not one.has_ended()]

    wait_until(have_ended, "the end of all releases", deadline_s=240)

    wrong = [
        f"{one.name} exited with {one.command.returncode}:\n{one.said()}"
        for one in services
        if one.command.returncode != one.exit_code
        or not re.search(one.reason, one.said())
    ]
    assert not wrong, "\n".join(wrong)
    assert {problem for _, problem in problems} <= {"worse_version"}, problems
    for name in unharmed:
        history = request(f"/services/{name}/history").body
        assert b"registered" in history
        assert b"breaker:open" not in history
