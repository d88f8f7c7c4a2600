"""The functions of docs/languages.md, in services under `registry run`."""

import shutil
import signal
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from registry.http.access.grants import Right
from tests.clients.running import END_S, SOURCES, installed
from tests.clients.site import Site, answering
from tests.support.pages import TOP, block_with
from tests.support.processes.ports import LOOPBACK
from tests.support.processes.waiting import wait_until

pytestmark = pytest.mark.clients

PAGE = "docs/languages.md"
SERVICES = SOURCES / "languages"
DOTNET_SETTINGS = (
    "DOTNET_CLI_TELEMETRY_OPTOUT=1",
    "DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE=true",
    "DOTNET_GENERATE_ASPNET_CERTIFICATE=false",
    "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1",
    "DOTNET_EnableDiagnostics=0",
)

Command = tuple[str | Path, ...]


def node(site: Site) -> Command:
    installed("node")
    shutil.copy(SERVICES / "shop.js", site.folder)
    (site.folder / "registry.js").write_text(block_with("js", "/route/", PAGE))
    return "node", "shop.js"


def go(site: Site) -> Command:
    return (installed("languages-go") / "shop",)


def dotnet(site: Site) -> Command:
    program = installed("dotnet") / "lib" / "dotnet" / "dotnet"
    command = ("env", f"HOME={site.folder}", *DOTNET_SETTINGS, program)
    project = shutil.copytree(SERVICES, site.folder / "project")
    (project / "Registry.cs").write_text(block_with("csharp", "/route/", PAGE))
    options = ("--disable-build-servers", "--output", "built")
    site.run(*command, "build", project, *options).assert_succeeds()
    return *command, "built/shop.dll"


@pytest.mark.parametrize(
    "is_secured", [True, pytest.param(False, marks=pytest.mark.before_release)]
)
@pytest.mark.parametrize(
    ("language", "ca_setting"),
    [
        (node, "NODE_EXTRA_CA_CERTS"),
        (go, "SSL_CERT_FILE"),
        pytest.param(dotnet, "SSL_CERT_FILE", marks=pytest.mark.before_release),
    ],
)
def test_a_service_is_registered_and_calls_by_the_policy(
    site: Site,
    language: Callable[[Site], Command],
    ca_setting: str,
    is_secured: bool,
    request: pytest.FixtureRequest,
) -> None:
    service, settings = language(site), {"PYTHONPATH": str(TOP)}
    if is_secured:
        token = site.start(Right.REGISTER, Right.DISCOVER, with_tls=True)
        (site.folder / "token").write_text(f"{token}\n")
        settings["SERVICE_REGISTRY_TOKEN_FILE"] = "token"
        settings["SERVICE_REGISTRY_CA_FILE"] = settings[ca_setting] = site.ca_file
    else:
        site.start()
    settings["SERVICE_REGISTRY_URL"] = site.urls
    own, canary = site.ports.take(), site.registered_shop(["canary"]).port
    run = f"-m registry run --name shop --host {LOOPBACK} --port {own} --drain 0 --"
    program = site.run(sys.executable, *run.split(), *service, str(own), **settings)
    # After a failure, the site's SIGKILL would leave the service running.
    request.addfinalizer(lambda: program.process.wait(END_S))
    request.addfinalizer(program.process.terminate)
    uses = answering(own, "/call")
    site.expect(uses, {own, canary})

    # Its reports open a breaker, and its trial calls close it again.
    breaker = {"open_ms": 500, "consecutive_errors": 2, "half_open_successes": 1}
    site.ask("PUT", "/services/shop/policy", {"breaker": breaker})
    late = site.ports.take()
    site.ask("POST", "/register", {"name": "shop", "host": LOOPBACK, "port": late})

    def calls_leave_a_breaker_open() -> bool:
        uses()
        return bool(site.ask("GET", "/breakers")["breakers"])

    wait_until(calls_leave_a_breaker_open, "an open breaker")
    site.shop(late)
    wait_until(lambda: not calls_leave_a_breaker_open(), "a closed breaker")

    site.lose_replica(signal.SIGSTOP)
    assert 0 not in uses()
    routes = [{"subset": {"tags": ["canary"]}}]
    site.ask("PUT", "/services/shop/policy", {"routes": routes})
    wait_until(lambda: uses() == {canary}, "the route")

    program.process.terminate()
    assert program.process.wait(END_S) in (0, 128 + signal.SIGTERM)
    site.expect_deregistered(own)
