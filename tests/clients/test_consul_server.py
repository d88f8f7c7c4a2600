"""The same requests get the same results from a replica and from Consul's own server.

Consul copies its agent's state to its catalog a moment later, so reads are awaited.
"""

import random
import socket
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import dns.message
import dns.query
import httpx
import orjson
import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, ReservedPorts, reserved_port
from bench.launchers.programs import END_S
from bench.launchers.waiting import LOOK_EVERY_S, MAX_WAIT_S, wait_until
from registry.protocols.consul.durations import duration
from tests.clients.consul_server import start_consul
from tests.clients.running import installed

pytestmark = pytest.mark.clients

REGISTER = "agent/service/register"
PASSING, CRITICAL = "passing", "critical"
WITHIN_S = 15.0


class Pages(ThreadingHTTPServer):
    """Counts the probes of each path. The paths in ``failing`` get a 503."""

    def __init__(self) -> None:
        super().__init__((LOOPBACK, 0), _PagesHandler)
        self.port = self.server_address[1]
        self.probes: Counter[str] = Counter()
        self.failing: set[str] = set()

    def check(self, path: str, **more: object) -> dict[str, object]:
        url = f"http://{LOOPBACK}:{self.port}/{path}"
        return {"Name": path, "HTTP": url, "Interval": "1s", **more}


class _PagesHandler(BaseHTTPRequestHandler):
    server: Pages

    def do_GET(self) -> None:
        path = self.path[1:]
        self.server.probes[path] += 1
        self.send_response(503 if path in self.server.failing else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        pass


@dataclass
class Server:
    url: str
    dns_port: int
    program: Path
    pages: Pages

    def put(self, path: str, body: object = None) -> None:
        reply = ask(self.url, f"/v1/{path}", method="PUT", body=body)
        assert reply.status == 200, reply.body

    def get(self, path: str) -> Any:
        return orjson.loads(ask(self.url, f"/v1/{path}").body)

    def passing(self, name: str) -> list[str]:
        found = self.get(f"health/service/{name}?passing")
        return sorted(entry["Service"]["ID"] for entry in found)

    def node_checks(self, name: str) -> dict[str, str]:
        """Return the checks of a service's node, apart from Consul's gossip."""
        return {
            check["CheckID"]: check["Status"]
            for entry in self.get(f"health/service/{name}")
            for check in entry["Checks"]
            if not check["ServiceID"] and check["CheckID"] != "serfHealth"
        }

    def addresses(self, name: str, kind: str = "service") -> list[str]:
        query = dns.message.make_query(f"{name}.{kind}.consul", "A")
        answer = dns.query.udp(query, LOOPBACK, MAX_WAIT_S, self.dns_port)
        return [str(record) for records in answer.answer for record in records]

    def command(self, *words: str) -> str:
        settings = {"CONSUL_HTTP_ADDR": self.url}
        return subprocess.check_output(
            [self.program, *words], env=settings, text=True, timeout=END_S
        )

    def maint(self, *options: str) -> str:
        return self.command("maint", *options)

    def index(self, path: str) -> int:
        reply = httpx.get(f"{self.url}/v1/{path}", trust_env=False, timeout=END_S)
        return int(reply.headers["X-Consul-Index"])


@pytest.fixture(scope="module", params=["registry", "agent_per_machine", "consul"])
def server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Server]:
    program = installed("conda") / "bin" / "consul"
    assert program.exists(), "run `make install-clients` again"
    folder, ports = tmp_path_factory.mktemp(request.param), ReservedPorts()
    with ExitStack() as stack:
        stack.callback(ports.close)
        pages, dns_port = stack.enter_context(Pages()), ports.take_with_udp()
        threading.Thread(target=pages.serve_forever, args=(LOOK_EVERY_S,)).start()
        stack.callback(pages.shutdown)
        if request.param == "consul":
            url = start_consul(program, folder, ports, dns_port, stack)
        else:
            settings = {"SERVICE_REGISTRY_DNS_BIND": f"{LOOPBACK}:{dns_port}"}
            if request.param == "agent_per_machine":
                settings["SERVICE_REGISTRY_CONSUL_AGENT_PER_MACHINE"] = "true"
            cluster = process_cluster(folder, size=1, settings=lambda _: settings)
            url = stack.enter_context(cluster).leader().url
            is_set = ask(url, "/cluster")["consul_agent_per_machine"]
            assert is_set is (request.param == "agent_per_machine")
        yield Server(url, dns_port, program, pages)


def expect(look: Callable[[], object], wanted: object) -> None:
    end_s = time.monotonic() + WITHIN_S
    while (found := look()) != wanted and time.monotonic() < end_s:
        time.sleep(LOOK_EVERY_S)
    assert found == wanted


def test_the_role_whose_check_passes_is_found(server: Server) -> None:
    server.pages.failing.add("replica")
    for role in ("master", "replica"):
        check = server.pages.check(role)
        address = {"Address": LOOPBACK, "Port": 5432}
        server.put(
            REGISTER,
            {
                "Name": "pg",
                "ID": f"pg-{role}",
                "Tags": [role],
                "Check": check,
                **address,
            },
        )

    expect(lambda: server.passing("pg"), ["pg-master"])
    assert sorted(server.get("catalog/services")["pg"]) == ["master", "replica"]
    assert server.addresses("master.pg") == [LOOPBACK]
    assert server.addresses("replica.pg") == []


def test_targets_without_address_or_port_are_all_kept(server: Server) -> None:
    wanted = {f"target-{number}": {"n": str(number)} for number in range(100)}
    for own, meta in wanted.items():
        server.put(REGISTER, {"Name": "target", "ID": own, "Meta": meta})

    def found() -> object:
        listed = server.get("catalog/service/target")
        return {each["ServiceID"]: each["ServiceMeta"] for each in listed}

    expect(found, wanted)


def test_each_check_has_its_own_schedule_and_thresholds(server: Server) -> None:
    pages, patient = server.pages, {"FailuresBeforeCritical": 4}
    pages.failing.add("rising")
    slow = pages.check("slow", Interval="5m", Timeout="30s")

    def checks() -> dict[str, Any]:
        return {check["Name"]: check for check in server.get("agent/checks").values()}

    def have_results() -> bool:
        found = checks()
        is_up = found["falling"]["Status"] == found["closing"]["Status"] == PASSING
        return is_up and "503" in found["rising"]["Output"]

    with socket.create_server((LOOPBACK, reserved_port())) as listener:
        tcp = {"TCP": f"{LOOPBACK}:{listener.getsockname()[1]}", "Interval": "1s"}
        for name, own in {
            "paced": [pages.check("quick"), slow],
            "falling": [pages.check("falling", **patient), pages.check("beside")],
            "closing": [{"Name": "closing", **tcp, **patient}],
            "rising": [pages.check("rising", SuccessBeforePassing=4)],
        }.items():
            server.put(
                REGISTER,
                {"Name": name, "Address": LOOPBACK, "Port": pages.port, "Checks": own},
            )
        # Consul 1.7.3 applies no threshold to a check's very first result.
        wait_until(have_results, "the first results")
    pages.failing ^= {"falling", "rising"}
    pages.probes["falling"] = pages.probes["rising"] = pages.probes["beside"] = 0
    began_s = time.monotonic()
    awaited = {"falling": CRITICAL, "closing": CRITICAL, "rising": PASSING}
    # When each check changed, after how many of its probes, and of its neighbour's.
    changes: dict[str, tuple[float, int, int]] = {}

    def changed() -> object:
        for name, check in checks().items():
            if check["Status"] == awaited.get(name):
                probes = pages.probes[name], pages.probes["beside"]
                changes.setdefault(name, (time.monotonic() - began_s, *probes))
        return changes.keys()

    expect(changed, awaited.keys())
    # Four probes have three intervals between them. A busy machine may look late.
    assert all(after_s > 2.5 for after_s, _, _ in changes.values()), changes
    assert all(beside <= 8 for _, _, beside in changes.values()), changes
    assert {changes["falling"][1], changes["rising"][1]} <= {4, 5}, changes
    assert pages.probes["quick"] >= 3
    assert pages.probes["slow"] <= 1


def test_a_node_is_a_record_with_checks_of_its_own(server: Server) -> None:
    node = {
        "ID": "40e4a748-2192-161a-0510-9bf59fe950b5",
        "Node": "db1",
        "Address": "192.0.2.5",
        "TaggedAddresses": {"wan": "192.0.2.6"},
    }
    server.put("catalog/register", {**node, "NodeMeta": {"rack": "7"}})
    skipping = {"Node": "db1", "Address": "192.0.2.9", "SkipNodeUpdate": True}
    disk = {"Name": "disk", "Status": CRITICAL}
    server.put("catalog/register", {**skipping, "Check": disk})
    server.put("catalog/register", {**skipping, "Service": {"Service": "db"}})

    (found,) = server.get("catalog/nodes?node-meta=rack:7")
    assert {key: found[key] for key in node} == node
    assert (server.passing("db"), server.node_checks("db")) == ([], {"disk": CRITICAL})

    server.put("catalog/deregister", {"Node": "db1", "CheckID": "disk"})
    assert server.passing("db") == ["db"]
    assert server.addresses("db") == ["192.0.2.5"]
    server.put("catalog/deregister", {"Node": "db1", "ServiceID": "db"})
    assert server.get("catalog/node/db1")["Services"] == {}
    server.put("catalog/deregister", {"Node": "db1"})
    assert server.get("catalog/node/db1") is None


def test_a_service_without_address_moves_with_its_node(server: Server) -> None:
    node = {"Node": "db2", "Address": "192.0.2.15"}
    for name, own in (("moving", {}), ("fixed", {"Address": node["Address"]})):
        server.put("catalog/register", {**node, "Service": {"Service": name, **own}})
    server.put("catalog/register", {**node, "Address": "192.0.2.16"})

    assert server.addresses("moving") == ["192.0.2.16"]
    assert server.addresses("fixed") == ["192.0.2.15"]


def test_checks_of_the_agents_machine_decide_for_its_services(server: Server) -> None:
    server.put(REGISTER, {"Name": "guest", "Address": "192.0.2.7", "Port": 80})
    tcp = {"TCP": f"{LOOPBACK}:{server.pages.port}", "Interval": "1s"}
    checks = {"memory": {"TTL": "1m"}, "page": server.pages.check("page"), "port": tcp}
    for name, check in checks.items():
        server.put("agent/check/register", {"Name": name, **check})

    wanted = {"memory": CRITICAL, "page": PASSING, "port": PASSING}
    expect(lambda: server.node_checks("guest"), wanted)
    assert server.passing("guest") == []
    server.put("agent/check/pass/memory")
    expect(lambda: server.passing("guest"), ["guest"])

    for name in checks:
        server.put(f"agent/check/deregister/{name}")
    expect(lambda: server.node_checks("guest"), {})


def test_consul_maint_takes_the_machine_off_the_lists(server: Server) -> None:
    server.put(
        REGISTER, {"Name": "shop", "ID": "early", "Address": "192.0.2.7", "Port": 80}
    )
    server.maint("-enable", "-reason=new kernel")
    server.put(
        REGISTER, {"Name": "shop", "ID": "late", "Address": "192.0.2.8", "Port": 80}
    )

    expect(lambda: len(server.get("health/service/shop")), 2)
    expect(lambda: server.node_checks("shop"), {"_node_maintenance": CRITICAL})
    assert (server.passing("shop"), server.addresses("shop")) == ([], [])
    lines = server.maint().splitlines()
    assert (lines[0], lines[2]) == ("Node:", "  Reason: new kernel")

    server.maint("-disable")
    expect(lambda: server.passing("shop"), ["early", "late"])
    assert server.maint() == ""


def test_consul_leave_ends_the_maintenance_after_the_last_instance(
    tmp_path: Path,
) -> None:
    program = installed("conda") / "bin" / "consul"
    with process_cluster(tmp_path, size=1) as cluster, Pages() as pages:
        server = Server(cluster.leader().url, 0, program, pages)
        server.put(REGISTER, {"Name": "shop", "ID": "old", "Port": 80})
        server.put(REGISTER, {"Name": "shop", "ID": "last", "Address": "192.0.2.7"})
        server.maint("-enable")

        assert server.command("leave") == "Graceful leave complete\n"
        assert server.passing("shop") == []
        server.command("services", "deregister", "-id=last")
        expect(server.maint, "")

        server.put(REGISTER, {"Name": "shop", "ID": "new", "Port": 80})
        assert server.passing("shop") == ["new"]
        server.command("force-leave", LOOPBACK)
        assert server.passing("shop") == []


def test_the_command_line_registers_lists_and_deregisters(
    server: Server, tmp_path: Path
) -> None:
    file = tmp_path / "cli.hcl"
    file.write_text('service { name = "cli", id = "filed", port = 81, tags = ["a"] }')
    server.command("services", "register", str(file))
    server.command("services", "register", "-name=cli", "-port=82", "-tag=b")
    expect(lambda: server.passing("cli"), ["cli", "filed"])

    names = server.command("catalog", "services", "-tags").splitlines()
    assert ["cli", "a,b"] in map(str.split, names)
    _, line, *_ = server.command("catalog", "nodes", "-service=cli").splitlines()
    assert "cli" in server.command("catalog", "services", f"-node={line.split()[0]}")
    assert server.command("catalog", "datacenters") == "dc1\n"
    assert "alive" in server.command("members")
    assert "leader = true" in server.command("info")
    watched = server.command("watch", "-type=service", "-service=cli", "-tag=a")
    assert [one["Service"]["ID"] for one in orjson.loads(watched)] == ["filed"]
    assert orjson.loads(server.command("watch", "-type=event")) == []
    assert orjson.loads(server.command("watch", "-type=key", "-key=a")) is None

    server.maint("-enable", "-service=cli")
    expect(lambda: server.passing("cli"), ["filed"])
    server.command("services", "deregister", str(file))
    server.command("services", "deregister", "-id=cli")
    expect(lambda: server.get("health/service/cli"), [])


def test_the_agents_node_is_in_the_catalog(server: Server) -> None:
    server.put(REGISTER, {"Name": "local", "Port": 80})
    own = server.get("agent/self")
    name = own["Config"]["NodeName"]

    for path in ("node", "node-services"):
        node = server.get(f"catalog/{path}/{name}")["Node"]
        assert (node["ID"], node["Address"]) == (own["Config"]["NodeID"], LOOPBACK)
    expect(lambda: "local" in server.get(f"catalog/node/{name}")["Services"], True)
    assert {check["Node"] for check in server.get(f"health/node/{name}")} == {name}
    assert [one["Node"] for one in server.get("catalog/nodes")].count(name) == 1
    assert own["Stats"]["consul"]["leader_addr"] == server.get("status/leader")
    expect(lambda: server.addresses(name, "node"), [LOOPBACK])


def test_a_name_stands_for_all_its_spellings(server: Server) -> None:
    server.put(REGISTER, {"Name": "orders", "ID": "lower", "Port": 80})
    server.put(REGISTER, {"Name": "Orders", "ID": "upper", "Port": 81})

    expect(lambda: server.passing("Orders"), ["lower", "upper"])
    assert server.passing("orders") == ["lower", "upper"]


def test_the_index_of_all_services_follows_their_instances(server: Server) -> None:
    def ports() -> list[int]:
        return sorted(one["ServicePort"] for one in server.get("catalog/service/admin"))

    indexes = []
    for path, body, wanted in (
        ("register", {"Name": "admin", "Port": 1}, [1]),
        ("register", {"Name": "admin", "ID": "second", "Port": 2}, [1, 2]),
        ("register", {"Name": "admin", "ID": "second", "Port": 3}, [1, 3]),
        ("deregister/second", None, [1]),
    ):
        server.put(f"agent/service/{path}", body)
        expect(ports, wanted)
        indexes.append(server.index("catalog/services"))

    assert indexes == sorted(set(indexes))


def test_a_service_is_read_by_an_id_with_slashes(server: Server) -> None:
    server.put(REGISTER, {"Name": "slashed", "ID": "team/a/1", "Port": 80})

    assert server.get("agent/service/team/a/1")["Port"] == 80
    assert server.get("agent/health/service/id/team/a/1")["Service"]["Port"] == 80


def test_a_service_is_removed_from_the_node_that_shows_it(server: Server) -> None:
    name = server.get("agent/self")["Config"]["NodeName"]
    server.put(REGISTER, {"Name": "stale", "Port": 83})
    expect(lambda: "stale" in server.get(f"catalog/node/{name}")["Services"], True)

    server.put("catalog/deregister", {"Node": name, "ServiceID": "stale"})

    assert server.get("catalog/service/stale") == []


def test_definitions_come_back_with_durations_as_go_writes_them(server: Server) -> None:
    chance = random.Random(0)
    sent = [chance.randint(1, 9999) * 10 ** chance.randrange(12) for _ in range(100)]
    shown = {"90s": "1m30s", "0.5s": "500ms", "60m": "1h0m0s", "1500ns": "1.5\u00b5s"}
    # The run against Consul proves that our function writes the same texts as Go.
    shown |= {f"{ns}ns": duration(ns / 1e9) for ns in sent}
    entry = {"Node": "timed", "Address": "192.0.2.9", "Service": {"Service": "timed"}}
    server.put("catalog/register", entry)
    for text, wanted in shown.items():
        definition = {"TCP": "db:1", "Interval": text}
        check = {"CheckID": "t", "ServiceID": "timed", "Definition": definition}
        server.put("catalog/register", entry | {"Check": check})
        (found,) = server.get("health/checks/timed")
        assert found["Definition"] == definition | {"Interval": wanted}
    server.put("catalog/register", entry | {"Checks": []})
    assert len(server.get("health/checks/timed")) == 1
    server.put("catalog/deregister", {"Node": "timed"})


def test_a_sessions_ttl_comes_back_as_it_was_sent(server: Server) -> None:
    server.put("session/create", {"Name": "timed", "TTL": "90s", "LockDelay": "1s"})
    (found,) = [one for one in server.get("session/list") if one["Name"] == "timed"]
    assert (found["TTL"], found["LockDelay"]) == ("90s", 10**9)
    server.put(f"session/destroy/{found['ID']}")
