"""The guide to `registry apply`, on real replicas."""

import shlex
import subprocess
import sys

import pytest

from bench.launchers.replica import environment
from tests.support.pages import blocks
from tests.support.processes.releasing import secured_cluster

pytestmark = pytest.mark.e2e

PAGE = "docs/guides/settings-in-git.md"


def test_a_team_applies_its_own_settings_and_no_others(tmp_path, monkeypatch):
    rights = {
        "backup": "backup = true",
        "reader": 'discover = ["*"]\nread_keys = ["*"]',
    }
    with secured_cluster(tmp_path, monkeypatch, (), rights) as cluster:

        def run(token, script, code=0):
            settings = {
                "SERVICE_REGISTRY_URL": ",".join(cluster.urls),
                "SERVICE_REGISTRY_TOKEN": token,
            }
            command = (
                f'registry() {{ {shlex.quote(sys.executable)} -m registry "$@"; }}'
            )
            done = subprocess.run(
                ["bash", "-ec", f"{command}\n{script}"],
                env=environment(settings),
                cwd=tmp_path,
                capture_output=True,
                text=True,
                timeout=120,
            )
            assert done.returncode == code, done.stderr
            return done.stdout + done.stderr

        (tmp_path / "more.yaml").write_text(
            "services: {pay: {expect: 0, policy: {retry: {attempts: 1}}}}\n"
            "keys: {config/shop/old: x}"
        )
        run("ops", "".join(blocks("sh", PAGE)))
        team = (tmp_path / "settings.token").read_text().strip()
        assert "`discover` for pay" in run(team, "registry apply more.yaml", 1)
        refused = run("reader", "registry apply more.yaml", 1)
        assert all(
            f"`{one}`" in refused for one in ("write_keys", "register", "policy")
        )
        assert "3 changes made" in run("ops", "registry apply more.yaml")

        assert "3 changes made" in run(team, "".join(blocks("bash", PAGE)))

        run("reader", "registry apply settings --check")
        dumped = run(team, "registry dump --keys '*'")
        assert "pay" not in dumped
        assert "config/shop/timeout: 5s" in dumped
        assert "only a part" in dumped
