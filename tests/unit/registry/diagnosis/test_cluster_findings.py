"""What one replica says is wrong with its cluster, in `GET /cluster`."""

from dataclasses import replace

import pytest

from bench.fakes.consensus import LEADING
from cluster.status import Trouble
from registry.diagnosis.cluster_findings import cluster_findings
from registry.diagnosis.vitals import Vitals
from registry.ports import Condition
from registry.wire.advice import COMPLAINTS
from registry.wire.cluster import ClusterFinding

VITALS = Vitals("1.2.3", 4, False, 0, disk_free_bytes=2**30, sync_p99_s=0.001)
WELL = replace(
    LEADING,
    members=tuple(
        replace(m, connected=True, applied_index=0, contact_age_s=0.2, condition=None)
        for m in LEADING.members
    ),
)
FOLLOWING = replace(WELL, role="follower", leader="b", contact_age_s=0.1)


def found(view=WELL, vitals=VITALS, degraded=()) -> list[ClusterFinding]:
    return list(cluster_findings(view, vitals, degraded))


def codes(*args, **kwargs) -> list[tuple[str, str]]:
    return [(one.code, one.node_id) for one in found(*args, **kwargs)]


def but(view, node_id: str, **changes):
    """Return the view with changes of one member."""
    members = tuple(
        replace(m, **changes) if m.node_id == node_id else m for m in view.members
    )
    return replace(view, members=members)


def test_nothing_is_found_in_a_cluster_that_is_well() -> None:
    assert codes() == []
    assert codes(FOLLOWING) == []


def test_a_lost_replica_is_named_with_the_reason() -> None:
    (one,) = found(but(WELL, "b", connected=False, trouble=Trouble("b:8101: refused")))

    assert (one.code, one.node_id) == ("unreachable", "b")
    assert one.text == "b does not answer a: b:8101: refused"
    assert "start it again on its data directory" in one.advice


def test_a_replica_that_hangs_is_lost_though_its_connection_stands() -> None:
    (one,) = found(but(WELL, "b", contact_age_s=6.0))
    assert one.text == "b does not answer a: it is connected, but silent for 6 s"


def test_a_replica_with_another_history_is_not_called_unreachable() -> None:
    refusing = {
        "connected": False,
        "trouble": Trouble("any words", ("hello_refused", "other_history")),
    }
    (one,) = found(but(WELL, "b", **refusing))
    assert (one.code, one.node_id) == ("histories_differ", "b")
    assert one.advice.startswith("empty no disk yet")

    silent = replace(FOLLOWING, leader=None, contact_age_s=30.0)
    alone = but(but(silent, "b", **refusing), "c", **refusing)
    assert codes(alone, degraded=("other_history",)) == [("other_history", "a")]


def test_without_a_majority_it_says_what_still_works() -> None:
    silent = replace(FOLLOWING, leader=None, contact_age_s=30.0)
    alone = but(but(silent, "b", connected=False), "c", connected=False)

    majority, *others = found(alone, degraded=("leader_silent",))

    assert majority.code == "majority_unreachable"
    assert majority.text == (
        "a reaches 1 of 3 replicas, itself included, and 2 are needed. Reads of"
        " services go on, but writes fail, and so do reads of keys"
    )
    assert majority.advice.startswith("bring b, c back.")
    assert [one.node_id for one in others] == ["b", "c"]


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"leader": None, "contact_age_s": 2.0}, "no_leader"),
        ({"leader": "b", "contact_age_s": 2.0}, "leader_silent"),
        ({"caught_up": False, "waiting_for": "the leader's log"}, "not_caught_up"),
        ({"recovered": False, "caught_up": False}, "not_caught_up"),
        (
            {
                "caught_up": False,
                "waiting_for": "any words",
                "waiting_code": "founding",
            },
            "not_founded",
        ),
    ],
)
def test_a_replica_says_why_it_cannot_write_or_answer(changes, code: str) -> None:
    assert [one.code for one in found(replace(FOLLOWING, **changes))] == [code]


def test_each_complaint_is_explained_with_its_reason() -> None:
    for code, text in COMPLAINTS.items():
        vitals = replace(VITALS, reasons={code: "line 3"})
        (one,) = found(vitals=vitals, degraded=(code,))
        assert (one.code, one.node_id) == (code, "a")
        assert one.text == f"a: {text} (line 3)"
        assert one.advice


def test_a_cause_replaces_its_consequence() -> None:
    assert codes(degraded=("disk_low", "quota_low")) == [("quota_low", "a")]


def test_disks_that_are_nearly_full_or_slow_are_found() -> None:
    vitals = replace(
        VITALS, disk_free_bytes=100 * 2**20, disk_free_inodes=500, sync_p99_s=0.3
    )
    assert codes(vitals=vitals) == [
        ("disk_nearly_full", "a"),
        ("inodes_nearly_used", "a"),
        ("slow_disk", "a"),
    ]


def test_what_the_others_say_of_themselves_counts() -> None:
    sick = Condition("1.2.3", sync_p99_s=0.3, degraded=("disk_low",))
    view = but(WELL, "b", condition=sick)

    assert codes(view) == [("disk_low", "b"), ("slow_disk", "b")]
    # What it said before it went silent may be over.
    assert codes(but(view, "b", connected=False)) == [("unreachable", "b")]


def test_a_replica_that_lags_is_found() -> None:
    assert codes(but(replace(WELL, commit_index=5_000), "b", applied_index=4_990)) == [
        ("behind", "a"),
        ("behind", "c"),
    ]
