"""Consul's libraries for Python, Node.js and Go, in the programs of the docs.

Each language has a second program, in `programs/`, for what the docs do not show.
"""

import re
import signal
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

from bench.launchers.programs import Program
from registry.http.access.grants import Permission
from tests.clients.running import SOURCES, installed
from tests.clients.site import TTL_S, Site
from tests.support.pages import example

pytestmark = pytest.mark.clients

# A program prints a line for each answer, and the test changes the list 12 times or so.
MAX_ANSWERS = 50
PERMISSIONS = (Permission.REGISTER, Permission.DISCOVER)


@dataclass(frozen=True)
class Library:
    shop: tuple[str | Path, ...]
    manage: tuple[str | Path, ...]
    settings: dict[str, str]
    # Of its token; without any the registry asks for none.
    rights: tuple[Permission, ...] = ()


def python() -> Library:
    return Library(
        (sys.executable, "-c", example("consul_shop.py")),
        (sys.executable, SOURCES / "python" / "manage.py"),
        {"PYTHONPATH": str(installed("python"))},
    )


def node() -> Library:
    return Library(
        # With --eval there is no name of a script before the arguments.
        ("node", "--eval", example("consul_shop.js"), "shop.js"),
        ("node", SOURCES / "node" / "manage.js"),
        {"NODE_PATH": str(installed("node") / "node_modules")},
        PERMISSIONS,
    )


def go() -> Library:
    folder = installed("go")
    return Library((folder / "shop",), (folder / "manage",), {}, PERMISSIONS)


def printed(program: Program) -> list[set[int]]:
    """Return the lists of ports that it has printed, beside failed requests."""
    program.assert_running()
    *lines, _ = program.log.read_text().split("\n")
    lines = [line for line in lines if line and "registry:" not in line]
    assert all(re.fullmatch(r"\[[\d, ]*\]", line) for line in lines), program.output
    return [set(map(int, re.findall(r"\d+", line))) for line in lines]


@pytest.mark.parametrize(
    "language", [python, node, pytest.param(go, marks=pytest.mark.gate)]
)
@pytest.mark.realtime
def test_a_library_registers_and_follows_the_instances(
    site: Site, language: Callable[[], Library]
) -> None:
    library = language()
    token = site.start(*library.rights)
    settings = library.settings | {"CONSUL_HTTP_ADDR": site.address}
    settings["SERVICE_REGISTRY_URL"] = site.urls
    if token:
        settings["CONSUL_HTTP_TOKEN"] = token

    def manage(action: str, *more: str) -> None:
        site.run(*library.manage, action, "other", *more, **settings).assert_succeeds()

    def uses() -> set[int]:
        return [set(), *printed(watcher)][-1]

    # It registers with a TTL check, and with an HTTP check.
    own, other = site.ports.take(), site.shop()
    watcher = site.run(*library.shop, str(own), **settings)
    manage("register", str(other.port))
    both = {own, other.port}
    site.expect(uses, both)
    site.expect_failure_is_noticed(uses, both)
    site.assert_fast("/v1/agent/check/")

    manage("begin-maintenance")
    site.expect(uses, {own})
    manage("end-maintenance")
    site.expect(uses, both)

    assert "registry:" not in watcher.output

    # Both checks survive a change of the leader.
    before = len(printed(watcher))
    site.kill_leader()
    site.expect_no_change(uses, both, TTL_S + 1)
    assert all(ports == both for ports in printed(watcher)[before:])
    site.expect_failure_is_noticed(uses, both)

    # Both can still fail.
    other.fail()
    site.expect(uses, {own})
    manage("deregister")
    site.expect_deregistered(other.port)
    assert len(printed(watcher)) <= MAX_ANSWERS, "its queries do not block"
    watcher.kill()
    site.expect(site.listed, set())


@pytest.mark.parametrize(
    "loss",
    [signal.SIGKILL, signal.SIGSTOP],
    ids=["killed", "silent"],
)
@pytest.mark.parametrize(
    ("language", "ca_setting"),
    [
        (python, "REQUESTS_CA_BUNDLE"),
        (node, "NODE_EXTRA_CA_CERTS"),
        (go, "CONSUL_CACERT"),
    ],
)
def test_a_program_survives_its_first_replica_and_deregisters_at_sigterm(
    site: Site, language: Callable[[], Library], ca_setting: str, loss: signal.Signals
) -> None:
    library, own = language(), site.ports.take()
    settings = {
        "CONSUL_HTTP_TOKEN": site.start(*PERMISSIONS, with_tls=True),
        "SERVICE_REGISTRY_URL": site.urls,
        ca_setting: site.ca_file,
    }
    program = site.run(*library.shop, str(own), **library.settings, **settings)

    def uses() -> set[int]:
        return [set(), *printed(program)][-1]

    site.expect(uses, {own})
    site.lose_replica(loss)
    site.ask("PUT", f"/v1/agent/service/deregister/shop-{own}")  # It registers again.
    site.expect(uses, {own, site.registered_shop().port})

    program.process.terminate()
    program.assert_succeeds()
    site.expect_deregistered(own)
