"""promtool plays the alerts: each fires when it should, and none when all is well."""

from collections.abc import Mapping
from itertools import permutations
from pathlib import Path

import pytest

from tests.deploy.promtool import alerts, play

pytestmark = pytest.mark.before_release

# Longer than most alerts look back and wait.
MINUTES = 30
LATER = {"a leak": 6 * 60 + 5}
# These are played in steps of ten minutes, as each step takes as long.
DAYS_LATER = {
    "never a snapshot": 25 * 60,
    "no snapshots any more": 27 * 60,
    "more keys": 7 * 60,
}
REPLICAS = ("a", "b", "c")
# test_service_alerts.py plays these.
OF_SERVICES = {
    "RegistryServiceDegraded",
    "RegistryServiceCallsFail",
    "RegistryServiceHasNoLeader",
    "RegistryServiceFailedOver",
    "RegistryServiceSlow",
    "RegistryManyFailedOver",
    "RegistryOutagesLeftOut",
    "RegistryDegradedLeftOut",
}

# Values by metric, as promtool has them; one replica's alone: ``metric@replica``.
Series = Mapping[str, str]


def _for_ever(value: str) -> str:
    return f"{value}x{max(LATER.values())}"


def _lately(before: str, now: str) -> str:
    """Change it five minutes before we look."""
    return f"{before}x{MINUTES - 6} {now}x5"


KEY_REQUESTS = 'registry_requests_total{route="/v1/kv/{key}", status="%s"}'
WELL: Series = {
    "up": _for_ever("1"),
    "registry_raft_is_leader": _for_ever("0"),
    "registry_raft_is_leader@a": _for_ever("1"),
    "registry_raft_contact_age_seconds": _for_ever("0"),
    "registry_raft_caught_up": _for_ever("1"),
    "registry_raft_applied_index": _for_ever("2+100"),
    "registry_cluster_new": _for_ever("0"),
    'registry_degraded{code="duplicate_id"}': _for_ever("_"),
    'registry_degraded{code="evictions_held"}': _for_ever("_"),
    'registry_degraded{code="lagging"}': _for_ever("_"),
    "process_start_time_seconds": _for_ever("1"),
    "registry_raft_rollbacks_found_total": _for_ever("0"),
    'registry_proposals_total{result="done"}': _for_ever("0+600"),
    'registry_proposals_total{result="outcome_unknown"}': _for_ever("0"),
    'registry_raft_peer_up{peer="first"}': _for_ever("1"),
    'registry_raft_peer_up{peer="second"}': _for_ever("1"),
    'registry_tokens_differ{peer="first"}': _for_ever("0"),
    "registry_raft_slow_syncs_total": _for_ever("0"),
    'registry_sync_age_seconds{sync="vm"}': _for_ever("5"),
    'registry_sync_age_seconds{sync="@west"}': _for_ever("5"),
    'registry_link_services_needed{sync="@west"}': _for_ever("0"),
    'registry_sync_problems{sync="vm"}': _for_ever("0"),
    'registry_service_down{service_name="shop"}': _for_ever("_"),
    "registry_raft_disk_free_bytes": _for_ever("2e9"),
    "registry_raft_disk_free_inodes": _for_ever("1e6"),
    'registry_degraded{code="disk_low"}': _for_ever("_"),
    "registry_raft_links_rejected_total": _for_ever("0"),
    "registry_snapshot_saved_timestamp_seconds": _for_ever("0"),
    "registry_snapshot_saved_timestamp_seconds@b": _for_ever("0+60"),
    'registry_certificate_ends_soon{purpose="raft"}': _for_ever("0"),
    "registry_evictions_held": _for_ever("0"),
    "registry_leases_silent": _for_ever("_"),
    "registry_services_healthy": _for_ever("100"),
    "registry_health_check_lag_seconds": _for_ever("0"),
    'registry_requests_shed_total{kind="costly"}': _for_ever("0"),
    "registry_connections_refused_total": _for_ever("0"),
    'registry_breaker_state{state="open"}': _for_ever("0"),
    "registry_panic": _for_ever("0"),
    'registry_xds_rejections_total{type="cluster"}': _for_ever("0"),
    "process_resident_memory_bytes": _for_ever("1e8"),
    "registry_registrations": _for_ever("100"),
    "registry_keys": _for_ever("100"),
    "registry_tokens_expiring": _for_ever("0"),
    'registry_token_refusals_total{reason="removed"}': _for_ever("0"),
    "registry_keys_limit": _for_ever("5e5"),
    "registry_keys_bytes": _for_ever("1e4"),
    "registry_keys_limit_bytes": _for_ever("5e8"),
    "registry_sessions": _for_ever("3"),
    "registry_sessions_limit": _for_ever("1e5"),
    'registry_refusals_total{code="too_many_keys"}': _for_ever("0"),
    "registry_locks_held": _for_ever("15000"),
    "registry_locks_delayed": _for_ever("0"),
    'registry_limit_used{limit="memory"}': _for_ever("79"),
    'registry_limit_maximum{limit="memory"}': _for_ever("100"),
    "registry_locks_limit": _for_ever("20000"),
    'registry_refusals_total{code="too_many_locks"}': _for_ever("0"),
    # Programs that wait for a lock, and sessions that have ended.
    'registry_proposals_total{result="refused"}': _for_ever("0+600"),
    'registry_refusals_total{code="session_refused"}': _for_ever("0+60"),
    'registry_refusals_total{code="lock_held"}': _for_ever("0+600"),
    KEY_REQUESTS % "4xx": _for_ever("0+600"),
    KEY_REQUESTS % "5xx": _for_ever("0"),
    "hana_log_oldest_unsent_seconds": _for_ever("0"),
    "hana_log_dropped_spool_full_total": _for_ever("0"),
    "hana_log_dropped_queue_full_total": _for_ever("0"),
    "hana_log_dead_lettered_total": _for_ever("0"),
}


def _split(metric: str) -> tuple[str, str]:
    """Return the series and the replica. The name of a link also has an @."""
    name, _, replica = metric.rpartition("@")
    return (name, replica) if replica in REPLICAS else (metric, "")


SILENT = {
    metric: _lately(values.partition("x")[0], "stale _")
    for metric, values in WELL.items()
}
DOWN = _lately("1", "0")
TROUBLES: dict[str, tuple[Series, set[str]]] = {
    "all is well": ({}, set()),
    "a replica has missed the tokens": (
        {'registry_tokens_differ{peer="first"}@c': _for_ever("1")},
        {"RegistryTokensDiffer"},
    ),
    "no leader": (
        {
            "registry_raft_is_leader@a": DOWN,
            "registry_raft_contact_age_seconds": _lately("0", "100+60"),
        },
        {"RegistryHasNoLeader", "RegistryReplicaAlone"},
    ),
    "only the leader cannot be scraped": (
        {f"{_split(metric)[0]}@a": SILENT[metric] for metric in WELL}
        | {"registry_raft_is_leader@a": _lately("1", "stale _"), "up@a": DOWN},
        {"RegistryReplicaDown"},
    ),
    "all replicas are down": (
        {**SILENT, "up": DOWN},
        {"RegistryHasNoLeader", "RegistryReplicaDown"},
    ),
    "one replica is down": ({"up@c": DOWN}, {"RegistryReplicaDown"}),
    "no replica is scraped": (SILENT, {"RegistryNotWatched"}),
    "all began again on empty disks": (
        {
            "registry_cluster_new": _lately("0", "1"),
            "registry_raft_applied_index": _lately("5000", "2+100"),
        },
        {"RegistryBeganEmpty"},
    ),
    "a first installation": ({"registry_cluster_new": _for_ever("1")}, set()),
    "a disk of a first installation is replaced": (
        {
            "registry_cluster_new": _for_ever("1"),
            "registry_raft_applied_index@c": _lately("2+100", "0"),
        },
        set(),
    ),
    "one is alone": (
        {"registry_raft_contact_age_seconds@c": _for_ever("0+60")},
        {"RegistryReplicaAlone"},
    ),
    "one has been alone since its start": (
        {"registry_raft_contact_age_seconds@c": _for_ever("_")},
        {"RegistryReplicaAlone"},
    ),
    "one lags": (
        {'registry_degraded{code="lagging"}@c': _for_ever("1")},
        {"RegistryReplicaLags"},
    ),
    "one lags for a moment": (
        {'registry_degraded{code="lagging"}@c': f"_x{MINUTES} 1"},
        set(),
    ),
    "one never catches up": (
        {"registry_raft_caught_up@c": _for_ever("0")},
        {"RegistryReplicaNotReady"},
    ),
    "one ends and starts again": (
        {"process_start_time_seconds@c": _for_ever("1+240")},
        {"RegistryReplicaRestarts"},
    ),
    "one reports a problem": (
        {'registry_degraded{code="duplicate_id"}@c': _for_ever("1")},
        {"RegistryReplicaDegraded"},
    ),
    "one reports a problem that has an alert": (
        {
            'registry_degraded{code="evictions_held"}@a': _for_ever("1"),
            "registry_evictions_held@a": _for_ever("1"),
        },
        {"RegistryEvictionsHeld"},
    ),
    "one is no target any more": (
        {f"{_split(metric)[0]}@c": _for_ever("_") for metric in WELL},
        {"RegistryReplicaNotWatched"},
    ),
    "writes end without an answer": (
        {'registry_proposals_total{result="outcome_unknown"}': _for_ever("0+1")},
        {"RegistryOutcomesUnknown"},
    ),
    "a service is down": (
        {'registry_service_down{service_name="shop"}': _for_ever("1")},
        {"RegistryServiceDown"},
    ),
    "only a follower still shows an outage": (
        {'registry_service_down{service_name="shop"}@c': _for_ever("1")},
        set(),
    ),
    "a sync that is gone": (
        {'registry_sync_age_seconds{sync="vm"}': _for_ever("0+60")},
        {"RegistrySyncOutdated"},
    ),
    "a broken link": (
        {'registry_sync_age_seconds{sync="@west"}': _lately("5", "65+60")},
        {"RegistryLinkBroken"},
    ),
    "a link that callers need works": (
        {'registry_link_services_needed{sync="@west"}': _for_ever("1")},
        set(),
    ),
    "a link that callers needed has expired": (
        {
            'registry_sync_age_seconds{sync="@west"}': _for_ever("5+60"),
            'registry_link_services_needed{sync="@west"}': "1 " + _for_ever("0"),
        },
        {"RegistryLinkBroken", "RegistryNeededLinkBroken"},
    ),
    "a sync with a broken file": (
        {'registry_sync_problems{sync="vm"}': _for_ever("1")},
        {"RegistrySyncIncomplete"},
    ),
    "a slow disk": (
        {"registry_raft_slow_syncs_total@b": _for_ever("0+1")},
        {"RegistryDiskSlow"},
    ),
    "a full disk": (
        {"registry_raft_disk_free_bytes@b": _for_ever("1e8")},
        {"RegistryDiskNearlyFull"},
    ),
    "a disk without inodes": (
        {"registry_raft_disk_free_inodes@b": _for_ever("10")},
        {"RegistryDiskNearlyFull"},
    ),
    "a disk whose quota is used up": (
        {'registry_degraded{code="disk_low"}@b': _for_ever("1")},
        {"RegistryDiskNearlyFull"},
    ),
    "a disk so full that the replica ended": (
        {
            "registry_raft_disk_free_bytes@b": _lately("1e8", "stale _"),
            "up@b": DOWN,
        },
        {"RegistryDiskNearlyFull", "RegistryReplicaDown"},
    ),
    "a disk that cannot be asked": (
        {"registry_raft_disk_free_bytes@b": _for_ever("_")},
        {"RegistryDiskNotChecked"},
    ),
    "a disk that went back": (
        {"registry_raft_rollbacks_found_total@b": _for_ever("1")},
        {"RegistryDiskWentBack"},
    ),
    "never a snapshot": (
        {"registry_snapshot_saved_timestamp_seconds@b": _for_ever("0")},
        {"RegistryNeverBackedUp"},
    ),
    "no snapshots any more": (
        {"registry_snapshot_saved_timestamp_seconds@b": _for_ever("60")},
        {"RegistryNotBackedUp"},
    ),
    "strangers": (
        {"registry_raft_links_rejected_total@b": _for_ever("0+2")},
        {"RegistryStrangersAtRaftPort"},
    ),
    "a token expires": (
        {"registry_tokens_expiring": _for_ever("1")},
        {"RegistryTokensExpire"},
    ),
    "a known token is refused": (
        {'registry_token_refusals_total{reason="removed"}@b': _for_ever("0+2")},
        {"RegistryTokenRefused"},
    ),
    "a follower has missed a rotation": (
        {"registry_tokens_expiring@c": _for_ever("1")},
        set(),
    ),
    "an old certificate": (
        {'registry_certificate_ends_soon{purpose="raft"}@b': _for_ever("1")},
        {"RegistryCertificateEnds"},
    ),
    "an expired certificate, so that no metrics can be read": (
        {
            'registry_certificate_ends_soon{purpose="raft"}@b': _lately("1", "stale _"),
            "up@b": DOWN,
        },
        {"RegistryCertificateEnds", "RegistryReplicaDown"},
    ),
    "many silent services, at a leader of 0.3.0": (
        {"registry_evictions_held@a": _for_ever("1")},
        {"RegistryEvictionsHeld"},
    ),
    "many silent services": (
        {
            "registry_evictions_held@a": _for_ever("1"),
            "registry_leases_silent": _for_ever("0"),
            "registry_leases_silent@a": _for_ever("5"),
        },
        {"RegistryEvictionsHeld"},
    ),
    "many silent jobs and drained instances, and a few others": (
        {
            "registry_evictions_held@a": _for_ever("1"),
            "registry_leases_silent@a": _for_ever("4"),
        },
        set(),
    ),
    "services that vanish": (
        {"registry_services_healthy": _lately("100", "60")},
        {"RegistryServicesVanish"},
    ),
    "services that vanish, and a replica that does not hear of it": (
        {
            "registry_services_healthy": _lately("100", "60"),
            "registry_services_healthy@c": _for_ever("100"),
        },
        {"RegistryServicesVanish"},
    ),
    "late checks": (
        {"registry_health_check_lag_seconds@a": _for_ever("9")},
        {"RegistryChecksLate"},
    ),
    "a flood": (
        {'registry_requests_shed_total{kind="costly"}@b': _for_ever("0+9")},
        {"RegistryAskedTooMuch"},
    ),
    "an open breaker": (
        {'registry_breaker_state{state="open"}': _for_ever("1")},
        {"RegistryBreakersStayOpen"},
    ),
    "a panic": ({"registry_panic": _for_ever("1")}, {"RegistryPanics"}),
    "Envoy rejects a cluster": (
        {'registry_xds_rejections_total{type="cluster"}@b': _lately("0", "1")},
        {"RegistryXdsRejected"},
    ),
    "a leak": (
        {"process_resident_memory_bytes@c": _for_ever("1e8+1e5")},
        {"RegistryMemoryGrows"},
    ),
    "more keys": (
        {
            "process_resident_memory_bytes": _for_ever("1e8+1e6"),
            "registry_keys_bytes": _for_ever("0+8e5"),
        },
        set(),
    ),
    "a leak fills the memory": (
        {'registry_limit_used{limit="memory"}': _for_ever("80")},
        {"RegistryLimitNearlyFull"},
    ),
    "many keys": ({"registry_keys": _for_ever("4e5")}, {"RegistryKeysNearlyFull"}),
    "large keys": (
        {"registry_keys_bytes": _for_ever("4e8")},
        {"RegistryKeysNearlyFull"},
    ),
    "many sessions": (
        {"registry_sessions": _for_ever("9e4")},
        {"RegistryKeysNearlyFull"},
    ),
    "a key finds no room": (
        {'registry_refusals_total{code="too_many_keys"}@b': _lately("0", "1")},
        {"RegistryKeysFull"},
    ),
    "many locks": (
        {"registry_locks_delayed": _for_ever("1000")},
        {"RegistryLocksNearlyFull"},
    ),
    "a lock finds no room": (
        {'registry_refusals_total{code="too_many_locks"}@b': _lately("0", "1")},
        {"RegistryLocksFull"},
    ),
    "requests for keys fail": (
        {KEY_REQUESTS % "5xx" + "@c": _for_ever("0+60")},
        {"RegistryKeyRequestsFail"},
    ),
    "requests for keys failed in an election": (
        {KEY_REQUESTS % "5xx": _lately("0", "500")},
        set(),
    ),
    "logs that wait": (
        {"hana_log_oldest_unsent_seconds@c": _for_ever("1000")},
        {"RegistryLogsNotShipped"},
    ),
    "logs that are lost": (
        {"hana_log_dropped_queue_full_total@c": _for_ever("0+9")},
        {"RegistryLogsLost"},
    ),
    "logs that are refused": (
        {"hana_log_dead_lettered_total@c": _for_ever("0+9")},
        {"RegistryLogsLost"},
    ),
    "too many connections": (
        {"registry_connections_refused_total@c": _for_ever("0+9")},
        {"RegistryAskedTooMuch"},
    ),
}


def _input(changes: Series) -> list[dict[str, str]]:
    """Write the series of all replicas as promtool takes them."""
    given = []
    for metric in WELL:
        name, replica = _split(metric)
        for one in (replica,) if replica else REPLICAS:
            own = f"{name}@{one}"
            values = changes.get(own) or changes.get(name) or WELL.get(own, WELL[name])
            if replica or own not in WELL:
                family, _, labels = name.rstrip("}").partition("{")
                labelled = f'job="service-registry",instance="{one}",{labels}'
                given.append({"series": f"{family}{{{labelled}}}", "values": values})
    return given


@pytest.mark.parametrize("is_slow", [False, True], ids=["minutes", "days"])
@pytest.mark.slow
def test_each_alert_fires_when_it_should(is_slow: bool, tmp_path: Path) -> None:
    interval = "10m" if is_slow else "1m"
    later = DAYS_LATER if is_slow else LATER
    tests = [
        {
            "name": trouble,
            "interval": interval,
            "input_series": _input(changes),
            "promql_expr_test": [_firing(expected, later.get(trouble, MINUTES))],
        }
        for trouble, (changes, expected) in TROUBLES.items()
        if (trouble in DAYS_LATER) == is_slow
    ]
    play(tests, tmp_path, interval=interval)


@pytest.mark.slow
def test_missing_backups_are_reported_until_there_is_one(tmp_path: Path) -> None:
    """Replicas forget the time of the last snapshot when they restart."""
    hour = 6  # samples
    saved = 'registry_snapshot_saved_timestamp_seconds{job="service-registry"}'
    new_s = 150 * 3600
    # They also restart soon after the new snapshot.
    values = f"60x{30 * hour} 0x{120 * hour} {new_s}x3 0x{30 * hour}"
    # By hour.
    expected = {25: False, 28: True, 100: True, 149: True, 152: False, 178: True}
    firing = 'count(ALERTS{alertname="RegistryNotBackedUp", alertstate="firing"})'
    test = {
        "interval": "10m",
        "input_series": [{"series": saved, "values": values}],
        "promql_expr_test": [
            {
                "expr": firing,
                "eval_time": f"{at}h",
                "exp_samples": [{"labels": "{}", "value": 1}] if fires else [],
            }
            for at, fires in expected.items()
        ],
    }
    play([test], tmp_path, interval="10m", only="BackedUp")


@pytest.mark.slow
def test_only_a_lasting_difference_of_tokens_alerts(tmp_path: Path) -> None:
    # These clusters share one job. A replica has a letter for its file in each minute,
    # or a dash while it is down or too old to compare.
    clusters = {
        "missed": ("n" * 20, "n" * 20, "o" * 20),
        "rotated": ("n" * 20, "o" * 5 + "n" * 15, "o" * 9 + "n" * 11),
        "upgraded": ("x" * 20, "-" * 5 + "x" * 15, "-" * 20),
        "split": ("n" * 20, "o" * 20, "-" * 20),
    }
    series = [
        {
            "series": 'registry_tokens_differ{job="service-registry",'
            f' instance="{name}-{one}", peer="{peer}"}}',
            "values": " ".join(
                "_" if "-" in pair else str(len({*pair}) - 1)
                for pair in zip(files[one], files[peer], strict=True)
            ),
        }
        for name, files in clusters.items()
        for one, peer in permutations(range(3), 2)
    ]
    ever = {
        "expr": 'count by (instance) (max_over_time(ALERTS{alertstate="firing"}[1h]))',
        "eval_time": "19m",
        "exp_samples": [
            {"labels": f'{{instance="{instance}"}}', "value": 1}
            for instance in ("missed-2", "split-0", "split-1")
        ],
    }
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [ever]}
    play([test], tmp_path, interval="1m", only="Tokens")


@pytest.mark.slow
def test_alerts_name_a_limit_and_its_filler_once(tmp_path: Path) -> None:
    values = {"registry_keys_bytes{%s}": 90, "registry_keys_limit_bytes{%s}": 100}
    for limit, used, filler in (
        ("memory", 104, 'kind="services", filler="job-*"'),
        ("watchers", 80, 'kind="address", filler=""'),
        ("services", 85, ""),
        ("drains", 79, ""),
        ("key_bytes", 90, 'kind="keys", filler="tmp/*"'),
    ):
        values[f'registry_limit_used{{%s, limit="{limit}"}}'] = used
        values[f'registry_limit_maximum{{%s, limit="{limit}"}}'] = 100
        if filler:
            values[f'registry_limit_filler_ratio{{%s, limit="{limit}", {filler}}}'] = 1
    summaries = {
        ("RegistryLimitNearlyFull", "limit"): {
            "memory": "The shared limit `memory` is 104% full;"
            " the services job-*: 100% of that",
            "watchers": "The shared limit `watchers` is 80% full;"
            " the address that `registry doctor` names: 100% of that",
            "services": "The shared limit `services` is 85% full",
        },
        ("RegistryKeysNearlyFull", "kind"): {
            "bytes": "The key-value store has 90% of the allowed bytes;"
            " the keys tmp/*: 100% of that"
        },
    }
    labels = {"job": "service-registry", "severity": "ticket"}
    test = {
        "interval": "1m",
        "input_series": [
            {"series": name % 'job="service-registry"', "values": f"{value}x10"}
            for name, value in values.items()
        ],
        "alert_rule_test": [
            {
                "eval_time": "6m",
                "alertname": name,
                "exp_alerts": [
                    {
                        "exp_labels": labels | {label: value},
                        "exp_annotations": alerts()[name]["annotations"]
                        | {"summary": summary},
                    }
                    for value, summary in texts.items()
                ],
            }
            for (name, label), texts in summaries.items()
        ],
    }
    play([test], tmp_path, interval="1m", only="NearlyFull")


FEEDER = "registry_read_replica_has_feeder"
STALE, UNFED = "RegistryReadReplicaStale", "RegistryReadReplicasUnfed"
READER: Series = {
    "up": _for_ever("1"),
    FEEDER: _for_ever("1"),
    "registry_raft_caught_up": _for_ever("1"),
    "registry_raft_is_leader": _for_ever("0"),
    "registry_raft_contact_age_seconds": _for_ever("0"),
}
LOST_FEEDER = {FEEDER: _lately("1", "0")}
NOT_BACKED_UP = {"registry_snapshot_saved_timestamp_seconds@b": _for_ever("0")}
# The changes of the members, those of each read replica, and the alerts.
OF_READERS: dict[str, tuple[Series, list[Series], set[str]]] = {
    "well": ({}, [{}, {}], set()),
    "all have gone": ({}, [dict.fromkeys(READER, "1x5 stale") | {"up": DOWN}], set()),
    "one has no feeder": ({}, [LOST_FEEDER, {}], {STALE}),
    "one lags": ({}, [{"registry_raft_lag_seconds": _lately("0", "20")}], {STALE}),
    "none has a feeder": ({}, [LOST_FEEDER, LOST_FEEDER], {STALE, UNFED}),
    "new ones cannot log in": (
        {},
        [dict.fromkeys((FEEDER, "registry_raft_caught_up"), _for_ever("0"))],
        {STALE},
    ),
    "the members have no leader": (
        {
            "registry_raft_is_leader@a": _lately("1", "0"),
            "registry_raft_contact_age_seconds": _lately("0", "99"),
        },
        [LOST_FEEDER],
        {"RegistryHasNoLeader", "RegistryReplicaAlone"},
    ),
    "a lock finds no room": (
        {},
        [{'registry_refusals_total{code="too_many_locks"}': _lately("0", "1")}],
        {"RegistryLocksFull"},
    ),
}


def _of_readers(readers: list[Series]) -> list[dict[str, str]]:
    given = []
    for number, changes in enumerate(readers):
        for name, values in {**READER, **changes}.items():
            family, _, labels = name.rstrip("}").partition("{")
            labelled = f'job="service-registry-read",instance="r{number}",{labels}'
            given.append({"series": f"{family}{{{labelled}}}", "values": values})
    return given


def _firing(names: set[str], minutes: int) -> dict[str, object]:
    return {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"}) > bool 0',
        "eval_time": f"{minutes}m",
        "exp_samples": [
            {"labels": f'{{alertname="{name}"}}', "value": 1} for name in sorted(names)
        ],
    }


@pytest.mark.slow
def test_read_replicas_alert_only_while_they_run(tmp_path: Path) -> None:
    tests = [
        {
            "name": trouble,
            "interval": "1m",
            "input_series": _input(of_members) + _of_readers(readers),
            "promql_expr_test": [_firing(expected, MINUTES)],
        }
        for trouble, (of_members, readers, expected) in OF_READERS.items()
    ]
    play(tests, tmp_path, interval="1m")


def test_each_alert_is_tested() -> None:
    cases = (*TROUBLES.values(), *OF_READERS.values())
    tested = set().union(*(case[-1] for case in cases))

    assert tested | OF_SERVICES == alerts().keys()
