"""The largest value passes real replicas, their links and their disks."""

import os
from contextlib import closing
from pathlib import Path

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import connection_to
from bench.launchers.waiting import wait_until
from registry.state.keys.limits import MAX_KEY_BYTES, MAX_VALUE_BYTES

pytestmark = pytest.mark.e2e

PATH = "/v1/kv/" + "k" * MAX_KEY_BYTES + "?raw"


def _body(url: str, method: str, value: bytes | None = None) -> bytes:
    with closing(connection_to(url, 30.0)) as connection:
        connection.request(method, PATH, value)
        return connection.getresponse().read()


def test_the_largest_value_written_at_a_follower_reaches_all(tmp_path: Path) -> None:
    value = os.urandom(MAX_VALUE_BYTES)
    with process_cluster(tmp_path) as cluster:
        follower = cluster.others(cluster.leader())[0]

        wait_until(lambda: _body(follower.url, "PUT", value) == b"true", "the write")

        for url in [replica.url for replica in cluster]:
            wait_until(lambda url=url: _body(url, "GET") == value, "the value")
