"""Lines that people type by habit, and the line that they get to copy."""

import shlex

import pytest

from registry.commands.arguments.meant_line import meant_line
from registry.commands.root import root


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("drian x", "drain x"),
        ("Status", "status"),
        ("--url h:1 status", "status --url h:1"),
        # A verb in another place, or another word for it.
        ("policy shop f.json set", "policy shop set f.json"),
        ("policy shop remove", "policy shop reset"),
        ("edit policy shop", "policy shop edit"),
        ("breakers shop reset h:1", "breakers reset shop h:1"),
        ("breakers open shop h:1", "breakers force-open shop h:1 --reason REASON"),
        ("breakers list", "breakers"),
        ("breakers shop", "breakers --service shop"),
        ("member delete b", "member remove b"),
        ("member b remove", "member remove b"),
        ("members", "member list"),
        ("snapshot list", "snapshot inspect FILE"),
        ("snapshot create a.snap", "snapshot save a.snap"),
        ("token revoke", "token remove --name NAME"),
        ("token revoke t.toml --name x", "token remove t.toml --name x"),
        ("token revoke t.toml", "token remove t.toml --name NAME"),
        ("token revoke shop", "token remove --name shop"),
        ("token rotate shop --overlap 0", "token rotate --name shop --overlap 0"),
        ("config print", "config show"),
        ("config validate", "config check"),
        ("upgrade finish", "upgrade finalize"),
        # Habits from kubectl, consul, etcdctl, systemctl and docker.
        ("get services", "services"),
        ("get pods -o json", "services --output json"),
        ("get nodes", "member list"),
        ("describe service shop", "why shop"),
        ("cordon h", "drain --host h"),
        ("catalog services", "services"),
        ("services register shop h 1", "register shop h 1"),
        ("operator raft list-peers", "member list"),
        ("endpoint health", "doctor"),
        ("status shop", "why shop"),
        ("node ls", "member list"),
        ("help member add", "member add --help"),
        # Options.
        ("services --format=json", "services --output json"),
        ("status --endpoints=h:1", "status --url h:1"),
        ("status --watsh", "status --watch"),
        ("drain x --message 'new disk'", "drain x --reason 'new disk'"),
        ("run --name a --prot 1 -- sh -o b", "run --name a --port 1 -- sh -o b"),
        ("register shop 10.0.0.1:9000", "register shop 10.0.0.1 9000"),
    ],
)
def test_a_refused_line_gets_the_one_that_was_meant(typed: str, meant: str) -> None:
    assert meant_line(root, shlex.split(typed)) == f"registry {meant}"
    # It can be typed as it is.
    assert meant_line(root, shlex.split(meant)) is None


@pytest.mark.parametrize(
    "typed", ["", "qwertz", "services a b", "services -z", "history", "status\x1b"]
)
def test_without_a_good_guess_there_is_none(typed: str) -> None:
    assert meant_line(root, typed.split(" ") if typed else []) is None
