"""The replicas notice that one of them has missed a change of the tokens."""

import pytest
from click.testing import CliRunner

from bench.launchers.cluster import process_cluster
from bench.launchers.waiting import wait_until
from registry.commands.root import root
from registry.http.access import token_file
from tests.support.api.key_tokens import entry
from tests.support.api.tokens import bearer

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

OPS, LEAKED = entry("ops", admin=True), entry("leaked", register=["*"])


def test_the_doctor_and_a_metric_tell_of_a_token_that_one_replica_keeps(tmp_path):
    def settings(node_id):
        file = tmp_path / f"{node_id}.toml"
        file.write_text(OPS + LEAKED if node_id == "c" else OPS)
        return {"SERVICE_REGISTRY_TOKENS_FILE": str(file)}

    def doctor():
        arguments = ["doctor", "--url", cluster["a"].url]
        variables = {"SERVICE_REGISTRY_TOKEN": "ops"}
        return CliRunner().invoke(root, arguments, env=variables).output

    def read(path):
        return cluster["a"].get(path, timeout_s=10).body.decode()

    with process_cluster(tmp_path, settings=settings, start=False) as cluster:
        for replica in cluster:
            replica.headers = bearer("ops")
        cluster.start()

        wait_until(lambda: "those of c are not those of a, b" in doctor(), "a finding")
        wait_until(lambda: 'differ{peer="c"} 1.0' in read("/metrics"), "the metric")
        assert doctor().startswith("not all is well")
        for text in (OPS, OPS + LEAKED):
            digest = token_file.read(text).digest
            assert digest not in read("/metrics") + read("/cluster")

        (tmp_path / "c.toml").write_text(f"# In another form.\n{OPS}")

        wait_until(lambda: 'differ{peer="c"} 0.0' in read("/metrics"), "the metric")
        wait_until(lambda: "tokens differ" not in doctor(), "no finding")
