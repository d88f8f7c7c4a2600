"""The doctor and `why` tell of a removed token, on three replicas with TLS."""

import pytest

from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from tests.integration.registry.commands.own_replica import run
from tests.support.api.eureka import instance_body
from tests.support.api.tokens import bearer
from tests.support.processes.releasing import secured_cluster

pytestmark = pytest.mark.e2e

SERVICES = ("native", "consul", "eureka")
PERMISSIONS = {"backup": "backup = true", "viewer": f"discover = {list(SERVICES)}"}


def test_leases_that_expire_by_a_removed_token_are_explained(tmp_path, monkeypatch):
    with secured_cluster(tmp_path, monkeypatch, (), PERMISSIONS) as cluster:

        def send(node_id, token, method, path, body=None):
            url, headers = cluster[node_id].url, bearer(token)
            return ask(url, path, method=method, body=body, headers=headers)

        def said(token, *words):
            return run(cluster["a"].url, *words, SERVICE_REGISTRY_TOKEN=token).output

        def is_explained(name):
            for node_id, method, path in heartbeats:
                assert send(node_id, secret, method, path).status in (401, 403)
            return "were refused: the token of 'team' was" in said("ops", "why", name)

        rights = {"name": "team", "register": ["*"]}
        secret = send("a", "ops", "POST", "/tokens", rights)["secret"]
        native = {"name": "native", "service_id": "n1", "host": "10.0.0.1", "port": 1}
        consul = {"Name": "consul", "Address": "10.0.0.2", "Port": 1}
        consul["Check"] = {"TTL": "2s", "Status": "passing"}
        eureka = instance_body("EUREKA")
        eureka["instance"]["leaseInfo"] = {"durationInSecs": 3}
        for method, path, body in (
            ("POST", "/register", native | {"ttl_seconds": 2}),
            ("PUT", "/v1/agent/service/register", consul),
            ("POST", "/eureka/apps/EUREKA", eureka),
        ):
            assert send("a", secret, method, path, body).status < 300
        heartbeats = (
            ("b", "POST", "/heartbeat/n1"),
            ("c", "PUT", "/v1/agent/check/pass/service:consul"),
            ("c", "PUT", f"/eureka/apps/EUREKA/{eureka['instance']['instanceId']}"),
        )
        assert send("a", "ops", "DELETE", "/tokens/team").status == 200

        for name in SERVICES:
            wait_until(lambda name=name: is_explained(name), f"the reason for {name}")
            hidden = said("viewer", "why", name)
            assert "were refused: a known token was removed" in hidden
            assert "team" not in hidden
        assert "'team' was removed (sent from 127.0.0.1)" in said("ops", "doctor")
        hidden = said("viewer", "doctor")
        assert "a known token is refused" in hidden
        assert "team" not in hidden
