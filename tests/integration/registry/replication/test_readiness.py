"""The table I10 over HTTP, row by row, and what operators look at."""

import pytest

from registry.state.catalog.commands import SCHEMA
from tests.support.api.harness import running


async def test_row_1_before_it_has_caught_up() -> None:
    async with running(request_deadline_s=0.05) as harness:
        await harness.register()
        harness.consensus.not_caught_up("b, c to found the cluster")
        health = await harness.get("/health")
        ready = await harness.get("/ready")
        read = await harness.get("/services/web")
        stale = await harness.get("/services/web?stale=true")
        write = await harness.register()
        consistent = await harness.get("/services/web?consistent=true")
        metrics = await harness.get("/metrics")

    assert health.status == 200
    assert health.json == {
        "status": "starting",
        "registered_services": None,
        "healthy_services": None,
    }
    assert (ready.status, ready.code) == (503, "not_caught_up")
    assert "b, c to found the cluster" in str(ready.json["detail"])
    assert (read.status, read.code) == (503, "not_caught_up")
    assert (stale.status, stale.headers["X-Registry-Stale"]) == (200, "true")
    assert stale.json["instances"] != []
    assert (write.status, write.code) == (503, "no_leader")
    assert (consistent.status, consistent.code) == (503, "no_leader")
    assert b"\nregistry_services_total " not in metrics.body


async def test_row_2_leader_in_contact() -> None:
    async with running() as harness:
        await harness.register()
        health = await harness.get("/health")
        ready = await harness.get("/ready?leader=1")
        consistent = await harness.get("/services/web?consistent=true")

    assert health.json == {
        "status": "healthy",
        "registered_services": 1,
        "healthy_services": 1,
    }
    assert ready.status == 200
    assert consistent.status == 200
    assert "X-Registry-Age-Ms" not in consistent.headers


async def test_row_3_leader_silent() -> None:
    async with running(request_deadline_s=0.05) as harness:
        await harness.register()
        harness.consensus.silent_leader(2.5)
        health = await harness.get("/health")
        ready = await harness.get("/ready")
        for_writes = await harness.get("/ready?leader=1")
        read = await harness.get("/services/web")
        everything = await harness.get("/services")
        consistent = await harness.get("/services/web?consistent=true")

    assert health.json["status"] == "healthy"
    assert health.json["degraded"] == ["leader_silent"]
    assert ready.status == 200
    assert (for_writes.status, for_writes.code) == (503, "no_leader")
    assert read.status == 200
    assert read.headers["X-Registry-Age-Ms"] == "2500"
    assert everything.headers["X-Registry-Age-Ms"] == "2500"
    assert consistent.status == 503


@pytest.mark.parametrize(
    "path",
    [
        "/services/web/history",
        "/history",
        "/instances/id-1",
        "/instances/id-2",
        "/why?q=web",
    ],
)
async def test_an_explanation_shows_the_age_of_its_data(path: str) -> None:
    async with running() as harness:
        await harness.register()
        await harness.register({"name": "web", "host": "10.0.0.2", "port": 80})
        await harness.request("DELETE", "/deregister/id-2")
        fresh = await harness.get(path)
        harness.consensus.silent_leader(2.5)
        old = await harness.get(path)
        harness.consensus.not_caught_up()
        stale = await harness.get(f"{path}{'&' if '?' in path else '?'}stale=true")

    assert [answer.status for answer in (fresh, old, stale)] == [200] * 3
    assert fresh.headers["X-Registry-Index"] == "3"
    assert "X-Registry-Age-Ms" not in fresh.headers
    assert old.headers["X-Registry-Age-Ms"] == "2500"
    assert stale.headers["X-Registry-Stale"] == "true"


async def test_the_latest_changes_name_their_services() -> None:
    async with running() as harness:
        await harness.register()
        await harness.register({"name": "shop", "host": "10.0.0.2", "port": 80})
        await harness.request("DELETE", "/deregister/id-1")
        latest = (await harness.get("/history?limit=2")).json["history"]
        of_web = (await harness.get("/history?service=web")).json["history"]
        refused = await harness.get("/history?limit=0")

    assert isinstance(latest, list)
    assert isinstance(of_web, list)
    assert [(line["service_name"], line["to"]) for line in latest] == [
        ("web", ""),
        ("shop", "healthy"),
    ]
    assert [line["to"] for line in of_web] == ["", "healthy"]
    assert refused.status == 400


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "code"),
    [("/route/new", "unknown_service"), ("/instances/new", "unknown_service_id")],
)
async def test_an_unknown_registration_has_the_age_of_the_answer(
    path: str, code: str
) -> None:
    async with running() as harness:
        fresh = await harness.get(path)
        harness.consensus.silent_leader(2.5)
        old = await harness.get(path)

    assert (fresh.status, fresh.code) == (old.status, old.code) == (404, code)
    assert "X-Registry-Age-Ms" not in fresh.headers
    assert old.headers["X-Registry-Age-Ms"] == "2500"


async def test_row_4_stopping() -> None:
    async with running() as harness:
        await harness.register()
        harness.consensus.stop()
        health = await harness.get("/health")
        ready = await harness.get("/ready")
        read = await harness.get("/services/web")
        write = await harness.register()

    assert (health.status, health.json["status"]) == (200, "stopping")
    assert (ready.status, ready.code) == (503, "stopping")
    assert read.status == 200
    assert (write.status, write.code) == (503, "stopping")


async def test_row_4_disk_failed() -> None:
    async with running() as harness:
        harness.consensus.degrade("disk_failed")
        health = await harness.get("/health")
        ready = await harness.get("/ready")
        read = await harness.get("/services/web")

    assert (health.status, health.json["status"]) == (503, "unhealthy")
    assert (ready.status, ready.code) == (503, "disk_failed")
    assert read.status == 200


@pytest.mark.parametrize(
    ("forwarded", "address"),
    [
        ("10.0.0.7, 10.0.0.1", "10.0.0.7"),
        ("[FD00::A]", "fd00::a"),
        ("10.0.0.7:5123", ""),
        ("unknown", ""),
    ],
)
async def test_cluster_tells_clients_behind_a_proxy_their_address(
    forwarded: str, address: str
) -> None:
    async with running() as harness:
        answer = await harness.get("/cluster", {"X-Forwarded-For": forwarded})

    assert answer.json["client_address"] == address


async def test_cluster_shows_the_members_as_this_replica_sees_them() -> None:
    async with running() as harness:
        await harness.register()
        document = (await harness.get("/cluster")).json

    members, findings = document.pop("members"), document.pop("findings")
    assert isinstance(findings, list)
    assert [(one["code"], one["node_id"]) for one in findings] == [
        ("unreachable", "c"),
        ("disk_low", "b"),
        ("slow_disk", "b"),
    ]
    assert document == {
        "node_id": "a",
        "role": "leader",
        "term": 3,
        "leader": "a",
        "index": 1,
        "cluster_id": "cafe",
        "epoch": 1,
        "caught_up": True,
        "contact_age_ms": 0,
        "degraded": [],
        "waiting_for": "",
        "waiting_code": "",
        "outdated_peers": [],
        "non_members": [],
        "is_read_replica": False,
        "feeder": "",
        "read_replicas": [],
        "version": "1.2.3",
        "schema": SCHEMA,
        "open": False,
        "time_ms": 1_700_000_000_000,
        "disk_free_bytes": 2**30,
        "disk_free_inodes": None,
        "sync_p99_ms": 1.2,
        "partly_reachable": [],
        "raft_security": ["certificate", "key"],
        "reasons": {},
        "consul_agent_per_machine": False,
        "written_schema": SCHEMA,
        "client_address": "127.0.0.1",
        "tokens": False,
        "datacenter": "dc1",
        "key_store": {
            "keys": 0,
            "max_keys": 500_000,
            "size_bytes": 0,
            "max_size_bytes": 512 * 2**20,
            "sessions": 0,
            "max_sessions": 100_000,
            "endless_sessions": 0,
        },
        "locks": {"held": 0, "delayed": 0, "max_locks": 20_000, "all_delayed": False},
    }
    assert isinstance(members, list)
    assert members[1] == {
        "node_id": "b",
        "http": "http://b.invalid:8100",
        "connected": True,
        "index": 0,
        "lag": 1,
        "contact_age_ms": 200,
        "trouble": "",
        "trouble_codes": [],
        "certificate_problem": "",
        "votes": True,
        "raft": "",
        "schema": None,
        "greeted": True,
        "secured_by": "key",
        "ip_address": "10.0.0.2",
        "version": "1.0.0",
        "sync_p99_ms": 250.0,
        "degraded": ["disk_low"],
        "same_tokens": None,
    }
    own = {"version": "1.2.3", "sync_p99_ms": 1.2, "degraded": []}
    assert members[0] | own == members[0]
    assert (members[2]["version"], members[2]["sync_p99_ms"]) == ("", None)
    assert members[2]["degraded"] is None
    assert members[2]["lag"] is None
    assert members[2]["secured_by"] == ""


async def test_metrics_have_the_names_of_the_earlier_registry() -> None:
    async with running() as harness:
        await harness.register()
        await harness.get("/services/web")
        await harness.get("/no/such/path")
        answer = await harness.get("/metrics")

    lines = answer.body.decode().splitlines()
    assert answer.headers["Content-Type"].startswith("text/plain; version=0.0.4")
    assert "registry_services_total 1.0" in lines
    assert "registry_services_healthy 1.0" in lines
    assert "registry_health_checks_total 0.0" in lines
    assert "registry_health_check_failures_total 0.0" in lines
    labels = 'method="GET",route="/services/{service_name}",status="2xx"'
    assert f"registry_requests_total{{{labels}}} 1.0" in lines
    labels = 'method="GET",route="unmatched",status="4xx"'
    assert f"registry_requests_total{{{labels}}} 1.0" in lines


async def test_each_problem_of_health_is_a_metric() -> None:
    """An alert covers every code that way."""
    async with running() as harness:
        harness.cases.metrics.observe_task_failure("lease expiry")
        harness.consensus.degrade("duplicate_id")
        health = await harness.get("/health")
        metrics = (await harness.get("/metrics")).body.decode()

    assert health.json["degraded"] == ["duplicate_id", "task_failing"]
    for code in ("duplicate_id", "task_failing"):
        assert f'registry_degraded{{code="{code}"}} 1.0' in metrics
    assert 'registry_task_failures_total{task="lease expiry"} 1.0' in metrics


async def test_full_disk_is_only_ready_for_reads() -> None:
    async with running() as harness:
        harness.consensus.degrade("disk_low")
        ready = await harness.get("/ready")
        for_writes = await harness.get("/ready?leader=1")

    assert ready.status == 200
    assert (for_writes.status, for_writes.code) == (503, "disk_low")
