"""The guides for Spring, and for the functions in services under `registry run`."""

import re
import shutil
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import END_S, spring_command
from bench.launchers.waiting import wait_for, wait_until
from registry.http.access.grants import Right
from tests.clients.running import SOURCES, installed
from tests.clients.site import Site, Uses, answering
from tests.support.pages import TOP, Shell, block_with, replaced

pytestmark = pytest.mark.clients

PAGE = "docs/guides/languages.md"
SPRING = "docs/guides/spring.md"
SERVICES = SOURCES / "languages"
SPRING_START_S = 180.0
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


def java(site: Site) -> Command:
    jackson = (installed("spring") / "lib").glob("jackson-*.jar")
    classpath = ("-classpath", ":".join([".", *map(str, jackson)]))
    (site.folder / "Registry.java").write_text(block_with("java", "/route/", PAGE))
    sources = (SERVICES / "Shop.java", "Registry.java")
    site.run("javac", *classpath, "-d", ".", *sources).assert_succeeds()
    return "java", "-XX:TieredStopAtLevel=1", *classpath, "Shop"


def java_trust_options(site: Site, shell: Shell) -> str:
    script = replaced(block_with("bash", "keytool", SPRING), {"ca.pem": site.ca_file})
    return shell.run(script + 'echo "$JAVA_TOOL_OPTIONS"').strip()


def dotnet(site: Site) -> Command:
    program = installed("dotnet") / "lib" / "dotnet" / "dotnet"
    command = ("env", f"HOME={site.folder}", *DOTNET_SETTINGS, program)
    project = shutil.copytree(SERVICES, site.folder / "project")
    (project / "Registry.cs").write_text(block_with("csharp", "/route/", PAGE))
    options = ("--disable-build-servers", "--output", "built")
    site.run(*command, "build", project, *options).assert_succeeds()
    return *command, "built/shop.dll"


def expect_status_and_latency(site: Site, uses: Uses) -> None:
    shop = site.shop()
    shop.status, shop.delay_s = 404, 0.05
    body = {"name": "shop", "host": LOOPBACK, "port": shop.port, "version": "v2"}
    site.ask("POST", "/register", body)

    def counted() -> Any:
        uses()
        versions = site.ask("GET", "/services/shop/traffic")["versions"]
        return next((one for one in versions if one["client_errors"]), None)

    shown = wait_for(counted, "reports with the status")
    assert (shown["version"], shown["errors"]) == ("v2", 0)
    assert 40 < shown["p95_ms"] < 15_000
    shop.status, shop.delay_s = 200, 0.0


@pytest.mark.parametrize("is_secured", [True, False])
@pytest.mark.parametrize(
    ("language", "ca_setting"),
    [
        (node, "NODE_EXTRA_CA_CERTS"),
        (go, "SSL_CERT_FILE"),
        (java, "JAVA_TOOL_OPTIONS"),
        (dotnet, "SSL_CERT_FILE"),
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
        if language is java:
            settings[ca_setting] = java_trust_options(site, Shell(site.folder))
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

    expect_status_and_latency(site, uses)

    site.lose_replica(signal.SIGSTOP)
    assert 0 not in uses()
    routes = [{"subset": {"tags": ["canary"]}}]
    site.ask("PUT", "/services/shop/policy", {"routes": routes})
    wait_until(lambda: uses() == {canary}, "the route")

    program.process.terminate()
    assert program.process.wait(END_S) in (0, 128 + signal.SIGTERM)
    site.expect_deregistered(own)


def test_the_spring_project_is_the_one_that_the_tests_build() -> None:
    pom = re.sub(
        r"(?s)\n  <build>.*</build>\n", "", block_with("xml", "eureka", SPRING)
    )
    program = block_with("java", "@SpringBootApplication", SPRING)

    assert pom == (SOURCES / "eureka" / "spring" / "pom.xml").read_text()
    assert program == (SOURCES / "spring" / "Shop.java").read_text()


@pytest.mark.parametrize("is_secured", [True, False])
def test_spring_registers_and_calls_by_name(site: Site, is_secured: bool) -> None:
    built = installed("eureka-spring")
    configuration = block_with("yaml", "defaultZone", SPRING)
    settings = {}
    if is_secured:
        token = site.start(Right.REGISTER, Right.DISCOVER, with_tls=True)
        (site.folder / "shop.token").write_text(f"{token}\n")
        hosts = {
            f"host{number}:8100": url.removeprefix("https://")
            for number, url in enumerate(site.cluster.urls, 1)
        }
        script = replaced(block_with("bash", "EUREKA_URLS", SPRING), hosts)
        shell = Shell(site.folder)
        settings["EUREKA_URLS"] = shell.run(script + "printenv EUREKA_URLS").strip()
        settings["JAVA_TOOL_OPTIONS"] = java_trust_options(site, shell)
    else:
        site.start()
    shown = (f"http://localhost:{port}" for port in (8100, 8110, 8120))
    urls = dict(zip(shown, site.cluster.urls, strict=True))
    (site.folder / "application.yaml").write_text(replaced(configuration, urls))
    own, other = site.ports.take(), site.registered_shop().port
    options = {"server.port": str(own), "eureka.instance.ip-address": LOOPBACK}

    site.run(*spring_command(built, "example.Shop", site.folder, options), **settings)

    wait_until(lambda: own in site.listed(), "its start", deadline_s=SPRING_START_S)
    site.expect(answering(own, "/call"), {own, other})
