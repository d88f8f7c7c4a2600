"""The cluster's tokens through the loss of all disks and a restore, with TLS."""

import hashlib

import orjson
import pytest
from click.testing import CliRunner

from bench.launchers.http import ask
from registry.commands.root import root
from tests.e2e.disks import lose_disk
from tests.integration.registry.commands.own_replica import run
from tests.support.api.tokens import bearer
from tests.support.processes.releasing import secured_cluster

pytestmark = pytest.mark.e2e

BACKUP = {"backup": "backup = true"}
DEBUG = {"SERVICE_REGISTRY_LOG_LEVEL": "debug"}


def test_the_doctor_leads_from_lost_disks_to_the_review(tmp_path, monkeypatch):
    with secured_cluster(tmp_path, monkeypatch, (), BACKUP, lambda _: DEBUG) as cluster:
        url, file = cluster["b"].url, str(tmp_path / "saved")

        def manage(method, path, body=None):
            reply = ask(url, path, method=method, body=body, headers=bearer("ops"))
            assert reply.status in (200, 201), reply.body
            return reply

        def create(name):
            body = {"name": name, "discover": ["shop"]}
            return manage("POST", "/tokens", body)["secret"]

        def statuses(token):
            return {
                ask(one, "/access", headers=bearer(token)).status
                for one in cluster.urls
            }

        def command(token, *words):
            urls = ",".join(cluster.urls)
            done = run(urls, *words, "--output=json", SERVICE_REGISTRY_TOKEN=token)
            return orjson.loads(done.stdout)

        def findings(token):
            found = command(token, "doctor")["findings"]
            return {one["code"]: one["text"] for one in found}

        leaked = create("leaked")
        saved_at = command("backup", "snapshot", "save", file)["saved_at"]
        manage("DELETE", "/tokens/leaked")
        newer = create("newer")
        assert statuses(leaked) == statuses("wrong") == {401}
        assert not findings("ops").keys() & {"tokens_lost", "tokens_restored"}

        for replica in cluster:
            lose_disk(replica)
        cluster.start()
        assert statuses(newer) == statuses("") == {401}
        assert "lost its disks" in findings("ops")["tokens_lost"]

        for replica in cluster:
            lose_disk(replica)
        restore = ["snapshot", "restore", file, "--data-dir", str(tmp_path / "a")]
        assert f"as of {saved_at}" in CliRunner().invoke(root, restore).stderr
        cluster.start()
        assert (statuses(leaked), statuses(newer)) == ({200}, {401})
        assert saved_at.removesuffix("+00:00") in findings(leaked)["tokens_restored"]

        manage("DELETE", "/tokens/leaked")
        assert manage("GET", "/tokens")["needs_review"]
        manage("POST", "/tokens/review")
        assert statuses(leaked) == {401}
        assert "tokens_restored" not in findings("ops")

        logs = "".join(replica.log.read_text() for replica in cluster)
        for secret in (leaked, newer):
            assert secret not in logs
            assert hashlib.sha256(secret.encode()).hexdigest() not in logs
