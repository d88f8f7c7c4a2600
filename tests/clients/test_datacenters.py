"""Two linked clusters, with real callers in the east."""

import statistics
import subprocess
import time

import orjson
import pytest
import yaml

from bench.launchers.deadlines import expect_within
from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import spring_command
from bench.launchers.waiting import at_best_s, wait_until
from registry.client import Registry, RegistryError
from tests.clients.datacenters import (
    DNS_PORT,
    ONE_WAY_MS,
    OWN_HOSTS,
    cut_between,
    linked_datacenters,
)
from tests.clients.running import SPRING_START_S, installed, on_path
from tests.clients.site import CALLS, PAGE, answering
from tests.clients.traefik import OFFLINE, default_certificate
from tests.support.pages import Shell, block_with, replaced

pytestmark = [pytest.mark.clients, pytest.mark.realtime, pytest.mark.heavy]

CUT_S = 300.0
# The namespace is the test's own, so these ports are free.
TRAEFIK_PORT, SPRING_PORT = 8080, 8081


@pytest.fixture
def sides(tmp_path, monkeypatch):
    with linked_datacenters(tmp_path, monkeypatch) as sides:
        yield sides


def by_library(east, monkeypatch):
    for name, value in east.settings_of("caller").items():
        monkeypatch.setenv(name, value)
    registry = east.stack.enter_context(Registry())

    def call():
        try:
            with registry.call("shop") as instance:
                return instance.port
        except RegistryError:
            return 0

    return lambda: {call() for _ in range(CALLS)}


def dig(name, kind):
    server = (f"@{OWN_HOSTS['a']}", "-p", str(DNS_PORT))
    command = (on_path("dig"), "+short", *server, name, kind)
    return subprocess.check_output(command, text=True, timeout=60.0).splitlines()


def by_dig(name="shop.service.consul"):
    return lambda: {int(line.split()[2]) for line in dig(name, "SRV")}


def by_traefik(east):
    ours = {
        ":8080": f"{LOOPBACK}:{TRAEFIK_PORT}",
        "localhost:8100": f"localhost:{east.ports[0]}",
        "TOKEN": east.token("caller"),
    }
    settings = yaml.safe_load(replaced(block_with("yaml", "consulCatalog", PAGE), ours))
    endpoint = settings["providers"]["consulCatalog"]["endpoint"]
    endpoint |= {"scheme": "https", "tls": {"ca": str(east.ca_file)}}
    (folder := east.folder / "traefik").mkdir()
    settings["providers"]["file"] = default_certificate(folder)
    (file := folder / "traefik.yaml").write_text(yaml.safe_dump(settings | OFFLINE))
    east.run(installed("conda") / "bin" / "traefik", f"--configFile={file}")
    return answering(TRAEFIK_PORT, "/", {"Host": "shop.example.com"})


def by_spring(east):
    ours = {"http://localhost": f"https://eureka:{east.token('caller')}@localhost"}
    for shown, port in zip((8100, 8110, 8120), east.ports, strict=True):
        ours[f"localhost:{shown}"] = f"localhost:{port}"
    file = east.folder / "spring.yaml"
    shown = block_with("yaml", "defaultZone", "docs/guides/spring.md")
    file.write_text(replaced(shown, ours))
    settings = {
        "spring.config.location": str(file),
        "spring.application.name": "front",
        "server.port": str(SPRING_PORT),
        "eureka.instance.ip-address": LOOPBACK,
    }
    script = block_with("bash", "keytool", "docs/guides/spring.md")
    trust = Shell(east.folder).run(script + 'echo "$JAVA_TOOL_OPTIONS"').strip()
    spring = installed("eureka-spring")
    command = spring_command(spring, "example.Shop", east.folder, settings)
    east.run(*command, JAVA_TOOL_OPTIONS=trust)
    return answering(SPRING_PORT, "/call")


def by_envoy(east):
    envoy = east.envoy()
    east.stack.callback(envoy.kill)
    return answering(int(envoy.url.rpartition(":")[2]), "/", {"Host": "shop"})


def test_callers_reach_the_west_without_a_change_and_come_back(
    sides, monkeypatch, tell
):
    east, west = sides
    tags = orjson.loads(block_with("bash", "traefik.", PAGE).split("'")[1])["tags"]
    here, there = ([side.shop(tags) for _ in range(2)] for side in sides)
    callers = {
        "the library": by_library(east, monkeypatch),
        "dig": by_dig(),
        "Traefik": by_traefik(east),
        "Envoy": by_envoy(east),
        "Spring": by_spring(east),
    }

    def expect(shops, what):
        began_s, ports = time.monotonic(), {shop.port for shop in shops}
        for name, uses in callers.items():
            wait_until(
                lambda uses=uses: uses() == ports,
                f"{name} {what}",
                deadline_s=SPRING_START_S,
            )
            tell(f"{name} {what} after {time.monotonic() - began_s:.1f} s at most")

    def health():
        state = east.ask("GET", "/services/shop/state").json
        return state["health"], state.get("failed_over_to")

    expect(here, "calls the east")
    ports = {shop.port for shop in there}
    wait_until(lambda: by_dig("shop.service.west.consul")() == ports, "the copies")

    for shop in here:
        shop.shutdown()
        shop.server_close()
    expect(there, "calls the west")
    assert dig("shop.service.consul", "A") == [west.address]
    assert health() == ("degraded", "west")
    wait_until(
        lambda: {status for *_, status in west.instances("shop@east")} == {"unhealthy"},
        "the west has our instances, and not its own back",
    )

    expect([east.shop(tags)], "is back in the east")
    assert not health()[1]


def test_a_change_arrives_within_a_second(sides, tell):
    east, west = sides
    wait_until(lambda: _state_of_link(east) == "current", "the link is current")
    numbers = iter(range(1, 100))

    def measure_s():
        body = {"name": "shop", "host": "10.0.0.1", "port": next(numbers)}
        west.ask("POST", "/register", body)
        began_s = time.monotonic()
        wait_until(lambda: _is_copied(west, east), "the copy")
        return time.monotonic() - began_s

    took_s = at_best_s(measure_s, 1.0)
    tell(f"a change arrives after {took_s:.2f} s")
    assert took_s > ONE_WAY_MS / 1000 / 2
    expect_within(1.0, took_s, "the copy")


def test_a_cut_link_and_lost_leaders_harm_no_read(sides, tell):
    east, west = sides
    numbers = iter(range(1, 1_000))

    def add(side):
        port = next(numbers)
        body = {"name": "shop", "host": "10.0.0.1", "port": port, "ttl_seconds": 0}
        return side.ask("POST", "/register", body)["service_id"]

    def reads_s(seconds):
        """Read our own service and the copies on every replica; return the times."""
        times, end_s = [], time.monotonic() + seconds
        while time.monotonic() < end_s:
            for side in sides:
                for replica in (one for one in side.cluster if one.is_running):
                    for name in ("shop", f"shop@{side.other}"):
                        began_s = time.monotonic()
                        reply = side.ask("GET", f"/services/{name}", replica=replica)
                        times.append(time.monotonic() - began_s)
                        assert reply["instances"], (side.name, name)
            time.sleep(0.2)
        return times

    first = [[add(side) for _ in range(3)] for side in sides]
    wait_until(lambda: _is_copied(east, west) and _is_copied(west, east), "the copies")
    before = reads_s(10.0)

    with cut_between(east, west):
        during = reads_s(CUT_S / 3)
        for side in sides:
            side.kill_leader()
        during += reads_s(CUT_S / 3)
        for side, ids in zip(sides, first, strict=True):
            side.ask("DELETE", f"/deregister/{ids[0]}")
            side.ask("POST", f"/instances/{ids[1]}/drain")
            add(side)
        during += reads_s(CUT_S / 3)
        age_ms = east.ask("GET", "/services/shop@west").headers[
            "X-Registry-Link-Age-Ms"
        ]
        assert abs(int(age_ms) / 1000 - CUT_S) < 20
        assert _state_of_link(east) == "stale"

    healed_s = time.monotonic()
    wait_until(lambda: _is_copied(east, west) and _is_copied(west, east), "the copies")
    usual_ms, cut_ms = (1000 * statistics.median(one) for one in (before, during))
    tell(
        f"{len(during)} reads during the cut: median {cut_ms:.1f} ms (before:"
        f" {usual_ms:.1f} ms), longest {1000 * max(during):.0f} ms; the copies were"
        f" equal {time.monotonic() - healed_s:.1f} s after it"
    )
    expect_within(2 * usual_ms / 1000, cut_ms / 1000, "a read during the cut")
    wait_until(lambda: _state_of_link(east) == "current", "the link is current")


def _is_copied(source, target):
    return target.instances(f"shop@{source.name}") == source.instances("shop")


def _state_of_link(side):
    return next((one["state"] for one in side.ask("GET", "/syncs")["syncs"]), "")
