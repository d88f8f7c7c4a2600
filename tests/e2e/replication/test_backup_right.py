"""Snapshots hold the secrets of checks, so they have a right of their own."""

import signal
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import refusing_port
from bench.launchers.waiting import wait_until
from registry.commands.root import root
from tests.integration.registry.commands.own_replica import run

pytestmark = pytest.mark.e2e

CHECKS = {
    "body": {
        "HTTP": f"http://localhost:{refusing_port()}/",
        "Method": "POST",
        "Body": "secret",
    },
    "header": {
        "HTTP": f"http://localhost:{refusing_port()}/",
        "Header": {"X-Key": ["secret"]},
    },
    "password": {"HTTP": f"http://me:secret@localhost:{refusing_port()}/"},
    "plain": {"HTTP": f"http://localhost:{refusing_port()}/"},
    "query": {"HTTP": f"http://localhost:{refusing_port()}/?key=secret"},
}


def test_the_first_backup_entry_takes_snapshots_from_other_tokens(
    tmp_path: Path,
) -> None:
    file = str(tmp_path / "tokens.toml")

    def token(verb: str, *options: str) -> Result:
        return CliRunner().invoke(root, ["token", verb, file, *options])

    ops = token("create", "--name", "ops", "--admin").stdout.strip()
    shop = token("create", "--name", "shop", "--discover", "*").stdout.strip()
    settings = {"SERVICE_REGISTRY_TOKENS_FILE": file}
    with process_cluster(
        tmp_path, size=1, settings=lambda _: settings, start=False
    ) as cluster:
        (replica,) = cluster
        replica.headers = by(ops)
        cluster.start()
        url = replica.url

        def save(token: str) -> Result:
            target = str(tmp_path / "catalog")
            return run(url, "snapshot", "save", target, SERVICE_REGISTRY_TOKEN=token)

        for name, check in CHECKS.items():
            body = {"Name": name, "Port": 1, "Check": check | {"Interval": "1h"}}
            path = "/v1/agent/service/register"
            done = ask(url, path, method="PUT", body=body, headers=by(ops))
            assert done.status == 200
        assert save(shop).exit_code == 0
        warned = run(url, "doctor", SERVICE_REGISTRY_TOKEN=ops)
        assert warned.exit_code == 0
        assert "such as those of body, header, password, query\n" in warned.output
        assert "--name backup --backup" in warned.output
        assert "by discover" in token("list").stdout

        made = token("create", "--name", "backup", "--backup")
        backup = made.stdout.strip()
        assert "get no snapshots any more: shop." in made.stderr
        replica.send(signal.SIGHUP)
        wait_until(lambda: bool(replica.logged("Files read again")), "the new file")

        assert "needs backup = true in the tokens file" in save(shop).output
        confirmed = ask(url, "/snapshot/saved", method="POST", headers=by(shop))
        assert confirmed.status == 403
        for permitted in (backup, ops):
            saved = save(permitted)
            assert (saved.exit_code, saved.stderr) == (0, "")
        told = [ask(url, "/access", headers=by(one)) for one in (shop, backup)]
        assert [one["backup"] for one in told] == [False, True]
        assert ask(url, "/services/plain", headers=by(backup)).status == 403
        assert "snapshot" not in run(url, "doctor", SERVICE_REGISTRY_TOKEN=ops).output

    assert "snapshots again" in token("remove", "--name", "backup").stderr


def by(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}
