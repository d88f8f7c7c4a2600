"""A replica that is removed while clients use it: they go elsewhere, then it stops."""

import time
from contextlib import closing
from http.client import HTTPConnection

import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.deadlines import expect_within
from bench.launchers.http import ask
from bench.launchers.load import Load
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until

pytestmark = pytest.mark.e2e

EXIT_FATAL = 70
# Until load balancers send their clients elsewhere.
SERVES_S = 6.0
INSTANCE = {"name": "shop", "host": "10.0.0.1", "port": 80, "ttl_seconds": 0}


def change(replica: ReplicaProcess, method: str, node_id: str) -> None:
    """Add or remove a member."""
    path = f"/cluster/members/{node_id}"
    wait_until(lambda: ask(replica.url, path, method=method).status == 200, "a change")


def wait_unready(replica: ReplicaProcess) -> float:
    """Return when a replica was first seen to answer that it was removed."""

    def is_unready() -> bool:
        reply = replica.get("/ready")
        return reply is not None and reply.json.get("code") == "removed"

    wait_until(is_unready, "an unready replica")
    return time.monotonic()


@pytest.mark.realtime
def test_removed_leader_serves_reads_and_then_stops_in_order(
    cluster: ProcessCluster,
) -> None:
    removed = cluster.leader()
    others = cluster.others(removed)
    assert ask(removed.url, "/register", method="POST", body=INSTANCE).status == 200
    with Load(cluster.urls, per_s=60.0, writers=3) as load:
        load.wait_acknowledged(5)
        change(others[0], "DELETE", removed.node_id)
        removed_s = time.monotonic()
        unready_s = wait_unready(removed)
        load.wait_acknowledged(5)
    load.verify(others[0].url)
    began_s = time.monotonic()
    write = ask(removed.url, "/register", method="POST", body=INSTANCE)
    strong = ask(removed.url, "/services/shop?consistent=true")
    refused_in_s = time.monotonic() - began_s
    state = removed.state()
    while time.monotonic() < unready_s + SERVES_S:
        assert ask(removed.url, "/services/shop").status == 200
        time.sleep(0.2)
    code = removed.wait()

    expect_within(1.0, unready_s - removed_s, "turning unready")
    assert (write.status, write["code"]) == (503, "removed")
    assert (strong.status, strong["code"]) == (503, "removed")
    expect_within(1.0, refused_in_s, "the refusal")
    assert "removed" in str(state["degraded"])
    assert code == EXIT_FATAL
    (ended,) = removed.logged("Replica must end")
    assert f"registry member add {removed.node_id}" in str(ended["reason"])
    assert removed.logged("Stopped")

    removed.start()  # as its supervisor does
    wait_unready(removed)
    change(cluster.others(removed)[0], "PUT", removed.node_id)
    wait_until(lambda: removed.is_ready, "a member again")


def test_a_removed_replica_sends_kept_connections_elsewhere(
    cluster: ProcessCluster,
) -> None:
    """Else a client behind a load balancer sends it heartbeats until its lease ends."""
    leader = cluster.leader()
    removed = cluster.others(leader)[0]
    made = ask(removed.url, "/register", method="POST", body=INSTANCE)
    path = f"/heartbeat/{made['service_id']}"

    def beat(connection: HTTPConnection, body: object) -> tuple[int, bool]:
        connection.request("POST", path, body)
        with connection.getresponse() as answer:
            answer.read()
        return answer.status, answer.will_close

    address = removed.url.removeprefix("http://")
    with (
        closing(HTTPConnection(address, timeout=10)) as plain,
        closing(HTTPConnection(address, timeout=10)) as chunked,
    ):
        assert beat(plain, b"") == beat(chunked, [b"{}"]) == (200, False)
        change(leader, "DELETE", removed.node_id)
        wait_unready(removed)
        assert beat(plain, b"") == beat(chunked, [b"{}"]) == (503, True)
