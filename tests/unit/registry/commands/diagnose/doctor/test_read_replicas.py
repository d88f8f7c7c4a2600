"""What replicas and the doctor say about read replicas."""

import json
from dataclasses import replace

import msgspec
import pytest

from bench.fakes.consensus import LEADING
from cluster.status import Trouble
from registry.client.asking.reasons import UNKNOWN_HOST
from registry.commands.asking.all_replicas import ClusterState, Replica
from registry.commands.diagnose.doctor.command import NOTES, findings_of
from registry.diagnosis.vitals import Vitals
from registry.ports import READER_ID, Condition, MemberView
from registry.protocols.native.messages.cluster import cluster_answer
from registry.replication.upgrade import upgrade_of
from registry.wire.cluster import Cluster
from registry.wire.reading import read

INDEX = 5_000
VITALS = Vitals("1.2.3", 1, False, 0, disk_free_bytes=2**30, sync_p99_s=0.001)
NOW = {"connected": True, "applied_index": INDEX, "contact_age_s": 0}
WELL = Condition("1.2.3")
READER = MemberView("r", "http://r", **NOW, votes=False, condition=WELL, feeder="b")
MEMBERS = tuple(replace(m, **NOW, condition=WELL) for m in LEADING.members)
VIEW = replace(
    LEADING, applied_index=INDEX, commit_index=INDEX, members=MEMBERS, readers=(READER,)
)
FED = replace(VIEW, role="follower", is_reader=True, feeder="b")
REFUSED = Trouble("the keys differ", ("not_authenticated",))
UNFED = replace(
    FED,
    feeder="",
    readers=(),
    contact_age_s=60,
    members=tuple(replace(m, connected=False, trouble=REFUSED) for m in MEMBERS),
)


def answer(node_id, view=VIEW, vitals=VITALS, degraded=()) -> Replica:
    made = cluster_answer(replace(view, node_id=node_id), vitals, degraded, "")
    status = read(json.loads(msgspec.json.encode(made)), Cluster)
    return Replica(node_id, f"http://{node_id}", status)


def doctor(reader, view=VIEW, vitals=VITALS):
    members = tuple(answer(name, view, vitals) for name in "abc")
    return findings_of(ClusterState(members, readers=(reader,)))


def problems(findings) -> list[str]:
    return [one.code for one in findings if one.code not in NOTES]


def test_a_healthy_read_replica_causes_no_finding() -> None:
    reader = answer("r", FED, replace(VITALS, disk_free_bytes=None))

    assert reader.status.findings == answer("a").status.findings == doctor(reader) == []
    assert [one.node_id for one in reader.status.members] == ["a", "b", "c"]


@pytest.mark.parametrize(
    ("changes", "same", "code"),
    [
        ({"feeder": ""}, True, "unfed"),
        ({"applied_index": 0}, True, "behind"),
        ({"condition": replace(WELL, degraded=("lagging",))}, True, "behind"),
        ({"condition": Condition("1.2.2")}, True, "version"),
        ({"condition": replace(WELL, degraded=("memory_low",))}, True, "problem"),
        ({}, False, "tokens"),
    ],
)
def test_a_problem_of_a_read_replica_is_a_note(changes, same, code) -> None:
    view = replace(VIEW, readers=(replace(READER, **changes),))
    vitals = replace(VITALS, same_tokens={"r": same})

    found = doctor(Replica("r", "http://r", None, "timed out"), view, vitals)

    codes = [f"read_replica_{code}", "read_replica_not_asked"]
    assert ([one.code for one in found], problems(found)) == (codes, [])


def test_a_silent_read_replica_has_gone() -> None:
    silent = replace(READER, contact_age_s=6, applied_index=0, feeder="")

    assert answer("a", replace(VIEW, readers=(silent,))).status.findings == []


def test_a_read_replica_without_a_feeder_says_why_and_blames_no_member() -> None:
    (one,) = answer("r", UNFED, degraded=("leader_silent",)).status.findings

    assert (one.code, one.node_id) == ("read_replica_unfed", "r")
    assert "cannot connect to a (the keys differ)" in one.text


def test_the_doctor_fails_only_if_no_read_replica_is_fed() -> None:
    unfed = answer("unfed", UNFED)

    assert problems(doctor(unfed)) == []
    assert problems(doctor(unfed, replace(VIEW, readers=()))) == ["no_feeder"]


@pytest.mark.parametrize("why", [UNKNOWN_HOST, "Network is unreachable"])
def test_members_that_only_a_read_replica_reaches_are_not_called_down(why) -> None:
    members = tuple(Replica(one, f"http://{one}", None, why) for one in "abc")
    state = ClusterState(members, readers=(answer("r", FED),))

    assert state.leader == "a"
    assert problems(findings_of(state)) == ["not_asked"] * 3


def test_members_that_nobody_here_reaches_are_not_called_down_either() -> None:
    cut_off = tuple(replace(one, connected=False) for one in MEMBERS)
    members = tuple(Replica(one, f"http://{one}", None, "timed out") for one in "abc")
    reader = answer("r", replace(UNFED, members=cut_off), degraded=("leader_silent",))

    found = findings_of(ClusterState(members, readers=(reader,)))

    assert problems(found) == ["members_out_of_reach", "no_feeder"]


def test_a_read_replica_names_a_member_that_its_feeder_misses() -> None:
    members = (*MEMBERS[:2], replace(MEMBERS[2], connected=False))

    (one,) = answer("r", replace(FED, members=members)).status.findings

    assert one.text == "c does not answer b"


def test_the_raft_key_must_stay_while_a_read_replica_needs_it() -> None:
    secured_by = dict.fromkeys("abc", "certificate") | {f"{READER_ID}/r": "key"}
    vitals = replace(
        VITALS, raft_security=("certificate", "key"), secured_by=secured_by
    )

    found = doctor(answer("r", FED), vitals=vitals)

    assert [one.code for one in found] == ["read_replica_key"]


@pytest.mark.parametrize(
    ("schemas", "waits_for"), [((), []), ((15,), []), ((16,), []), ((14,), ["r"])]
)
def test_an_upgrade_waits_only_for_an_older_read_replica(schemas, waits_for) -> None:
    members = tuple(replace(one, schema=15) for one in MEMBERS)
    readers = tuple(replace(READER, schema=schema) for schema in schemas)

    state = upgrade_of(
        replace(VIEW, members=members, readers=readers, written_schema=14)
    )

    assert (state.pending, state.waits_for) == (True, waits_for)
    assert [*state.understood] == ["a", "b", "c"]
