"""The doctor and `GET /cluster` come to the same verdict about the same replica."""

import json
import re
from dataclasses import replace
from itertools import product

import msgspec
import pytest

from bench.fakes.consensus import LEADING
from registry.commands.asking.all_replicas import ClusterState, Replica, connection_to
from registry.commands.diagnose.doctor.command import findings_of
from registry.diagnosis import replica_rules as rules
from registry.diagnosis.vitals import Vitals
from registry.ports import ClusterView
from registry.protocols.native.messages.cluster import cluster_answer
from registry.wire.advice import COMPLAINTS, OTHER_CLUSTER
from registry.wire.cluster import Cluster
from registry.wire.reading import read
from tests.support.pages import TOP

INDEX = 5_000
VITALS = Vitals("1.2.3", 1, False, 0, disk_free_bytes=2**30, sync_p99_s=0.001)
WELL = replace(
    LEADING,
    applied_index=INDEX,
    commit_index=INDEX,
    members=tuple(
        replace(m, connected=True, applied_index=INDEX, contact_age_s=0, condition=None)
        for m in LEADING.members
    ),
)


def document(node_id="a", view=WELL, vitals=VITALS, degraded=()) -> dict:
    """Return one replica's answer to `GET /cluster`."""
    answer = cluster_answer(replace(view, node_id=node_id), vitals, degraded, "")
    return json.loads(msgspec.json.encode(answer))


def with_b(**changes: object) -> ClusterView:
    members = (replace(m, **changes) if m.node_id == "b" else m for m in WELL.members)
    return replace(WELL, members=tuple(members))


def by_doctor(**documents: dict | None) -> list[tuple[str, str, str]]:
    """Judge three replicas. Those not given are well, and None does not answer."""
    replicas = []
    for node_id in "abc":
        told = documents.get(node_id, document(node_id))
        status = told and read(told, Cluster)
        reason = "" if told else "timed out"
        replicas.append(Replica(node_id, f"http://{node_id}:8100", status, reason))
    found = findings_of(ClusterState(tuple(replicas)))
    return [(one.code, one.text, one.advice) for one in found]


def by_server(told: dict) -> list[tuple[str, str, str]]:
    return [(one["code"], one["text"], one["advice"]) for one in told["findings"]]


@pytest.mark.parametrize(
    ("changes", "degraded", "count"),
    [
        ({}, (), 0),
        ({"disk_free_bytes": rules.DISK_NEARLY_FULL_BYTES}, (), 0),
        ({"disk_free_bytes": rules.DISK_NEARLY_FULL_BYTES - 1}, (), 1),
        ({"disk_free_bytes": 0}, (), 1),
        ({"disk_free_bytes": 0}, ("disk_low",), 1),
        ({"disk_free_inodes": rules.INODES_NEARLY_USED}, (), 0),
        ({"disk_free_inodes": rules.INODES_NEARLY_USED - 1}, (), 1),
        ({"disk_free_inodes": 0}, ("disk_low", "inodes_low"), 1),
        ({"sync_p99_s": None}, (), 0),
        ({"sync_p99_s": 0.1}, (), 0),
        ({"sync_p99_s": 0.101}, (), 1),
        ({"sync_p99_s": 1, "disk_free_bytes": 0}, ("checks_late", "disk_hangs"), 4),
        # Only the doctor can tell which side has the data of another cluster.
        *(
            ({"reasons": {code: "line 3"}}, (code,), 1)
            for code in COMPLAINTS
            if code != OTHER_CLUSTER
        ),
    ],
)
def test_disks_and_complaints_get_the_same_findings(
    changes: dict, degraded: tuple[str, ...], count: int
) -> None:
    told = document(vitals=replace(VITALS, **changes), degraded=degraded)

    assert by_doctor(a=told) == by_server(told)
    assert len(by_server(told)) == count


@pytest.mark.parametrize("excess", [0, 1])
def test_a_replica_is_behind_from_the_same_lag_on(excess: int) -> None:
    index = INDEX - rules.BEHIND_ENTRIES - excess
    leader = document(view=with_b(applied_index=index))
    lagging = document("b", replace(WELL, applied_index=index))

    assert by_doctor(a=leader, b=lagging) == by_server(leader)
    assert len(by_server(leader)) == excess


def test_a_replica_that_has_not_caught_up_gets_the_same_finding() -> None:
    told = document("b", replace(WELL, caught_up=False, waiting_for="a snapshot"))

    assert by_doctor(b=told) == by_server(told) != []


@pytest.mark.parametrize("age_s", [None, 1, 2.9, 3, 4, 4.999, 5, 60])
def test_a_replica_is_silent_after_the_same_time(age_s: float | None) -> None:
    view = with_b(contact_age_s=age_s)
    a, c = document("a", view), document("c", view)
    is_silent = (age_s or 0) >= 5

    assert ("unreachable" in [one[0] for one in by_server(a)]) is is_silent
    assert (by_doctor(a=a, b=None, c=c)[0][0] == "replica_down") is is_silent
    assert (connection_to(read(a, Cluster).members[1]) == "silent") is is_silent


def test_the_alerts_wait_as_long() -> None:
    alerts = (TOP / "deploy/prometheus/alerts.yaml").read_text()
    in_alerts = re.findall(r"contact_age_seconds\{.*?\}\)? [<>] (\d+)", alerts)

    assert {int(seconds) * 1000 for seconds in in_alerts} == {rules.HEARD_WITHIN_MS}


def test_the_doctor_judges_older_releases_that_send_no_findings() -> None:
    told = document(vitals=replace(VITALS, disk_free_bytes=0), degraded=("disk_hangs",))
    later = ("findings", "reasons", "disk_free_inodes", "raft_security")
    older = {name: value for name, value in told.items() if name not in later}

    assert by_doctor(a=older) == by_server(told) != []


def test_tokens_differ_exactly_if_two_replicas_are_known_to_have_other_ones() -> None:
    for kinds in product(("old", "new", "third", None), repeat=3):
        files = {n: kind for n, kind in zip("abc", kinds, strict=True) if kind}
        told = {}
        for node_id, own in files.items():
            same = {n: kind == own for n, kind in files.items() if n != node_id}
            told[node_id] = document(node_id, vitals=replace(VITALS, same_tokens=same))

        found = by_doctor(**told)

        assert len(found) == (0, 0, 1, 3)[len({*files.values()})]
        assert {*found} == {one for each in told.values() for one in by_server(each)}
