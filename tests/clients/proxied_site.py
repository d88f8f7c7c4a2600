"""Three replicas with tokens and TLS, and the three ways to call without a library.

The ways are `registry proxy`, and Envoy from `registry envoy-config`: with `--route` as
"gateway", and without as "envoy". Each way has its own services, named `WAY-...`.
"""

import os
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from http.client import HTTPException

import pytest

from bench.launchers.http import ask, try_ask
from bench.launchers.ports import LOOPBACK, reserved_port
from bench.launchers.programs import END_S, Program
from bench.launchers.replica import environment
from bench.launchers.waiting import wait_until
from tests.clients.running import installed
from tests.support.processes.background import Background
from tests.support.processes.releasing import secured_cluster
from tests.support.registrations import registration

# A way's name is also its token, and its name on the map.
PERMISSIONS = {
    "proxy": 'discover = ["proxy-*"]',
    "gateway": 'discover = ["gateway-*"]',
    "envoy": 'discover = ["*"]\nreport = ["envoy-*"]',
}


@dataclass(frozen=True)
class Route:
    """How a caller reaches one service."""

    origin: str
    path: str
    headers: dict[str, str]

    @property
    def url(self):
        return self.origin + self.path

    def failure(self):
        """Send a GET. Return what went wrong, or nothing."""
        try:
            reply = ask(self.origin, self.path, headers=self.headers)
        except (OSError, HTTPException) as error:
            return repr(error)
        return "" if reply.status == 200 else f"{reply.status} {reply.body!r}"


class SteadyCaller(Background):
    """Makes 20 calls a second."""

    def __init__(self, route):
        super().__init__("caller")
        self._route = route
        self.calls, self.failures = 0, []

    def run(self):
        while not self.is_over:
            next_s = time.monotonic() + 0.05
            if failure := self._route.failure():
                self.failures.append(failure)
            self.calls += 1
            self.pause(next_s - time.monotonic())

    def wait_for_calls(self, count):
        total = self.calls + count
        wait_until(lambda: self.calls >= total, f"{count} more calls")


class ProxiedSite:
    def __init__(self, folder, cluster):
        self._folder, self.cluster = folder, cluster

    def ask(self, path, method="GET", body=None):
        replica = self.cluster["a"]
        reply = ask(
            replica.url, path, method=method, body=body, headers=replica.headers
        )
        assert reply.status == 200, reply.body
        return reply.json

    def add(self, name, *instances, host=LOOPBACK, **fields):
        """They have no check and no lease, so only calls can show their faults."""
        for one in instances:
            body = registration(name, host, one.port, ttl_seconds=0, **fields)
            self.ask("/register", "POST", body | {"service_id": f"{name}-{one.port}"})

    def listed_ports(self, name):
        return {one["port"] for one in self.ask(f"/services/{name}")["instances"]}

    def callers_with_figures(self, name):
        callers = self.ask(f"/services/{name}/callers")["callers"]
        return {one["name"] for one in callers if one["traffic"]}

    @contextmanager
    def proxy(self, way, *names, host=LOOPBACK, workers=2, more=()):
        """Run a way's program. Yield a route for each name, once all of them work."""
        address = f"{host}:{reserved_port()}"
        settings = environment(
            {
                "SERVICE_REGISTRY_URL": ",".join(self.cluster.urls),
                "SERVICE_REGISTRY_TOKEN": way,
                "SERVICE_REGISTRY_CA_FILE": os.environ["SSL_CERT_FILE"],
            }
        )
        options = ["--listen", address, "--caller", way, "--zone", "near", *more]
        if way == "proxy":
            options += [f"--service={name}" for name in names if host != LOOPBACK]
            command = [sys.executable, "-m", "registry", "proxy", *options]
        else:
            if way == "gateway":
                options += [f"--route={host}/{name}={name}/" for name in names]
            command = self._envoy_command(options, settings, workers)
        origin = f"http://{address}"
        routes = [
            Route(origin, "/", {"Host": name})
            if way == "envoy"
            else Route(origin, f"/{name}/", {})
            for name in names
        ]
        program = Program(command, settings, self._folder / f"{names[0]}.log")
        try:
            for route in routes:
                _wait_for_answer(program, route)
            yield routes
            program.assert_running()
            assert "Traceback" not in program.log.read_text()
        finally:
            program.kill()
            sys.stderr.write(program.output)

    def _envoy_command(self, options, settings, workers):
        command = (sys.executable, "-m", "registry", "envoy-config", *options)
        file = self._folder / "envoy.json"
        file.write_bytes(subprocess.check_output(command, env=settings, timeout=END_S))
        program = installed("envoy") / "envoy" / "_bin" / "envoy"
        # Each worker balances and reports by itself.
        running = ("--concurrency", str(workers), "--disable-hot-restart")
        return program, "-c", file, *running, "--log-level", "warn"


def _wait_for_answer(program, route):
    def answers():
        program.assert_running()
        reply = try_ask(route.origin, route.path, headers=route.headers)
        return reply is not None and reply.status == 200

    wait_until(answers, f"an answer from {route}")


@contextmanager
def proxied_site(folder, released=()):
    """Each ``released`` service gets a token for `registry canary`."""

    def settings(_):
        return {"SERVICE_REGISTRY_XDS_BIND": f"{LOOPBACK}:{reserved_port()}"}

    with ExitStack() as stack:
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        cluster = secured_cluster(folder, patch, released, PERMISSIONS, settings)
        yield ProxiedSite(folder, stack.enter_context(cluster))
