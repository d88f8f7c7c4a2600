"""A registration whose client gives up waiting for a leader is not made."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import orjson
import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from registry.http.connections.connection import GIVES_UP_AFTER_S
from tests.support.api.http_bytes import request

pytestmark = pytest.mark.e2e

PATIENT = {"SERVICE_REGISTRY_REQUEST_DEADLINE": "30"}
# With the second, aiohttp takes the request instead of the fast path.
HEADERS = ((), ("Connection: close",))


def _body(port: int) -> dict[str, object]:
    return {"name": "web", "host": "10.0.0.1", "port": port}


def _metric(url: str, name: str) -> float:
    lines = ask(url, "/metrics").body.decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(name))


def test_clients_that_give_up_during_an_election_are_not_registered(
    tmp_path: Path,
) -> None:
    def settings(node_id: str) -> dict[str, str]:
        # Only a log that is shipped has every event, also those of an election.
        return PATIENT | {"HANA_ODATA_URL": (tmp_path / f"{node_id}.jsonl").as_uri()}

    with process_cluster(tmp_path, settings=settings) as cluster:
        leader = cluster.leader()
        alone, follower = cluster.others(leader)
        assert ask(alone.url, "/register", method="POST", body=_body(80)).status == 200
        # In the other order, the follower could still elect the remaining replica.
        follower.kill()
        leader.kill()
        wait_until(
            lambda: sum(m["connected"] for m in alone.state()["members"]) == 1,
            "the loss of the others",
        )
        where = urlsplit(alone.url)
        with ThreadPoolExecutor() as threads:
            waits = threads.submit(
                ask, alone.url, "/register", method="POST", body=_body(81), timeout_s=30
            )
            clients = []
            for port, headers in enumerate(HEADERS, 1):
                body = orjson.dumps(_body(port))
                client = socket.create_connection((where.hostname, where.port))
                client.sendall(request("POST", "/register", *headers, body=body))
                clients.append(client)
                with socket.create_connection((where.hostname, where.port)) as script:
                    body = orjson.dumps(_body(90 + port))
                    script.sendall(request("POST", "/register", *headers, body=body))
            wait_until(
                lambda: _metric(alone.url, "registry_raft_waiting") == 5,
                "five to wait",
            )
            time.sleep(GIVES_UP_AFTER_S + 0.1)
            for client in clients:
                client.close()
            cluster.start()
            assert waits.result().status == 200

        listed = ask(alone.url, "/services/web?consistent=true")["instances"]
        assert sorted(instance["port"] for instance in listed) == [80, 81, 91, 92]
        assert _metric(alone.url, 'registry_proposals_total{result="withdrawn"}') == 2
        refusals = ask(alone.url, "/refusals?name=web")["refusals"]
        assert [one["code"] for one in refusals] == ["client_gone"] * 2
        wait_until(
            lambda: any("10.0.0.1:81" in one.log.read_text() for one in cluster),
            "its line in the log",
        )
