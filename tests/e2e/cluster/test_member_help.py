"""A fourth replica joins with the peers that `registry member add --help` advises."""

import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.launchers.cluster import process_cluster
from registry.commands.root import root

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

PEERS = "SERVICE_REGISTRY_PEERS"


def registry(line: str) -> str:
    result = CliRunner().invoke(root, line)
    assert result.exit_code == 0, result.output
    return result.output


@pytest.mark.parametrize("aim", ["to replace c:", "to grow to five:"])
def test_the_advised_peers_work(tmp_path: Path, aim: str) -> None:
    text = registry("member add --help")
    advised = re.findall(r"(\w)=", text.partition(aim)[2].split()[0])
    (example,) = re.findall(r"  registry (member add .*)", text)
    with process_cluster(tmp_path, size=5, start=False) as cluster:
        a, b, c, d, e = cluster
        entries = {entry[0]: entry for entry in a.settings[PEERS].split(",")}
        for replica in (a, b, c):
            replica.settings[PEERS] = ",".join(entries[name] for name in "abc")
            replica.start()
        cluster.wait_ready()
        if "c" not in advised:
            c.kill()
            cluster.wait_ready()

        peers = ",".join(entries[name] for name in advised)
        d.settings[PEERS] = e.settings[PEERS] = peers
        d.start()
        added = registry(f"{example} --url {a.url}")
        assert "d votes" in added
        assert PEERS in added

        if "e" in advised:
            e.start()
            registry(f"member add e --wait 60 --url {a.url}")
        else:
            registry(f"member remove c --url {a.url}")
        assert f"{PEERS}={peers}\n" in registry(f"member list --url {a.url}")
