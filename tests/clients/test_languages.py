"""The guides for Spring, and for callers in other languages."""

import re
import shlex
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import spring_command
from bench.launchers.releases import RELEASES
from bench.launchers.waiting import wait_until
from registry.http.access import token_file
from registry.http.access.grants import Permission
from tests.clients.running import SOURCES, installed, on_path
from tests.clients.site import Shop, Site, answering
from tests.support.pages import TOP, Shell, block_with, replaced

pytestmark = pytest.mark.clients

PAGE = "docs/guides/languages.md"
SPRING = "docs/guides/spring.md"
PROXY = "SERVICE_REGISTRY_PROXY"
SPRING_START_S = 180.0
DOTNET_BUILD_S = 180.0
DOTNET_SETTINGS = (
    "DOTNET_CLI_TELEMETRY_OPTOUT=1",
    "DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE=true",
    "DOTNET_GENERATE_ASPNET_CERTIFICATE=false",
    "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1",
    "DOTNET_EnableDiagnostics=0",
)
USES_THE_FUNCTION = """
const { call } = require("./registry.js");
require("node:http").createServer((_, out) => call("shop", "/").then(
  async (answer) => out.end(await answer.text()),
  () => out.writeHead(500).end(),
)).listen(process.argv[1], "127.0.0.1");
"""

Command = tuple[str | Path, ...]


def rust(site: Site) -> Command:
    return (installed("languages-rust") / "caller",)


def go(site: Site) -> Command:
    return (installed("languages-go") / "caller",)


def node(site: Site) -> Command:
    (site.folder / "checkout.mjs").write_text(block_with("js", PROXY, PAGE))
    return on_path("node"), "checkout.mjs"


def java(site: Site) -> Command:
    (site.folder / "Checkout.java").write_text(block_with("java", PROXY, PAGE))
    return on_path("java"), "-XX:TieredStopAtLevel=1", "Checkout.java"


def dotnet(site: Site) -> Command:
    program = installed("dotnet") / "lib" / "dotnet" / "dotnet"
    command = ("env", f"HOME={site.folder}", *DOTNET_SETTINGS, program)
    shutil.copy(SOURCES / "languages" / "caller.csproj", site.folder)
    (site.folder / "Caller.cs").write_text(block_with("csharp", PROXY, PAGE))
    options = ("--disable-build-servers", "--output", "built")
    build = site.run(*command, "build", *options)
    assert build.process.wait(DOTNET_BUILD_S) == 0, build.output
    return *command, "built/caller.dll"


def java_trust_options(site: Site, shell: Shell) -> str:
    script = replaced(block_with("bash", "keytool", SPRING), {"ca.pem": site.ca_file})
    return shell.run(script + 'echo "$JAVA_TOOL_OPTIONS"').strip()


def start_secured(site: Site) -> dict[str, str]:
    """Start replicas with tokens and TLS, and return the settings of `checkout`."""
    token, digest = token_file.mint()
    rights = {Permission.REGISTER: ["checkout"], Permission.DISCOVER: ["shop"]}
    entry = token_file.entry("team", rights, admin=False) % digest
    site.start(with_tls=True, entries=entry)
    (site.folder / "token").write_text(f"{token}\n")
    return {
        "SERVICE_REGISTRY_URL": site.urls,
        "SERVICE_REGISTRY_TOKEN_FILE": "token",
        "SERVICE_REGISTRY_CA_FILE": site.ca_file,
    }


def routed_shop(site: Site) -> Shop:
    """Start two instances, and return the one that the policy gives all calls."""
    site.registered_shop()
    shop = site.registered_shop(["canary"])
    shop.delay_s = 0.05
    routes = [{"subset": {"tags": ["canary"]}}]
    site.ask("PUT", "/services/shop/policy", {"routes": routes})
    wait_until(lambda: len(site.listed()) == 2, "the first checks")
    return shop


def expect_checkout_on_the_map(site: Site) -> None:
    def edges_with_figures() -> list[Any]:
        edges = site.ask("GET", "/dependencies")["dependencies"]
        return [edge for edge in edges if edge["caller"]["traffic"]]

    wait_until(lambda: bool(edges_with_figures()), "figures on the map")
    (edge,) = edges_with_figures()
    caller = edge["caller"]
    assert (caller["name"], edge["service_name"]) == ("checkout", "shop")
    assert caller["traffic"]["calls_per_second"] > 0
    assert caller["traffic"]["error_ratio"] == 0
    assert caller["traffic"]["p95_ms"] > 40


@pytest.mark.gate
@pytest.mark.parametrize("language", ["rust", "go", "js", "java", "csharp"])
def test_each_caller_has_at_most_ten_lines(language: str) -> None:
    assert len(block_with(language, PROXY, PAGE).splitlines()) <= 10


@pytest.mark.parametrize("language", [rust, go, node, java, dotnet])
def test_a_caller_under_run_follows_the_policy_and_appears_on_the_map(
    site: Site, language: Callable[[Site], Command]
) -> None:
    ours = {
        "./checkout": shlex.join(map(str, language(site))),
        "9000": f"{site.ports.take()} --host {LOOPBACK}",
    }
    script = replaced(block_with("bash", "./checkout", PAGE), ours)
    settings = start_secured(site)
    shop = routed_shop(site)

    assert Shell(site.folder).run(script, **settings).strip() == shop.name
    expect_checkout_on_the_map(site)


def test_curl_follows_the_policy_and_appears_on_the_map(site: Site) -> None:
    settings, shell = start_secured(site), Shell(site.folder)
    shop, port = routed_shop(site), site.ports.take()
    ours = {
        ",".join(f"http://localhost:{n}" for n in (8100, 8110, 8120)): site.urls,
        "registry proxy": f"exec registry proxy --listen {LOOPBACK}:{port}",
    }
    proxy = replaced(block_with("bash", "registry proxy", PAGE), ours)
    site.run("bash", "-c", proxy, **shell.environment(**settings))
    curl = replaced(block_with("bash", "curl", PAGE), {"8180": str(port)})

    def answer() -> str:
        return shell.run(f"{curl.strip()} || true")

    wait_until(lambda: bool(answer()), "the proxy")
    assert [answer(), answer()] == [shop.name, shop.name]
    expect_checkout_on_the_map(site)


def test_a_function_copied_from_the_manual_of_0_4_still_picks_and_reports(
    site: Site,
) -> None:
    page = subprocess.check_output(
        ["git", "show", f"{RELEASES['0.4.0']}:{PAGE}"], cwd=TOP, text=True
    )
    (function,) = re.findall(r"(?s)```js\n(.*?)```", page)
    (site.folder / "registry.js").write_text(function)
    settings = start_secured(site) | {"NODE_EXTRA_CA_CERTS": site.ca_file}
    own, first, late = site.ports.take(), site.registered_shop(), site.ports.take()
    site.run(on_path("node"), "--eval", USES_THE_FUNCTION, str(own), **settings)
    uses = answering(own, "/")
    site.expect(uses, {first.port})

    def calls_leave_a_breaker_open() -> bool:
        uses()
        return bool(site.ask("GET", "/breakers")["breakers"])

    # Its reports open a breaker, and its trial calls close it again.
    breaker = {"open_ms": 500, "consecutive_errors": 2, "half_open_successes": 1}
    site.ask("PUT", "/services/shop/policy", {"breaker": breaker})
    site.ask("POST", "/register", {"name": "shop", "host": LOOPBACK, "port": late})
    wait_until(calls_leave_a_breaker_open, "an open breaker")
    site.shop(late)
    wait_until(lambda: not calls_leave_a_breaker_open(), "a closed breaker")
    site.expect(uses, {first.port, late})


def test_the_spring_project_is_the_one_that_the_tests_build() -> None:
    pom = re.sub(
        r"(?s)\n  <build>.*</build>\n", "", block_with("xml", "eureka", SPRING)
    )

    assert pom == (SOURCES / "eureka" / "spring" / "pom.xml").read_text()


@pytest.mark.parametrize("is_secured", [True, False])
def test_spring_registers_and_calls_by_name(site: Site, is_secured: bool) -> None:
    built = installed("eureka-spring")
    configuration = block_with("yaml", "defaultZone", SPRING)
    settings = {}
    if is_secured:
        token = site.start(Permission.REGISTER, Permission.DISCOVER, with_tls=True)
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
