"""The checks of `POST /register` on a real replica."""

import json
import threading
import time
from collections import Counter
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import dns.message
import dns.query
import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.deadlines import expect_within
from bench.launchers.http import TIMEOUT_S, ask
from bench.launchers.ports import LOOPBACK, reserved_port, until_exit
from bench.launchers.waiting import wait_for, wait_until
from tests.support.processes.duties import register

pytestmark = pytest.mark.e2e

FORBIDDEN = "127.0.0.9"


class Pages(BaseHTTPRequestHandler):
    server: Service

    def do_GET(self) -> None:
        self.server.asked[self.path] += 1
        self.send_response(503 if self.path in self.server.failing else 200)
        self.end_headers()
        self.wfile.write(b'{"db": "pool exhausted"}')

    def log_message(self, *_: object) -> None:
        pass


class Service(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__((LOOPBACK, 0), Pages)
        self.failing: set[str] = set()
        self.asked: Counter[str] = Counter()


class Replica:
    def __init__(self, url: str, dns_port: int) -> None:
        self.url, self.dns_port = url, dns_port

    def listed(self, query: str) -> Any:
        return ask(self.url, f"/services/{query}")["instances"]

    def records(self, name: str) -> int:
        query = dns.message.make_query(f"{name}.service.consul", "SRV")
        answer = dns.query.udp(query, LOOPBACK, TIMEOUT_S, self.dns_port)
        return sum(map(len, answer.answer))

    def endpoints(self, cluster: str) -> list[str]:
        body = {"node": {"id": "gateway"}, "resource_names": [cluster]}
        path = "/v3/discovery:endpoints"
        found: Any = ask(self.url, path, method="POST", body=body)["resources"]
        return [
            one["health_status"]
            for zone in found[0].get("endpoints", ())
            for one in zone["lb_endpoints"]
        ]

    def picked(self, query: str) -> object:
        found: Any = ask(self.url, f"/route/{query}").json.get("instance", {})
        return found.get("service_id")


@pytest.fixture
def service() -> Iterator[Service]:
    with Service() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def replica(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Replica]:
    dns_port = until_exit.take_with_udp()
    settings = {
        "SERVICE_REGISTRY_DNS_BIND": f"{LOOPBACK}:{dns_port}",
        "SERVICE_REGISTRY_XDS_BIND": f"{LOOPBACK}:{reserved_port()}",
        "SERVICE_REGISTRY_EXCLUSIVE_ADDRESS": "replace",
        "HEALTH_CHECK_DENY": FORBIDDEN,
    }
    folder = tmp_path_factory.mktemp("replica")
    with process_cluster(folder, size=1, settings=lambda _: settings) as one:
        yield Replica(one.urls[0], dns_port)


def _check(path: str, interval_s: float = 0.2) -> dict[str, object]:
    return {"path": path, "interval_seconds": interval_s, "failures": 1}


def test_role_whose_check_passes_is_found(replica: Replica, service: Service) -> None:
    routes = [{"match": {"role": "master"}, "subset": {"tags": ["master"]}}]
    policy = {"routes": routes}
    assert (
        ask(replica.url, "/services/pg/policy", method="PUT", body=policy).status < 300
    )
    for role in ("master", "replica"):
        checks = [_check(f"/{role}") | {"timeout_seconds": 5}]
        register(
            replica.url,
            "pg",
            LOOPBACK,
            service.server_port,
            service_id=role,
            tags=[role],
            separate=True,
            checks=checks,
        )

    def found() -> tuple[object, ...]:
        return (
            [one["service_id"] for one in replica.listed("pg?status=all")],
            [replica.records(name) for name in ("pg", "master.pg", "replica.pg")],
            [replica.endpoints(name).count("HEALTHY") for name in ("pg", "pg/0")],
            [
                replica.picked(query)
                for query in ("pg?attr.role=master", "pg?tag=replica")
            ],
        )

    both = (["replica"], [1, 1, 1], [1, 1], ["master", "replica"])
    wait_until(lambda: found() == both, "both roles")
    service.failing = {"/replica"}
    master = (["master"], [1, 1, 0], [1, 1], ["master", None])
    wait_until(lambda: found() == master, "the master alone")
    service.failing = {"/master"}
    wait_until(lambda: found()[:2] == (["replica"], [1, 0, 1]), "the replica alone")


def test_check_of_a_forbidden_network_is_refused(replica: Replica) -> None:
    checks = [{"kind": "tcp", "host": FORBIDDEN}]
    body = {"name": "far", "host": LOOPBACK, "port": reserved_port(), "checks": checks}

    assert (
        ask(replica.url, "/register", method="POST", body=body)["code"]
        == "address_denied"
    )


def test_each_check_has_its_own_interval(replica: Replica, service: Service) -> None:
    slow = _check("/slow", 300) | {"timeout_seconds": 30}
    checks = [_check("/quick", 0.1), slow]
    register(
        replica.url,
        "shop",
        LOOPBACK,
        service.server_port,
        checks=checks,
        initial_status="starting",
    )

    wait_until(lambda: service.asked["/quick"] >= 15, "the quick check")
    assert service.asked["/slow"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("field", ["check", "checks"])
@pytest.mark.realtime
def test_long_failure_keeps_its_cause_and_ends_within_two_intervals(
    replica: Replica, service: Service, field: str
) -> None:
    # The lease is that of the check: 2 intervals, 2 time-outs and 3 s.
    lease_s, interval_s = 6.0, 1.0
    check = _check("/health", interval_s) | {"timeout_seconds": 0.5}
    service.failing = {"/health"}
    sent = {field: check if field == "check" else [check]}
    register(
        replica.url,
        field,
        LOOPBACK,
        service.server_port,
        ttl_seconds=1,
        service_id=field,
        **sent,
    )

    def state() -> tuple[str, str, str] | None:
        [one] = replica.listed(f"{field}?status=all")
        return (one["status"], one["cause"], one["since"])

    failed = wait_for(lambda: s if "503" in (s := state())[1] else None, "the failure")
    # By then the probes of an expired instance used to be 4 s apart.
    many = service.asked["/health"] + lease_s + 5
    wait_until(lambda: service.asked["/health"] >= many, "the end of the lease")
    assert state() == failed

    asked, began_s = service.asked["/health"], time.monotonic()
    service.failing = set()
    wait_until(lambda: bool(replica.listed(field)), "its return")
    assert service.asked["/health"] - asked <= 2
    expect_within(
        2 * interval_s + 1, time.monotonic() - began_s, "the change of status"
    )
    assert "exhausted" not in json.dumps(ask(replica.url, "/history").json)


def test_passing_check_does_not_revive_a_replaced_service(
    replica: Replica, service: Service
) -> None:
    register(
        replica.url,
        "old",
        LOOPBACK,
        service.server_port,
        service_id="old",
        check=_check("/old"),
    )
    register(replica.url, "new", LOOPBACK, service.server_port, check=_check("/new"))
    wait_until(lambda: service.asked["/new"] >= 10, "the checks of the new one")
    assert replica.listed("old?status=all") == []

    assert ask(replica.url, "/heartbeat/old", method="POST").status == 200
    assert len(replica.listed("old") + replica.listed("new")) == 2
