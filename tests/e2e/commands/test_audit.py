"""`registry audit` asks one real replica for the records of all."""

import json

from click.testing import CliRunner

from registry.commands.root import root
from tests.support.processes.releasing import secured_cluster

QUIET = {"SERVICE_REGISTRY_LOG_LEVEL": "error"}


def run(replica, token: str, line: str):
    words = [*line.split(), "--url", replica.url]
    return CliRunner().invoke(root, words, env={"SERVICE_REGISTRY_TOKEN": token})


def test_one_replica_answers_for_all_or_names_the_missing(tmp_path, monkeypatch):
    with secured_cluster(
        tmp_path, monkeypatch, (), settings=lambda _: QUIET
    ) as cluster:
        a, b, c = cluster
        for replica in (b, a, c):
            assert run(replica, "apps", "audit").exit_code == 1

        whole = run(a, "ops", "audit --who apps --since 1h --output json")
        records = json.loads(whole.stdout)["records"]
        assert [one["node_id"] for one in records] == ["c", "a", "b"]
        assert whole.exit_code == 0

        run(a, "ops", "token remove --name typo")
        assert "of_token_name=typo" in run(a, "ops", "audit").stdout
        monkeypatch.setattr("registry.commands.operate.audit.is_terminal", lambda: True)
        assert "DELETE /tokens/typo" in run(a, "ops", "audit").stdout

        b.kill()
        c.kill()
        alone = run(a, "ops", "audit --who apps")
        assert (alone.exit_code, alone.stdout.count("not_permitted")) == (1, 1)
        assert "Replica b did not answer" in alone.stderr
