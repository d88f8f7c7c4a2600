"""`registry member` against servers with canned answers."""

import json

from click.testing import CliRunner, Result

from registry.commands.root import root
from tests.support.fakes.canned_server import canned_server

JOINING = {"epoch": 2, "members": ["a", "b", "c", "d"], "joining": ["d"]}
VOTING = {"epoch": 3, "members": ["a", "b", "c", "d"], "joining": []}
THREE = {"epoch": 4, "members": ["a", "b", "c"], "joining": []}
ABSENT = {"detail": "x is not a member: they are a, b", "code": "unknown_member"}


def run(url: str, *arguments: str) -> Result:
    """Run a command against ``url``."""
    environment = {"SERVICE_REGISTRY_URL": url}
    return CliRunner().invoke(root, ["member", *arguments], env=environment)


def member(node_id: str, *, votes: bool = True, raft: str = "") -> dict[str, object]:
    """Return what ``GET /cluster`` says of one."""
    address = raft or f"{node_id}:8101"
    return {"node_id": node_id, "votes": votes, "connected": True, "raft": address}


def test_add_says_if_the_replica_votes_already() -> None:
    answers = {"PUT /cluster/members/d": (200, json.dumps(JOINING))}
    with canned_server(answers) as server:
        added = run(server.url, "add", "d")
        waited = run(server.url, "add", "d", "--wait", "0.1")
    with canned_server({"PUT /cluster/members/d": (200, json.dumps(VOTING))}) as server:
        voting = run(server.url, "add", "d", "--wait", "60")

    assert added.output == "d is joining; members: a,b,c,d\n"
    assert added.exit_code == 0
    assert "has not caught up within 0.1 s" in waited.output
    assert waited.exit_code == 3
    assert voting.stdout == "d votes; members: a,b,c,d\n"


def test_add_says_why_the_replica_cannot_join() -> None:
    reason = "d cannot be reached: d:8101: it does not know our key"
    trouble = {"trouble": reason, "trouble_code": "out_of_reach"}
    answers = {"PUT /cluster/members/d": (200, json.dumps(JOINING | trouble))}
    with canned_server(answers) as server:
        added = run(server.url, "add", "d")
        waited = run(server.url, "add", "d", "--wait", "0.1")

    assert added.output == f"d is joining; members: a,b,c,d\n{reason}\n"
    assert f"d has not caught up within 0.1 s: {reason}" in waited.output


def test_remove_a_member_and_an_unknown_one() -> None:
    answers = {
        "DELETE /cluster/members/d": (200, json.dumps(THREE)),
        "DELETE /cluster/members/x": (404, json.dumps(ABSENT)),
    }
    with canned_server(answers) as server:
        removed = run(server.url, "remove", "d")
        unknown = run(server.url, "remove", "x")

    assert removed.output == "d is removed; members: a,b,c\n"
    assert unknown.output == f"Error: {ABSENT['detail']}\n"
    assert unknown.exit_code == 1


def test_list_shows_no_peer_setting_that_replicas_refuse() -> None:
    answers = {
        "GET /cluster": (200, json.dumps({"members": list(map(member, "abcd"))}))
    }
    with canned_server(answers) as server:
        listed = run(server.url, "list")

    assert "SERVICE_REGISTRY_PEERS" not in listed.output
    assert "Add or remove one" in listed.output


def test_list_ends_with_the_peer_setting_and_advice() -> None:
    members = [member("a"), member("b"), member("c", votes=False)]
    answers = {"GET /cluster": (200, json.dumps({"members": members}))}
    with canned_server(answers) as server:
        listed = run(server.url, "list")

    assert "SERVICE_REGISTRY_PEERS=a=a:8101,b=b:8101,c=c:8101\n" in listed.output
    assert (
        "2 replicas vote: they survive no more failures than 1 would." in listed.stderr
    )
