"""Watchers of Consul's API get large responses compressed, with tokens and TLS."""

import gzip
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import orjson
import pytest

from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from bench.load.sockets import ask_all
from bench.load.stream import request
from tests.support.processes.releasing import secured_cluster

pytestmark = pytest.mark.e2e

INSTANCES, WATCHERS = 500, 10


def test_watchers_get_a_compressed_list_of_what_they_may_see(tmp_path, monkeypatch):
    with secured_cluster(tmp_path, monkeypatch, ["web", "shop"]) as cluster:
        replica = cluster.others(cluster.leader())[0]

        def fill(name, ports):
            bodies = [{"name": name, "host": "10.0.0.1", "port": p} for p in ports]
            post = partial(request, "POST", "/register")
            token = b"Authorization: Bearer apps\r\n"
            url = replica.url.replace("localhost", LOOPBACK)
            ask_all(url, [post(orjson.dumps(b), headers=token) for b in bodies])

        def read(path, token="web", coding="gzip", method="GET"):
            headers = {"X-Consul-Token": token, "Accept-Encoding": coding}
            return ask(replica.url, f"/v1/{path}", method=method, headers=headers)

        def are_watching():
            metrics = replica.get("/metrics", timeout_s=10).body
            return b"\nregistry_watchers %d" % WATCHERS in metrics

        fill("shop", range(1, 101))
        fill("web", range(1, INSTANCES))
        path = "health/service/web"
        watch = f"{path}?index={read(path).headers['X-Consul-Index']}"
        with ThreadPoolExecutor(WATCHERS) as pool:
            answers = pool.map(read, [watch] * WATCHERS)
            wait_until(are_watching, "the watchers")
            fill("web", [INSTANCES])
            (packed,) = {answer.body for answer in answers}

        plain = read(path, coding="identity").body
        assert gzip.decompress(packed) == plain
        assert len(orjson.loads(plain)) == INSTANCES
        assert len(packed) < len(plain) / 10
        head = read(path, method="HEAD").headers
        assert head["Content-Encoding"] == "gzip"
        assert head["Content-Length"] == str(len(packed))
        assert read(path, "shop").status == 403
        for token in ("web", "shop") * 2:
            checks = orjson.loads(gzip.decompress(read("health/state/any", token).body))
            assert {check["ServiceName"] for check in checks} - {""} == {token}
