"""The last use of tokens, with real replicas."""

import signal

import pytest

from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from tests.support.api.tokens import bearer
from tests.support.processes.releasing import secured_cluster


@pytest.mark.before_release
def test_uses_reach_other_replicas_also_from_a_leader_that_stops(tmp_path, monkeypatch):
    with secured_cluster(
        tmp_path, monkeypatch, ["shop"], {"saver": "backup = true"}
    ) as cluster:
        leader = cluster.leader()
        other = cluster.others(leader)[0]

        def was_used(name):
            listed = ask(other.url, f"/tokens?name={name}", headers=bearer("ops"))
            return "last_used_at" in listed["tokens"][0]

        ask(leader.url, "/access", headers=bearer("apps"))
        wait_until(lambda: was_used("apps"), "the first use", deadline_s=20)
        assert not was_used("shop")

        ask(leader.url, "/access", headers=bearer("shop"))
        leader.send(signal.SIGTERM)
        assert leader.wait() == 0
        wait_until(lambda: was_used("shop"), "the use before the stop", deadline_s=20)
