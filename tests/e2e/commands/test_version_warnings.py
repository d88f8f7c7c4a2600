"""Commands speak of versions only to a cluster that is being upgraded."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.other_version import serve_command, unpack
from bench.launchers.releases import RELEASES
from bench.launchers.replica import COMMAND
from bench.launchers.waiting import wait_until
from registry.commands.root import root
from tests.support.version_notes import VERSION_NOTE

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]


def test_warnings_end_with_the_upgrade(tmp_path: Path) -> None:
    unpack(RELEASES["0.4.0"], tmp_path / "released")
    with process_cluster(tmp_path, start=False) as cluster:
        a, _, c = cluster

        def said(line: str) -> str:
            return CliRunner().invoke(root, f"{line} --url {a.url}").output

        c.command = serve_command(tmp_path / "released")
        cluster.start()
        wait_until(lambda: ask(a.url, "/outages").status == 200, "the old schema")
        assert "Replica c is older than 0.5.0" in said("audit")
        assert "replicas before 0.5.0" in said("envoy-config")
        assert "finish the upgrade" in said("doctor")

        c.kill()
        c.command = COMMAND
        cluster.start()
        for command in ("doctor", "dump"):
            assert "`registry upgrade finalize`" in said(command)

        assert "no upgrade is pending" in said("upgrade finalize")
        c.kill()
        cluster.wait_ready()
        assert "Replica c did not answer" in said("audit")
        for command in ("audit --kind refusal", "envoy-config", "doctor", "dump"):
            assert not VERSION_NOTE.search(said(command)), command
