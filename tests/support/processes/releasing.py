"""Real replicas with tokens and TLS, instances, and `registry canary --steps`."""

import hashlib
import subprocess
import sys
from contextlib import contextmanager

from aiohttp import web

from bench.launchers.certificates import Authority
from bench.launchers.cluster import process_cluster
from bench.launchers.ports import LOOPBACK
from bench.launchers.replica import environment
from tests.support.api.tls import files_of


@contextmanager
def secured_cluster(folder, monkeypatch, names):
    """The tokens are "ops", "apps", and each service's name for its release."""
    settings = _secured(folder, monkeypatch, names)
    with process_cluster(
        folder, with_key=True, settings=lambda _: settings, start=False
    ) as cluster:
        for replica in cluster:
            replica.url = replica.url.replace(f"http://{LOOPBACK}", "https://localhost")
            replica.headers = {"Authorization": "Bearer ops"}
        cluster.start()
        yield cluster


def _secured(folder, monkeypatch, names):
    """Return the settings of replicas, and let all clients trust them."""
    granted = {
        "ops": "admin = true",
        "apps": 'register = ["*"]\ndiscover = ["*"]',
        **{name: f'discover = ["{name}"]\npolicy = ["{name}"]' for name in names},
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
