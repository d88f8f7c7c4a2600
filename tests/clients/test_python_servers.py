"""The Python library under uWSGI, gevent and eventlet, with a real replica."""

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, reserved_port
from bench.launchers.programs import Program
from bench.launchers.waiting import MAX_WAIT_S, wait_for, wait_until
from registry.client import Registry
from tests.clients.running import installed
from tests.support.pages import TOP

pytestmark = pytest.mark.clients

APP = """
import asyncio, json, os, sys
from registry.client import Refused, Registry

registry, name = Registry(), os.environ["NAME"]
me = registry.keep_registered(f"{name}-app", port=80, ttl_s=4, drain_s=0)
view = registry.watch(name)

def holds(block):
    try:
        with block() as lock:
            return lock.is_held
    except Refused as error:
        assert "uWSGI" in str(error)
        return False

at_import = [holds(me.leading), holds(lambda: registry.lock(name))]

def application(environ, start):
    if status := environ["QUERY_STRING"]:
        me.report(status)
    registry.services()
    ports = [one.port for one in view.instances]
    locks = [*at_import, holds(lambda: registry.lock(name))]
    body = json.dumps({"pid": os.getpid(), "ports": ports, "locks": locks}).encode()
    start("200 OK", [("Content-Length", str(len(body)))])
    return [body]
"""
IN_GREENLETS = """
from registry.client import Registry
registry = Registry()
def work(_):
    registry.services()
    return asyncio._get_running_loop()  # Django refuses queries if there is one.
with registry.registered("patched", port=80, drain_s=0):
    assert list(Pool(4).imap(work, range(8))) == [None] * 8

turns = []
def take_turn(_):
    with registry.lock(f"job-{os.getpid()}") as lock:
        turns.append(lock.fence)
        assert not lock.lost.wait(0.01)
        turns.append(lock.fence)
list(Pool(4).imap(take_turn, range(4)))
assert (turns, len(set(turns))) == (sorted(turns), 4)
"""
PATCHES = {
    "gevent": "import gevent.monkey as m; m.patch_all(); from gevent.pool import Pool",
    "eventlet": "import eventlet; eventlet.monkey_patch(); Pool = eventlet.GreenPool",
}


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with process_cluster(tmp_path_factory.mktemp("servers"), size=1) as cluster:
        yield cluster.urls[0]


@contextmanager
def python(
    arguments: list[str], url: str, folder: Path, *, name: str = ""
) -> Iterator[Program]:
    settings = {
        "PYTHONPATH": f"{TOP}:{installed('servers')}",
        # With a name, the library also has threads that resolve it.
        "SERVICE_REGISTRY_URL": url.replace(LOOPBACK, "localhost"),
        "NAME": name,
    }
    command = ["setsid", sys.executable, *arguments]
    program = Program(command, settings, folder / "log")
    try:
        yield program
    except Exception as error:
        error.add_note(program.output)
        raise
    finally:
        with suppress(ProcessLookupError):
            os.killpg(program.process.pid, signal.SIGKILL)
        program.kill()


@pytest.mark.parametrize(
    "options",
    [
        pytest.param("--master", id="threads"),
        pytest.param("--master --lazy-apps", id="lazy"),
        pytest.param("", id="no master"),
    ],
)
def test_uwsgi_serves_an_application_that_uses_the_library_at_import(
    url: str, tmp_path: Path, options: str
) -> None:
    port = reserved_port()
    name, site = f"shop-{port}", f"http://{LOOPBACK}:{port}"
    (tmp_path / "app.py").write_text(APP)
    arguments = [
        *("-c", "import pyuwsgi; pyuwsgi.run()", "--module", "app", "--die-on-term"),
        *("--http-socket", f"{LOOPBACK}:{port}", *options.split()),
    ]

    def answer() -> Any:
        with suppress(ConnectionError):
            return ask(site, "/").json

    def causes() -> list[str]:
        history = ask(url, f"/services/{name}-app/history").json["history"]
        # A lazy application also leads for a moment, at its import.
        of_instance = (one for one in history if not one["cause"].startswith("lead "))
        return [one["cause"] for one in of_instance][::-1]

    with (
        Registry(url) as registry,
        python(arguments, url, tmp_path, name=name) as server,
    ):
        worker = wait_for(answer, "an answer")["pid"]

        # While this lease runs out, the idle application must renew its own.
        registry.register(name, LOOPBACK, 1, ttl_s=0)
        registry.register(f"{name}-clock", LOOPBACK, 2, ttl_s=5)
        wait_until(lambda: not registry.discover(f"{name}-clock"), "an expiry")
        assert causes() == ["registered"]
        assert answer()["ports"] == [1]
        is_lazy = "lazy" in options
        assert answer()["locks"] == [is_lazy, is_lazy, True]

        ask(site, "/?unhealthy")
        wait_until(lambda: not registry.discover(f"{name}-app"), "the report")

        if options == "--master":
            os.kill(worker, signal.SIGKILL)
            assert wait_for(answer, "a new worker")["ports"] == [1]

        server.process.terminate()
        server.process.wait(MAX_WAIT_S)
        wait_until(lambda: causes()[-1] == "deregistered", "the deregistration")


@pytest.mark.parametrize("patcher", PATCHES)
@pytest.mark.parametrize(
    "before",
    [
        pytest.param("import registry.client.blocking", id="after the import"),
        pytest.param("", id="first"),
        pytest.param(
            "import registry.client as c; (used := c.Registry()).services()",
            id="after a call",
        ),
    ],
)
def test_greenlets_can_use_the_library(
    url: str, tmp_path: Path, patcher: str, before: str
) -> None:
    text = f"{before}\n{PATCHES[patcher]}\nimport asyncio, os{IN_GREENLETS}"
    with python(["-c", text], url, tmp_path) as program:
        program.assert_succeeds()
