"""`registry member set`, and the doctor's advice that leads to it."""

import json
import re

import pytest
from click.testing import CliRunner

from bench.launchers.cluster import process_cluster
from bench.launchers.waiting import wait_for, wait_until
from registry.commands.root import root

pytestmark = pytest.mark.e2e

PEERS = "SERVICE_REGISTRY_PEERS"


def registry(replica, line, exit_code=0):
    result = CliRunner().invoke(root, f"{line} --url {replica.url}")
    assert exit_code in (None, result.exit_code), result.output
    return result.output


def voters(replica):
    members = json.loads(registry(replica, "member list --output json"))["members"]
    return "".join(one["node_id"] for one in members if one["votes"])


def advised(replica):
    said = wait_for(
        lambda: re.search(
            "`registry (member set .*?)`", registry(replica, "doctor", None)
        ),
        "the doctor's advice",
    )
    return said[1]


def three_of(cluster):
    """Start the first three as a cluster. The others have all five as their peers."""
    first = list(cluster)[:3]
    peers = ",".join(first[0].settings[PEERS].split(",")[:3])
    for replica in first:
        replica.settings[PEERS] = peers
        replica.start()
    cluster.wait_ready()


def test_the_doctor_leads_from_three_to_five_and_back(tmp_path):
    with process_cluster(tmp_path, size=5, start=False) as cluster:
        a, _, _, d, e = cluster
        three_of(cluster)
        d.start()
        e.start()
        wait_until(lambda: advised(a) == "member set a b c d e", "both new replicas")
        assert registry(a, advised(a)).startswith("d votes\ne votes\nmembers: a,b")
        assert registry(a, f"member set {d.settings[PEERS]}") == (
            "members: a,b,c,d,e\n"
        )

        assert "d and e would be removed" in registry(a, "member set a b c", 1)
        assert "run this at b" in registry(a, "member set b c d --remove", 2)
        assert "at least one" in registry(a, "member set x y z --remove", 2)
        assert voters(a) == "abcde"

        d.kill()
        e.kill()
        cluster.wait_ready()
        wait_until(lambda: advised(a) == "member set a b c --remove", "both gone")
        assert "lacks the present address" not in registry(a, "doctor", 1)
        assert "members: a,b,c\n" in registry(a, advised(a))
        assert voters(a) == "abc"


def test_a_voter_stays_until_its_successor_votes(tmp_path):
    with process_cluster(tmp_path, size=5, start=False) as cluster:
        a, _, _, d, _ = cluster
        three_of(cluster)
        replace = "member set a b d --remove"
        assert "has not caught up" in registry(a, f"{replace} --wait 0.2", 3)
        assert "c stays until d can vote" in registry(a, f"{replace} --wait 0", 3)
        assert voters(a) == "abc"

        d.start()
        done = json.loads(registry(a, f"{replace} --output json"))
        assert (done["members"], done["joining"]) == (["a", "b", "d"], [])
