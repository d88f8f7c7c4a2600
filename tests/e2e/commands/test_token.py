"""The life of a token in a real cluster, by `registry token`."""

import json
from functools import partial

import pytest
from click.testing import CliRunner

from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from registry.commands.root import root
from tests.support.api.tokens import bearer
from tests.support.processes.releasing import secured_cluster

pytestmark = pytest.mark.e2e


def command(env, line, exit_code=0):
    result = CliRunner().invoke(root, f"token {line}", env=env, catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result


def test_one_command_for_each_step_holds_at_every_replica(tmp_path, monkeypatch):
    def statuses(secret, path="/services/shop/history"):
        running = (one for one in cluster if one.is_running)
        return {ask(one.url, path, headers=bearer(secret)).status for one in running}

    file, rights = tmp_path / "tokens.toml", {"saver": "backup = true"}
    with secured_cluster(tmp_path, monkeypatch, (), rights) as cluster:
        follower, stopped = cluster.others(cluster.leader())
        wait_until(lambda: follower.get("/upgrade", timeout_s=10)["agreed"], "a schema")
        at = {"SERVICE_REGISTRY_URL": follower.url}
        token = partial(command, at | {"SERVICE_REGISTRY_TOKEN": "ops"})
        # As with `kubectl exec`: the replica's settings, and no token.
        by_socket = partial(command, at | follower.settings)

        (first,) = by_socket(
            "create --name shop --discover shop --report a --lock a --expires 90d"
        ).stdout.splitlines()
        assert statuses(first) == {200}
        assert statuses(first, "/services") == {403}

        changed = token(
            "change --name shop --discover '*' --without lock --expires never"
            " --report-as-discover"
        )
        assert changed.stdout.startswith(
            "before: discover=shop report=a lock=a; expires: 2"
        )
        assert changed.stdout.endswith("after:  discover=*; expires: never\n")
        assert statuses(first, "/services") == {200}

        second = token("rotate --name shop").stdout.strip()
        assert statuses(first) == statuses(second) == {200}
        third = by_socket("rotate --name shop --overlap 0").stdout.strip()
        assert statuses(first) == statuses(second) == {401}
        assert statuses(third) == {200}

        before = file.read_text()
        imported = token(f"import {file}")
        assert imported.stdout == "apps: imported\n"
        assert "Keep in the file: ops, saver" in imported.stderr
        assert file.read_text() == before
        listed = json.loads(token("list --output json --name apps").stdout)["tokens"]
        assert {one["source"] for one in listed} == {"cluster", "file"}

        outranked = token("change --name apps --without register", 1)
        leaked = token("rotate --name apps --overlap 0", 1)
        assert statuses(leaked.stdout.strip()) == statuses("apps") == {200}
        assert "The new secret was printed" in leaked.stderr
        for result in (outranked, leaked, token("remove --name apps", 1)):
            assert result.stderr.count("still admits it by its tokens file") == 3
        assert "has revoked it" in token(f"import {file}", 1).stdout
        token(f"remove {file} --name apps")
        wait_until(lambda: statuses("apps") == {401}, "the new file")
        token("remove --name apps")
        token("review")

        stopped.kill()
        removed = token("remove --name shop", 1)
        assert f"  {stopped.node_id} has not confirmed" in removed.stderr
        assert statuses(third) == {401}
