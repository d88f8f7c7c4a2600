"""What the doctor finds in the answers of the replicas: a row for each finding."""

import re
from dataclasses import replace

import pytest

from cluster.raft.hello import REFUSALS
from cluster.transport import verdicts
from cluster.transport.verdicts import OURS_REFUSED, THEIRS_REFUSED, UNKNOWN_AUTHORITY
from registry.client.asking.reasons import NOT_LISTENING, UNKNOWN_HOST
from registry.client.credentials import FILE_SETTING
from registry.commands.asking.all_replicas import ClusterState, Replica
from registry.commands.diagnose.doctor.command import (
    CHECKS,
    NOTES,
    UNCHECKED,
    findings_of,
    unchecked,
)
from registry.commands.diagnose.doctor.reachability import (
    LACKING,
    NO_ANSWER,
    may_have_leader,
)
from registry.wire.advice import ADVICE, COMPLAINTS
from registry.wire.cluster import (
    CpuLimit,
    KeyUsage,
    LastBackup,
    LockUsage,
    PartlyReachable,
    TokenUsage,
)
from tests.support.fakes.cluster_documents import (
    CUT_OFF,
    IDS,
    cluster,
    members,
    status,
)
from tests.support.pages import TOP

PARTLY = PartlyReachable("web", "10.0.0.1", 80, "unreachable from a only: no route")


def with_tokens(share=0.1, expiring=0, is_allowed=True, issuers=()):
    usage = TokenUsage(5, share, expiring, [], is_allowed, list(issuers), False)
    return {"token_store": usage}


ALONE = {
    **members(b=CUT_OFF, c=CUT_OFF),
    "leader": None,
    "role": "follower",
    "degraded": ("leader_silent",),
}
WIPED: dict[str, object] = {
    "leader": None,
    "waiting_for": "more members of its cluster (this disk was empty)",
}
HANGS: dict[str, object] = {"contact_age_ms": 7_000}
NO_KEY: dict[str, object] = {**CUT_OFF, "trouble": "c:8101: it does not know our key"}
BAD_CERTIFICATE: dict[str, object] = {
    "trouble": f"{THEIRS_REFUSED}: {UNKNOWN_AUTHORITY}"
}
TOLD: dict[str, object] = {"trouble": f"{OURS_REFUSED}: unsupported certificate"}
NO_WAY: dict[str, object] = {**CUT_OFF, "trouble": "key-c:8101: no answer"}


BOTH, ONLY_KEY, ONLY_CERTIFICATE = ("certificate", "key"), ("key",), ("certificate",)


def secured(*accepted: str, **by: str) -> dict[str, object]:
    """Return what a replica accepts, and what secures its connections; a certificate
    if it is not given.
    """
    ways = {node_id: {"secured_by": by.get(node_id, "certificate")} for node_id in IDS}
    return {**members(**ways), "raft_security": accepted}


SWITCHED = {node_id: secured(*BOTH) for node_id in IDS}


NEW: dict[str, object] = {
    **members(c={**CUT_OFF, "http": "", "trouble": "host3:8101: connection refused"}),
    "leader": None,
    "caught_up": False,
    "waiting_for": "all members, to found the cluster; out of reach: c",
}


def stored(keys: int) -> dict[str, object]:
    return {"key_store": KeyUsage(keys, 100, 0, 100, 0, 100, 0)}


FINDINGS = [
    (
        "backups_stopped",
        {"a": {"last_backup": LastBackup("2026-01-22T23:54:00Z", 9_000_000, True)}},
        "kubernetes.md#replace-a-lost-backup-volume",
    ),
    (
        "behind_sidecar",
        {"b": {"client_address": "127.0.0.6"}, "c": {"client_address": "::6"}},
        "mesh.excludeClientPorts=true",
    ),
    ("not_founded", {"a": NEW, "b": NEW, "c": "refused"}, "once all replicas run"),
    ("no_quorum", {"a": ALONE, "b": "refused", "c": "refused"}, "start b, c again"),
    ("no_leader", {n: {"leader": None} for n in IDS}, "look again"),
    (
        "majority_lost",
        {"a": {"leader": None}, "b": WIPED, "c": WIPED},
        "go on with a survivor",
    ),
    (
        "replica_down",
        {"a": members(c=CUT_OFF), "b": members(c=CUT_OFF), "c": "refused"},
        "start it again",
    ),
    (
        "replica_down",
        {"a": members(c=HANGS), "b": members(c=HANGS), "c": "no answer in time"},
        "start it again",
    ),
    ("out_of_reach", {"c": "no answer in time"}, "its former address"),
    (
        "bad_certificate",
        {"c": "its certificate is not trusted here"},
        "put a valid certificate",
    ),
    ("not_authenticated", {"a": members(c=NO_KEY)}, "the same key file"),
    (
        "not_authenticated",
        {"a": members(c=NO_KEY), "c": "its address is not known"},
        "the same key file",
    ),
    (
        "certificate_refused",
        {n: members(c=BAD_CERTIFICATE) for n in "ab"},
        "SERVICE_REGISTRY_RAFT_TLS_CERT_FILE of c",
    ),
    (
        "refuses_certificates",
        {"a": members(b=BAD_CERTIFICATE, c=BAD_CERTIFICATE)},
        "SERVICE_REGISTRY_RAFT_TLS_CA_FILE of a",
    ),
    ("no_link", {"a": members(c=NO_WAY)}, "the Raft port"),
    ("two_clusters", {"c": {"cluster_id": "beef"}}, "name only the replicas of one"),
    ("not_caught_up", {"c": {"caught_up": False, "waiting_for": "a"}}, "before it has"),
    ("behind", {"a": members(c={"lag": 5_000}) | {"index": 5_009}}, "too slow"),
    ("leader_silent", {"c": {"degraded": ("leader_silent",)}}, "network"),
    ("disk_nearly_full", {"b": {"disk_free_bytes": 2**27}}, "make room"),
    ("inodes_nearly_used", {"b": {"disk_free_inodes": 999}}, "free inodes"),
    ("inodes_low", {"b": {"degraded": ("disk_low", "inodes_low")}}, "`df -i`"),
    ("slow_disk", {"b": {"sync_p99_ms": 250.0}}, "a disk of its own"),
    ("cpu_throttled", {"b": {"cpu_limit": CpuLimit(0.5, 0.2)}}, "remove the limit"),
    ("mixed_versions", {"b": {"version": "1.1"}}, "finish the upgrade"),
    ("mixed_versions", {"b": {"schema": 5}}, "finish the upgrade"),
    ("mixed_consul_agents", {"b": {"consul_agent_per_machine": True}}, "same value"),
    ("upgrade_pending", {n: {"written_schema": 3} for n in IDS}, "upgrade finalize"),
    (
        "members_unknown",
        {n: {"written_schema": 1, **members(c=CUT_OFF)} for n in IDS},
        "The rest happens by itself",
    ),
    ("partly_reachable", {"a": {"partly_reachable": (PARTLY,)}}, "network of the one"),
    ("open_http", {n: {"open": True} for n in IDS}, "docs/operations/security.md"),
    ("keys_without_tokens", {"b": {"tokens": False, **stored(1)}}, "write_keys"),
    ("keys_nearly_full", {"a": stored(80)}, "delete keys"),
    ("keys_full", {"a": stored(80), "b": {"index": 10, **stored(100)}}, "delete keys"),
    ("tokens_expire", {"a": with_tokens(expiring=1)}, "registry token rotate"),
    ("tokens_nearly_full", {"a": with_tokens(share=0.8)}, "remove the expired"),
    ("tokens_file_lacking", {"b": with_tokens(is_allowed=False)}, "both entries"),
    ("issuer_missing", {"b": with_tokens(issuers=["ci"])}, "[[issuer]]"),
    ("locks_delayed", {"a": {"locks": LockUsage(0, 0, 100, True)}}, "wait"),
    ("locks_nearly_full", {"a": {"locks": LockUsage(79, 1, 100, False)}}, "Stop the"),
    ("locks_full", {"a": {"locks": LockUsage(99, 1, 100, False)}}, "Stop the"),
    ("raft_key_left", SWITCHED, "service-registry-raft. No restart"),
    (
        "raft_switch_pending",
        {"a": secured(*BOTH, b="key"), "b": secured(*ONLY_KEY, a="key", c="key")},
        "Keep the key until",
    ),
    (
        "raft_key_missed",
        {"a": secured(*ONLY_CERTIFICATE, b="key"), "b": secured(*ONLY_KEY, a="key")},
        "Until then, put the key back",
    ),
    ("raft_key_in_use", SWITCHED | {"a": secured(*BOTH, b="key")}, "log of a says why"),
    (
        "even_voters",
        {"a": members(c={"votes": False})},
        "`registry member add`",
    ),
    ("not_reported", {"b": {"disk_free_bytes": None}}, "its log says"),
    ("non_members", {"a": {"non_members": ("d",)}}, "member set a b c d"),
    ("outdated_peers", {n: {"outdated_peers": ("c",)} for n in "ab"}, "member list"),
    *((code, {"b": {"degraded": (code,)}}, ADVICE[code]) for code in COMPLAINTS),
]


@pytest.mark.parametrize(("code", "changes", "advice"), FINDINGS)
def test_each_problem_is_one_finding_with_advice(
    code: str, changes: dict[str, dict[str, object] | str | None], advice: str
) -> None:
    found = findings_of(cluster(changes))

    assert found[0].code == code
    assert advice in found[0].advice
    assert {one.code for one in found[1:]} <= {"replica_down", "not_yet_started"}


@pytest.mark.parametrize("setting", LACKING)
def test_replicas_that_refuse_us_are_not_called_down(setting: str) -> None:
    one, *others = cluster({}).replicas
    closed = [
        replace(r, status=None, reason="closed", missing_setting=setting)
        for r in others
    ]
    state = ClusterState((one, *closed))
    (found,) = findings_of(state)

    assert found.code in UNCHECKED
    assert unchecked(state) == ["b", "c"]
    assert found.text.startswith("b, c: not asked")
    assert found.advice == LACKING[setting][1]


@pytest.mark.parametrize(
    ("url", "reason", "is_heard", "code"),
    [
        ("http://localhost:8110", NOT_LISTENING, True, "not_asked"),
        ("http://localhost:8110", NOT_LISTENING, False, "replica_down"),
        ("http://b:8100", NOT_LISTENING, True, "out_of_reach"),
        ("http://b:8100", UNKNOWN_HOST, True, "not_asked"),
        ("http://b:8100", UNKNOWN_HOST, False, "replica_down"),
    ],
)
def test_replica_in_contact_with_its_peers_is_not_called_down(
    url: str, reason: str, is_heard: bool, code: str
) -> None:
    others = members() if is_heard else members(b=CUT_OFF)
    a, b, c = cluster(dict.fromkeys("ac", others)).replicas
    silent = replace(b, url=url, status=None, reason=reason)
    state = ClusterState((a, silent, c))
    (found,) = findings_of(state)

    assert found.code == code
    assert url in found.text
    assert unchecked(state) == (["b"] if is_heard else [])


def test_replica_that_only_its_peers_hear_may_lack_descriptors() -> None:
    """It keeps the connections that it has, and accepts no new one."""
    (silent,) = findings_of(cluster({"c": NO_ANSWER}))
    (closed,) = findings_of(cluster({"c": NOT_LISTENING}))

    assert silent.code == closed.code == "out_of_reach"
    assert "file descriptor" in silent.advice
    assert "file descriptor" not in closed.advice


def down(**seen: object) -> dict[str, dict[str, object] | str | None]:
    """Return a cluster in which c is down, and what the others know of it."""
    others = members(c={**CUT_OFF, **seen})
    return {"a": others, "b": others, "c": "refused"}


def test_empty_disk_will_do_if_the_others_have_all_that_it_had() -> None:
    (known,) = findings_of(cluster(down(greeted=True)))
    (unheard,) = findings_of(cluster(down(greeted=False)))
    (older,) = findings_of(cluster(down()))

    assert "on an empty one if its data is lost" in known.advice
    assert "unknown" not in known.text
    assert "It is unknown whether its disk has writes" in unheard.text
    assert "unknown" not in older.text
    for one in (unheard, older):
        assert "empty" not in one.advice


@pytest.mark.parametrize("code", ["rolled_back", "other_history"])
def test_no_disk_may_be_emptied_while_another_one_lacks_writes(code: str) -> None:
    changes = down(greeted=True)
    changes["b"] = {**members(c=CUT_OFF), "degraded": (code,), "caught_up": False}
    found = {one.code: one for one in findings_of(cluster(changes))}

    assert found.keys() == {"replica_down", code}
    assert "empty" not in found["replica_down"].advice


def test_other_history_is_a_problem_even_if_its_replica_was_not_asked() -> None:
    """The replicas that have a leader report nothing, and never learn its address."""
    trouble = f"hello_refused: other_history: {REFUSALS['other_history']}"
    refusing = members(a={**CUT_OFF, "http": "", "trouble": trouble}) | {"leader": "b"}
    a, *others = cluster({"b": refusing, "c": refusing}).replicas
    unknown = replace(a, url="", status=None, reason="its address is not known")
    found = findings_of(ClusterState((unknown, *others)))

    assert [one.code for one in found] == ["histories_differ", "not_asked"]
    assert found[0].code not in NOTES | UNCHECKED
    assert found[0].text.startswith("a has acknowledged writes that b and c lack")
    assert found[0].advice.startswith("empty no disk yet")


def test_replica_that_was_only_added_is_not_told_to_start_again() -> None:
    a, b, c = cluster(dict.fromkeys("ab", members(c=CUT_OFF))).replicas
    added = replace(c, url="", status=None, reason="its address is not known")
    (found,) = findings_of(ClusterState((a, b, added)))

    assert found.code == "not_started"
    assert "registry member remove c" in found.advice


@pytest.mark.parametrize("is_known", [True, False])
@pytest.mark.parametrize("leader", ["a", None])
def test_lost_pod_leads_to_the_recipe_for_its_volume_only_under_a_leader(
    leader, is_known
):
    pod = {"http": "https://a.registry-headless.prod.svc:8100"}
    seen = members(a=pod, c=CUT_OFF) | {"leader": leader}
    role = {"role": "leader" if leader else "follower"}
    a, b, c = cluster({"a": seen | role, "b": seen, "c": NO_ANSWER}).replicas
    lost = c if is_known else replace(c, url="")
    *_, found = findings_of(ClusterState((a, b, lost)))

    assert found.advice.startswith("`kubectl describe pod c`")
    recipe = "recovery.md#helm-or-kustomize-one-volume-is-lost"
    assert (recipe in found.advice) is bool(leader)


def test_replica_that_a_new_cluster_waits_for_is_not_to_be_removed_from_it() -> None:
    """Without a leader `registry member remove` cannot work."""
    a, b, c = cluster({"a": NEW, "b": NEW}).replicas
    missing = replace(c, url="", status=None, reason="its address is not known")
    found = findings_of(ClusterState((a, b, missing)))

    assert [one.code for one in found] == ["not_founded", "not_yet_started"]
    assert found[1].text == "c does not answer: host3:8101: connection refused"
    assert "replace it in SERVICE_REGISTRY_PEERS" in found[1].advice


def test_replica_that_restarted_alone_answers_no_reads() -> None:
    """And no member can be removed without a leader, least of all one with data."""
    waiting: dict[str, object] = {
        **members(a=CUT_OFF, b=CUT_OFF),
        "leader": None,
        "caught_up": False,
        "waiting_for": "a leader; out of reach: a, b",
    }
    *others, c = cluster({"c": waiting}).replicas
    unknown = [replace(one, url="", status=None, reason="no address") for one in others]
    found = findings_of(ClusterState((*unknown, c)))

    assert [one.code for one in found] == ["no_quorum", "replica_down", "replica_down"]
    assert found[0].text.endswith("Reads and writes fail")


def test_refused_login_is_the_cause_why_no_log_lines_are_taken() -> None:
    """`registry hana check` first would be another failed login."""
    told: dict[str, object] = {"degraded": ("log_login_refused", "logs_not_shipped")}
    (found,) = findings_of(cluster({"b": told}))

    assert found.code == "log_login_refused"


def test_new_cluster_is_not_told_to_finalize_an_upgrade() -> None:
    young: dict[str, object] = {"leader": None, "written_schema": 1}

    assert "upgrade_pending" not in {
        one.code for one in findings_of(cluster(dict.fromkeys(IDS, young)))
    }


def test_replica_that_lags_does_not_make_an_upgrade_look_unfinished() -> None:
    present: dict[str, object] = {"written_schema": 4}
    alone = {"written_schema": 1, "caught_up": False, "waiting_for": "a leader"}
    found = findings_of(cluster({"a": present, "b": present, "c": alone}))

    assert [one.code for one in found] == ["not_caught_up"]


def test_healthy_cluster_has_no_findings() -> None:
    assert findings_of(cluster({})) == []


def test_replica_that_answers_only_at_its_ip_address_is_a_note() -> None:
    a, b, c = cluster({}).replicas
    (found,) = findings_of(ClusterState((a, replace(b, ip_address="10.0.0.7"), c)))

    assert found.code in NOTES
    assert found.text == "b answers at 10.0.0.7, but not at http://b:8100"
    assert "former address" in found.advice


def test_named_address_without_a_replica_is_not_called_checked() -> None:
    stray = Replica("", "http://h:8100", None, "it is not a service registry")
    (found,) = findings_of(replace(cluster({}), strays=(stray,)))

    assert found.code in UNCHECKED
    assert "http://h:8100 is no member's address, and was not checked" in found.text
    assert "correct --url" in found.advice


def test_silent_address_may_be_that_of_a_silent_member() -> None:
    stray = Replica("", "http://h:8100", None, NOT_LISTENING)
    state = replace(cluster({"c": "refused"}), strays=(stray,))

    assert "stray_address" not in {one.code for one in findings_of(state)}


def test_clock_skew_is_reported_only_beyond_the_measuring_error() -> None:
    assert findings_of(cluster({}, clocks_s={"b": 1.15})) == []
    (skew,) = findings_of(cluster({}, clocks_s={"b": 3.0, "c": -0.5}))

    assert (skew.code, skew.text) == (
        "clock_skew",
        "the clocks of b and c are 3.3 s apart",
    )


def test_older_version_without_newer_fields_is_only_called_mixed() -> None:
    old = {"version": "", "schema": 0, "time_ms": None}
    old |= {"disk_free_bytes": None, "sync_p99_ms": None, "disk_free_inodes": None}

    assert [one.code for one in findings_of(cluster({"c": old}))] == ["mixed_versions"]


def test_older_cluster_is_not_called_checked() -> None:
    """A newer command line asks it, for example before an upgrade."""
    old: dict[str, object] = {"version": "", "time_ms": None, "disk_free_bytes": None}
    old["disk_free_inodes"] = None
    (found,) = findings_of(cluster(dict.fromkeys(IDS, old)))

    assert found.code in UNCHECKED
    assert found.text.endswith("checked: free disk space and clock of a, b, c")


def test_cluster_of_the_first_release_is_well_without_reporting_inodes() -> None:
    first: dict[str, object] = {"disk_free_inodes": None}

    assert findings_of(cluster(dict.fromkeys(IDS, first))) == []


def test_disk_without_a_limit_on_inodes_is_well() -> None:
    assert findings_of(cluster({"b": {"disk_free_inodes": None}})) == []


def test_clock_behind_a_slow_answer_is_not_called_checked() -> None:
    a, b, c = cluster({}).replicas
    (found,) = findings_of(ClusterState((a, replace(b, clock_error_s=1.2), c)))

    assert found.code in UNCHECKED
    assert found.text.startswith("b took 2.4 s to answer")


@pytest.mark.parametrize(
    "changes",
    [
        {"c": "refused"},
        {"c": {"version": "0.9", **members()}},
        {"a": secured(*BOTH, b="")},
        {"c": secured(*BOTH) | {"degraded": ("raft_files_invalid",)}},
        {n: secured(*ONLY_CERTIFICATE) for n in IDS},
    ],
)
def test_key_is_to_be_removed_only_if_that_is_certainly_safe(
    changes: dict[str, dict[str, object] | str | None],
) -> None:
    codes = {one.code for one in findings_of(cluster(SWITCHED | changes))}

    assert "raft_key_left" not in codes


def test_upgrade_is_not_called_complete_before_all_replicas_were_asked() -> None:
    state = cluster({n: {"written_schema": 3} for n in IDS})
    one, *others = state.replicas
    closed = replace(one, status=None, reason="closed", missing_setting=FILE_SETTING)

    assert [f.code for f in findings_of(ClusterState((closed, *others)))] == [
        "not_asked"
    ]


def test_replica_that_has_just_caught_up_is_not_called_behind() -> None:
    """The leader has not heard of that yet."""
    assert findings_of(cluster({"a": members(c={"lag": 5_000})})) == []


def test_second_process_with_the_id_of_a_member_is_found_without_its_address() -> None:
    trouble = "hello_refused: duplicate_id: another live process uses the same node id"
    refusing = members(c={"trouble": trouble})
    found = findings_of(cluster({"a": refusing, "b": refusing}))

    assert [one.text for one in found] == [
        "a second process runs as c, and is refused by a, b"
    ]


def test_removed_replica_has_no_other_finding() -> None:
    """It hears no leader, but not for a fault of the network."""
    removed = {"degraded": ("leader_silent", "removed"), "caught_up": False}
    found = findings_of(cluster({"c": removed}))

    assert [one.code for one in found] == ["removed"]


def test_every_refusal_of_a_peer_has_an_explanation() -> None:
    assert REFUSALS.keys() <= COMPLAINTS.keys()


REFUSED: dict[str, object] = {**CUT_OFF, "trouble": "h:1: hello_refused: other_cluster"}
FORMER: dict[str, object] = {
    "cluster_id": "beef",
    "leader": None,
    "caught_up": False,
    "degraded": ("other_cluster",),
}


def test_replica_with_data_of_a_former_cluster_is_told_to_empty_its_disk() -> None:
    """It was removed, kept its volume, and came back after the others were restored."""
    right = {**members(c=REFUSED), "degraded": ("other_cluster",)}
    wrong = {**members(a=REFUSED, b=REFUSED), **FORMER}
    (found,) = findings_of(cluster({"a": right, "b": right, "c": wrong}))

    assert found.code == "other_cluster"
    assert found.text == "c has data of another cluster, so the others refuse it"
    assert "delete its claim and its pod" in found.advice


def test_cluster_in_use_is_not_told_to_empty_its_disks() -> None:
    """Older versions only say that there is another replica."""
    older: dict[str, object] = {"degraded": ("other_cluster",)}
    (found,) = findings_of(cluster(dict.fromkeys(IDS, older)))

    assert found.text.endswith("so it is refused by a, b and c")


def test_without_a_leader_no_replica_is_told_to_empty_its_disk() -> None:
    """The only copy of the catalog may be on either of them."""
    recovered = {**members(c=REFUSED), **FORMER, "cluster_id": "cafe"}
    wrong = {**members(a=REFUSED), **FORMER}
    waiting: dict[str, object] = {"leader": None, "cluster_id": ""}
    (found,) = findings_of(cluster({"a": recovered, "b": waiting, "c": wrong}))

    assert found.code == "clusters_differ"
    assert found.text.startswith("a has data of another cluster than c")


def restored(node_id: str, cluster_id: str, **changes: object) -> dict[str, object]:
    """Return one of three replicas, each of which was restored by itself."""
    others = {one: REFUSED for one in IDS if one != node_id}
    alone = {**members(**others), **FORMER, "term": 0}
    return {**alone, "cluster_id": cluster_id, **changes}


def test_of_equal_restores_one_is_kept() -> None:
    ids = {n: f"cafe0123{n * 8}-105a51e1396{n}" for n in IDS}
    (found,) = findings_of(cluster({n: restored(n, ids[n]) for n in IDS}))

    assert found.code == "restored_apart"
    assert found.text.startswith("the same state was restored on a, b and c.")
    assert found.advice.startswith("keep a, and empty the others")
    assert "on b and c only: `systemctl stop service-registry && rm" in found.advice


def test_restores_that_may_differ_are_compared_first() -> None:
    ids = {n: f"{n * 16}-105a51e1396{n}" for n in IDS}
    (found,) = findings_of(cluster({n: restored(n, ids[n]) for n in IDS}))

    assert found.code == "restores_differ"
    assert found.advice.startswith("run `registry snapshot save --stale")


def test_a_replica_with_writes_is_not_emptied_for_a_restored_one() -> None:
    ids = {n: f"cafe0123{n * 8}-105a51e1396{n}" for n in IDS}
    changes = {n: restored(n, ids[n]) for n in IDS}
    changes["c"]["term"] = 5
    copy, other = findings_of(cluster(changes))

    assert (copy.code, other.code) == ("restored_apart", "clusters_differ")
    assert "on b only" in copy.advice
    assert other.text.startswith("a has data of another cluster than c")


def test_restored_replica_is_not_given_up_for_a_cluster_that_began_empty() -> None:
    """All disks were lost, and the replicas had started again before the restore."""
    running = members(c=REFUSED)
    just_restored = restored("c", "cafe0123cccccccc-105a51e1396c")
    (found,) = findings_of(cluster({"a": running, "b": running, "c": just_restored}))

    assert found.code == "restored_beside"
    assert "lacks the catalog, keep c: stop a and b, empty" in found.advice


def advice_for_two_copies(name: str, url: str) -> str:
    pods = [f"{name}-0", f"{name}-1"]
    trouble = "h:1: hello_refused: other_cluster"
    both = [{"node_id": p, "http": url.format(p), "trouble": trouble} for p in pods]
    change = {**FORMER, "term": 0, "members": both}
    replicas = [
        Replica(
            pod, "", status(pod, **change | {"cluster_id": f"{'cafe0123' * 2}-{n}"})
        )
        for n, pod in enumerate(pods)
    ]
    return findings_of(ClusterState(tuple(replicas)))[0].advice


@pytest.mark.parametrize(
    ("name", "url", "namespace"),
    [
        ("service-registry", "http://{}.service-registry-headless.a.svc:8100", "a"),
        ("blue-2", "https://{}.blue-2-headless.team-b.svc:8100", "team-b"),
        ("blue-eu", "http://{}.blue-headless-eu.c.svc.cluster.local:8100", "c"),
        ("service-registry", "https://{}.example.com", "NAMESPACE"),
    ],
)
def test_pods_are_emptied_by_their_claims(name: str, url: str, namespace: str) -> None:
    advice = advice_for_two_copies(name, url)

    delete = f"kubectl -n {namespace} delete"
    assert f"{delete} pvc data-{name}-1 --wait=false && {delete} pod {name}-1" in advice
    assert f"{name}-0" not in advice.partition(": ")[2]


def test_numbered_machines_are_not_taken_for_pods() -> None:
    assert "systemctl" in advice_for_two_copies("host", "http://{}.example.com:8100")


def test_replicas_that_refuse_the_only_one_that_was_asked_are_not_called_down() -> None:
    """On the machine of the refused one, which never learned their addresses."""
    wrong = {**members(a=REFUSED, b=REFUSED), **FORMER}
    *others, c = cluster({"c": wrong}).replicas
    unknown = [
        replace(one, url="", status=None, reason="its address is not known")
        for one in others
    ]
    state = ClusterState((*unknown, c))
    found = findings_of(state)

    assert [one.code for one in found] == ["clusters_not_compared", "not_asked"]
    assert found[0].advice.startswith("empty no disk yet")
    assert found[0].text.startswith("c has data of another cluster than a and b")
    assert found[1].text.startswith("a, b: not asked")
    assert unchecked(state) == ["a", "b"]


def test_both_sides_of_a_refused_certificate_are_one_finding() -> None:
    """The side that refuses it knows the reason; ``b`` was cut off by that."""
    found = findings_of(
        cluster({"a": members(b=BAD_CERTIFICATE), "b": members(a=TOLD, c=TOLD)})
    )

    assert [one.code for one in found] == ["certificate_refused"]
    assert found[0].text.startswith(
        "b: its certificate for the other replicas is refused by a, c:"
        f" {UNKNOWN_AUTHORITY}; unsupported certificate."
    )


@pytest.mark.parametrize("codes", [[], ["not_authenticated", "unknown_key"]])
def test_connected_peer_that_lacks_our_key_is_not_blamed_on_the_port(codes) -> None:
    a = members(c={"trouble": "it does not know our key", "trouble_codes": codes})
    (found,) = findings_of(cluster({"a": a}))
    if_silent = findings_of(cluster({"a": a, "c": "refused"}))

    assert found.code == "not_authenticated"
    assert found.text.endswith("Open connections stay, but new ones fail")
    assert {one.code for one in if_silent} == {"not_authenticated", "out_of_reach"}


@pytest.mark.parametrize("trouble", [TOLD, NO_KEY])
@pytest.mark.parametrize(
    ("own", "effect"),
    [
        ({"caught_up": False, "waiting_for": "a leader"}, "it answers no reads"),
        ({"degraded": ("leader_silent",)}, "its answers may be old"),
    ],
)
def test_replica_that_is_locked_out_is_not_blamed_on_time_or_the_network(
    trouble: dict[str, object], own: dict[str, object], effect: str
) -> None:
    refused = members(a=CUT_OFF | trouble, b=CUT_OFF | trouble)
    *causes, found = findings_of(cluster({"c": refused | own | {"leader": None}}))

    assert causes
    assert found.code == "locked_out"
    assert found.text.endswith(effect)


def test_replica_is_called_locked_out_although_no_leader_is_known() -> None:
    """Only it was asked, and it has not learned where the others are."""
    refused = members(a=CUT_OFF | TOLD, b=CUT_OFF | TOLD)
    waiting = {"leader": None, "caught_up": False, "waiting_for": "a leader"}
    *others, c = cluster({"c": refused | waiting}).replicas
    unknown = [replace(one, url="", status=None, reason="no address") for one in others]
    found = findings_of(ClusterState((*unknown, c)))

    assert [f.code for f in found] == ["certificate_refused", "locked_out", "not_asked"]


def test_replica_that_reaches_the_leader_is_not_called_locked_out() -> None:
    starting = {"caught_up": False, "waiting_for": "the leader's log"}
    found = findings_of(cluster({"c": members(b=CUT_OFF | TOLD) | starting}))

    assert [one.code for one in found] == ["certificate_refused", "not_caught_up"]


def test_older_error_of_the_other_side_is_not_reported() -> None:
    found = findings_of(cluster({"a": members(b=NO_WAY), "b": members(a=TOLD)}))

    assert [one.code for one in found] == ["certificate_refused"]


def test_certificate_that_keeps_us_out_is_named_beside_the_one_for_replicas() -> None:
    """Both have ended, and a renewal of one alone would not do."""
    expired = "its certificate is not trusted here (certificate has expired)"
    refusing = members(b=BAD_CERTIFICATE)
    found = findings_of(cluster({"a": refusing, "b": expired, "c": refusing}))

    assert {one.code for one in found} == {"bad_certificate", "certificate_refused"}


def test_leader_is_unknown_if_only_a_replica_that_is_cut_off_was_asked() -> None:
    """On the machine of a replica whose certificate the others refuse."""
    *others, c = cluster({"c": ALONE | members(a=TOLD, b=TOLD)}).replicas
    silent = [
        replace(one, url="", status=None, reason="its address is not known")
        for one in others
    ]
    state = ClusterState((*silent, c))
    codes = [one.code for one in findings_of(state)]

    assert may_have_leader(state)
    assert "no_leader" not in codes
    assert "not_asked" in codes


@pytest.mark.parametrize(
    "changes",
    [
        *(
            changes
            for _, changes, _ in FINDINGS
            if re.search("trouble|wait", str(changes))
        ),
        {"a": members(c=REFUSED), "c": FORMER},
        {"a": members(c={"trouble": "hello_refused: duplicate_id"})},
        {"a": members(c={"trouble": "hello_refused: other_history"}), "c": "refused"},
        {"c": members(a=NO_KEY, b=CUT_OFF | TOLD)},
        {
            "a": members(c={"trouble": f"{THEIRS_REFUSED}: {verdicts.EXPIRED}"}),
            "c": {"degraded": ["raft_certificate_ends"]},
        },
    ],
)
def test_reworded_sentences_change_no_finding(changes: dict) -> None:
    state = cluster(changes)
    expected = [(one.code, one.advice) for one in findings_of(state)]
    misleading = f"to found the cluster: hello_refused: other_cluster; {OURS_REFUSED}"

    for words in ("other words", misleading):
        for told, member in state.views:
            told.waiting_for = told.waiting_for and words
            member.trouble = member.trouble and words
            member.certificate_problem = member.certificate_problem and words

        assert [(one.code, one.advice) for one in findings_of(state)] == expected != []


def test_reason_stands_behind_a_complaint() -> None:
    told: dict[str, object] = {
        "degraded": ("disk_failed",),
        "reasons": {"disk_failed": "no such device"},
    }
    (found,) = findings_of(cluster({"b": told}))

    assert found.text == "b: its disk has failed (no such device)"


def test_every_finding_has_a_row_here() -> None:
    modules = (TOP / "registry/commands/diagnose/doctor").glob("*.py")
    shared = TOP / "registry/diagnosis/replica_rules.py"
    source = "".join(module.read_text() for module in (*modules, shared))
    codes = set(re.findall(r'(?:yield|return|=) _?[fF]inding\(\s*"(\w+)"', source))

    assert codes - {code for code, _, _ in FINDINGS} == {
        "clock_skew",
        "default_datacenter",
        "clusters_differ",
        "clusters_not_compared",
        "histories_differ",
        "keys_not_backed_up",
        "locked_out",
        "member_alone",
        "members_out_of_reach",
        "no_feeder",
        "not_asked",
        "not_started",
        "not_yet_started",
        "outdated_name",
        "restored_apart",
        "restored_beside",
        "restores_differ",
        "slow_answer",
        "stray_address",
        "tokens_differ",
        "tokens_restored",
    }
    assert len(CHECKS) > 10


def test_a_slow_disk_under_a_cpu_limit_names_that_limit():
    state = cluster({"b": {"sync_p99_ms": 190.0, "cpu_limit": CpuLimit(0.5, 0.0)}})

    (found,) = findings_of(state)

    assert found.text.endswith("190 ms. Its CPU limit may be the cause")
