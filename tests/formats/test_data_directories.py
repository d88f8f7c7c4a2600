"""Data directories and snapshots of released versions can be read completely."""

import json
import lzma
import math
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from bench.launchers.cluster import ALONE, ProcessCluster, process_cluster
from bench.launchers.http import instances
from bench.launchers.releases import RELEASES
from bench.launchers.waiting import wait_until
from cluster.storage.files import DirectoryFiles
from cluster.storage.recovery import EndMarker
from registry.client.watching.disk_cache import DiskCache, files_for
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog.causes.cause_texts import CRASHED, REPLACED
from registry.state.catalog.indexes import stands_for
from registry.state.catalog.outages.outage_kinds import ServiceState
from registry.state.catalog.policies.policy import newer_fields
from registry.state.catalog.snapshots.sections import sections_of
from registry.state.catalog.state import State
from registry.state.keys.records import NodeSession
from tests.formats import (
    features_of_0_4,
    features_of_0_5,
    features_of_0_6,
    later_features,
)
from tests.formats.asking import FIRST, SECOND, call, register, send
from tests.formats.command_histories import content
from tests.formats.data_directories import (
    ADDRESSES,
    ANSWERS,
    CACHE,
    CACHED_CLUSTER,
    LOGIN,
    MARKS,
    NO_CHECKS,
    ONLY_IN_SNAPSHOT,
    REPLAYED,
    SAMPLES,
    SNAPSHOT,
    addresses,
    answers,
    marks,
    registry,
    unpack_disks,
)
from tests.formats.logins import ADMIN, Login, guarded_cluster, with_token
from tests.formats.replay import read_directory

# The first release has no `high-water`, no API of Consul or Eureka, and keeps the
# spellings of an address apart.
FIRST_RELEASE, *LATER_RELEASES = RELEASES
# These samples were written with tokens, and hold what ``later_features`` writes.
SINCE_0_3 = LATER_RELEASES[1:]
SINCE_0_4 = LATER_RELEASES[2:]
SINCE_0_5 = LATER_RELEASES[3:]
SINCE_0_6 = LATER_RELEASES[4:]
# The keys of these objects are a user's data, so another key is no new field.
MAPS = ("metadata", "Meta", "TaggedAddresses", "Services", "/v1/catalog/services")
# Up to 0.4.0, Consul's API wrote all durations in seconds.
CORRECTED = [("86400s", "24h0m0s")]

in_snapshot_and_log = pytest.mark.parametrize("place", ["saved", "logged"])


def recorded(release: str, file: str) -> Any:
    return json.loads((SAMPLES / f"data-{release}" / file).read_text())


def differences(expected: Any, found: Any, *at: object) -> Iterator[str]:
    """Name each value that is lost or changed. New fields are allowed."""
    place = " > ".join(map(str, at))
    is_map = bool(at) and at[-1] in MAPS
    if isinstance(expected, dict) and isinstance(found, dict):
        if is_map and (added := found.keys() - expected.keys()):
            yield f"{place} has gained {sorted(added)}"
        for key, value in expected.items():
            if key in found:
                yield from differences(value, found[key], *at, key)
            else:
                yield f"{place} has lost {key}"
    elif isinstance(expected, list) and isinstance(found, list):
        if len(expected) != len(found):
            yield f"{place} had {len(expected)} items and has {len(found)}"
        for number, pair in enumerate(zip(expected, found, strict=False)):
            yield from differences(*pair, *at, number)
    elif (expected, found) in CORRECTED:
        return
    elif json.dumps(expected) != json.dumps(found):  # For Python, True equals 1.
        yield f"{place} was {expected!r} and is {found!r}"


def assert_answers(cluster: ProcessCluster, expected: dict[str, Any]) -> None:
    cluster.wait_caught_up()
    for replica in cluster:
        found = list(differences(expected, answers(replica.url, expected)))
        assert not found, "\n".join([f"replica {replica.node_id}:", *found])


@pytest.mark.e2e
@pytest.mark.parametrize("release", RELEASES)
def test_replicas_answer_as_the_release_did_before_and_after_finalizing(
    release: str, tmp_path: Path
) -> None:
    expected = recorded(release, ANSWERS)
    disks = unpack_disks(release, tmp_path)
    with process_cluster(disks, settings=lambda _: NO_CHECKS) as three:
        assert_answers(three, expected)

        send(three.urls[0], "POST /upgrade/finalize")
        assert_answers(three, expected)

        for replica in three:
            replica.kill()
        three.start()
        assert_answers(three, expected)


@pytest.mark.e2e
@pytest.mark.parametrize("release", RELEASES)
def test_a_saved_snapshot_is_restored(release: str, tmp_path: Path) -> None:
    expected = {
        path: answer
        for path, answer in recorded(release, ANSWERS).items()
        if any(word in path for word in ONLY_IN_SNAPSHOT)
    }
    disks = unpack_disks(release, tmp_path)
    registry("snapshot", "restore", disks / SNAPSHOT, "--data-dir", disks / ALONE)
    with process_cluster(disks, size=1, settings=lambda _: NO_CHECKS) as one:
        assert_answers(one, expected)


@pytest.mark.parametrize("release", SINCE_0_3)
def test_snapshot_and_log_give_the_catalog_and_outcomes_of_the_release(
    release: str, tmp_path: Path
) -> None:
    packed = (SAMPLES / f"data-{release}" / REPLAYED).read_bytes()
    chunks, crc = msgspec.msgpack.decode(lzma.decompress(packed))
    machine, found_crc = read_directory(unpack_disks(release, tmp_path) / "a")

    assert content(machine.snapshot()) == content(chunks)
    assert found_crc == crc


def features_of_schemas_8_to_11(state: State) -> dict[str, int]:
    living = [lease.registration for lease in state.leases.values()]
    own = [r for r in living if r.name and not r.protocol and r.copy is None]
    causes = [
        g.cause
        for t in (state.tombstones.gone, state.tombstones.ended)
        for g in t.entries.values()
    ]
    outages = [outage.state for _, outage in state.outages.items()]
    return {
        "lenient checks": sum(r.has_lenient_check for r in own),
        "checks of another port": sum(bool(r.check and r.check.other) for r in own),
        "separate instances": sum(r.is_separate for r in own),
        "named checks": sum(bool(r.checks) for r in own),
        "exclusive addresses": sum(r.exclusive for r in own),
        "shared addresses": sum(r.shares_address for r in own),
        "replaced": sum(cause.startswith(REPLACED) for cause in causes),
        "replaced in maintenance": len(state.tombstones.gone.maintenance),
        "machines with checks": sum(bool(not r.name and r.checks) for r in living),
        "machines in maintenance": sum(
            not r.name and r.service_id in state.drains.maintenance for r in living
        ),
        "bodies": len(state.results.bodies),
        "substitutes": sum(bool(stands_for(r)) for r in living),
        "syncs": len(state.syncs.records),
        "copies": sum(r.copy is not None for r in living),
        "crashes": sum(cause.startswith(CRASHED) for cause in causes),
        "outages": outages.count(ServiceState.DOWN),
        "dismissals": outages.count(ServiceState.DISMISSED),
        "callers": len(state.callers.entries),
    }


def features_of_schema_12(machine: ReplicatedCatalog) -> dict[str, int]:
    catalog, keys = machine.catalog, machine.keys.store
    items = {
        section.tag: len(section.items()) for section in sections_of(machine.state)
    }
    tags = (
        *("reservations", "waiting_copies", "policy_history", "remote_history"),
        *("failovers", "expectations", "left_expectations", "contacts", "relapses"),
    )
    return {tag: items[tag] for tag in tags} | {
        "keys": len(keys.pairs),
        "sessions": len(keys.sessions),
        "links": len(catalog.failovers.datacenters()),
    }


def features_of_schema_13(machine: ReplicatedCatalog) -> dict[str, int]:
    state, sessions = machine.state, machine.keys.store.sessions.values()
    releases = state.policies.history.releases.values()
    living = [lease.registration for lease in state.leases.values()]
    return {s.tag: len(s.items()) for s in sections_of(state) if s.schema == 13} | {
        "sessions of nodes": sum(isinstance(one, NodeSession) for one in sessions),
        "unlisted versions": sum(len(one.unlisted) for one in releases),
        "counted old instances": sum(one.old_instances for one in releases),
        "held-back copies": sum(one.is_held_back for one in living),
    }


def features_of_schema_14(machine: ReplicatedCatalog) -> dict[str, int]:
    policies = machine.catalog.policies
    routes = list(policies.applied.values())
    newer = [newer_fields(policies.in_force(name)) for name in policies.names()]
    return {
        "applied routes": len(routes) - routes.count(None),
        "applied files without a route": routes.count(None),
        "newer fields of policies": sum(map(len, newer)),
    }


def features(release: str, machine: ReplicatedCatalog) -> dict[str, int]:
    found = features_of_schemas_8_to_11(machine.state)
    if release in SINCE_0_4:
        found |= features_of_schema_12(machine)
    if release in SINCE_0_5:
        found |= features_of_schema_13(machine)
    if release in SINCE_0_6:
        found |= features_of_schema_14(machine)
    return found


@pytest.mark.parametrize("release", SINCE_0_3)
def test_each_feature_is_in_the_snapshot_and_in_the_log(
    release: str, tmp_path: Path
) -> None:
    folder = unpack_disks(release, tmp_path) / "a"
    saved = features(release, read_directory(folder, with_log=False)[0])
    both = features(release, read_directory(folder)[0])

    assert [name for name in saved if not 0 < saved[name] < both[name]] == []


@pytest.mark.e2e
@pytest.mark.parametrize("release", SINCE_0_4)
def test_stored_locks_keep_their_holders_and_delays(
    release: str, tmp_path: Path
) -> None:
    """Locks last only a minute, so this test has a cluster of its own.

    Restoring the snapshot has ended the ``saved`` locks.
    """
    disks, login = unpack_disks(release, tmp_path), Login(**recorded(release, LOGIN))
    stored = read_directory(disks / "a")[0].locks.store.sessions
    with guarded_cluster(disks, login, NO_CHECKS) as three:
        url, team = three.urls[0], with_token(three.urls[1], login.token)
        for name in ("team-held-logged", "leader:team-elected-logged"):
            renewed = send(team, f"POST /locks/{name}/grant-1")
            assert renewed["fence"] == stored[name].created_at
        for kind, status in (("held", 409), ("broken", 409), ("released", 200)):
            assert call(team, f"PUT /locks/team-{kind}-logged/grant-2").status == status
        assert len(instances(url, "team-elected-logged", query="?tag=leader")) == 1

        session = send(team, "PUT /v1/session/create")["ID"]
        taken = send(team, f"PUT /v1/kv/team/logged/delayed?acquire={session}")
        assert taken.body == b"false"


# Replicas and callers start without the files below, so the tests ask the readers.


@pytest.mark.parametrize("release", LATER_RELEASES)
def test_high_water_marks_are_read(release: str, tmp_path: Path) -> None:
    cluster_id = recorded(release, ANSWERS)["/cluster"]["cluster_id"]

    assert marks(unpack_disks(release, tmp_path), cluster_id) == recorded(
        release, MARKS
    )


@pytest.mark.parametrize("release", LATER_RELEASES)
def test_the_marker_of_the_newest_segment_is_read(release: str, tmp_path: Path) -> None:
    cluster_id = recorded(release, ANSWERS)["/cluster"]["cluster_id"]
    folder = unpack_disks(release, tmp_path) / "a"
    newest = int(max(folder.glob("wal-*")).stem.removeprefix("wal-"), 16)
    files = DirectoryFiles(folder)
    marker = EndMarker(files, files.names())

    assert marker.names_later(newest - 1, cluster_id)
    assert not marker.names_later(newest, cluster_id)


@pytest.mark.parametrize("release", SINCE_0_6)
def test_member_addresses_are_read(release: str, tmp_path: Path) -> None:
    cluster_id = recorded(release, ANSWERS)["/cluster"]["cluster_id"]
    found = addresses(unpack_disks(release, tmp_path), cluster_id)

    assert found == recorded(release, ADDRESSES)
    assert ["".join(peers) for peers in found.values()] == ["bc", "ac", "ab"]


@pytest.mark.parametrize("release", SINCE_0_6)
async def test_a_caller_finds_its_cluster_and_lists_in_its_cache(
    release: str, tmp_path: Path
) -> None:
    """No whole client starts, as the saved ports may belong to other programs now."""
    cluster = recorded(release, CACHED_CLUSTER)
    folder = unpack_disks(release, tmp_path) / CACHE
    folder.chmod(0o700)
    caller: Any = {"caller": features_of_0_6.CALLER, "token": ADMIN, "headers": None}
    cache = DiskCache(files_for(folder, math.inf, urls=cluster["urls"][:1], **caller))

    cluster_id, members = await cache.recall()
    assert (cluster_id, set(members)) == (cluster["id"], set(cluster["urls"]))

    written = [
        json.loads(f.read_bytes().split(b"\n")[1]) for f in folder.glob("*.list")
    ]
    assert {one["name"] for one in written} >= set(features_of_0_6.WATCHED)
    for expected in written:
        found = json.loads(msgspec.json.encode(await cache.load(expected["name"])))
        for one in (expected, found):
            one["vacated"].sort()  # It is a set.
        assert list(differences(expected, found, expected["name"])) == []


@pytest.mark.e2e
def test_spellings_of_an_address_merge_when_the_upgrade_is_finalized(
    tmp_path: Path,
) -> None:
    disks = unpack_disks(FIRST_RELEASE, tmp_path)
    with process_cluster(disks, settings=lambda _: NO_CHECKS) as three:
        a, b, c = three.urls
        register(a, "billing-3", "[FD00:0::7]", ttl_seconds=2_592_000)
        send(b, "POST /instances/billing-3/drain", reason="new disk")

        def hosts(url: str) -> list[str]:
            listed = instances(url, "billing", query="?status=all")
            return sorted(str(instance["host"]) for instance in listed)

        assert hosts(a) == ["10.0.0.1", "[FD00:0::7]", "fd00::7"]
        send(c, "POST /upgrade/finalize")
        for url in three.urls:
            wait_until(lambda at=url: hosts(at) == ["10.0.0.1", "fd00::7"], "one")  # type: ignore[misc]
        for service_id in ("billing-2", "billing-3"):
            found = send(a, f"GET /instances/{service_id}").json
            assert (found["host"], found["status"]) == ("fd00::7", "draining")

        for replica in three:
            replica.kill()
        three.start()
        register(three.urls[0], "billing-4", "FD00::7")
        assert hosts(three.urls[0]) == ["10.0.0.1", "fd00::7"]


# No read shows all that is stored, so the tests below write to what the sample holds.
# They share a cluster, and each changes other registrations.


@pytest.fixture(scope="module", params=LATER_RELEASES)
def opened(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module")
def url(opened: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    disks = unpack_disks(opened, tmp_path_factory.mktemp("upgraded"))
    with (
        guarded_cluster(disks, Login(**recorded(opened, LOGIN)), NO_CHECKS)
        if opened in SINCE_0_3
        else process_cluster(disks, settings=lambda _: NO_CHECKS)
    ) as three:
        send(three.urls[0], "POST /upgrade/finalize")
        yield three.urls[0]


@pytest.fixture
def team(opened: str, url: str) -> str:
    """The URL with the token of the team's pod."""
    return with_token(url, recorded(opened, LOGIN)["token"])


since_0_3 = pytest.mark.parametrize("opened", SINCE_0_3, indirect=True)
since_0_4 = pytest.mark.parametrize("opened", SINCE_0_4, indirect=True)
since_0_5 = pytest.mark.parametrize("opened", SINCE_0_5, indirect=True)
since_0_6 = pytest.mark.parametrize("opened", SINCE_0_6, indirect=True)


def check_of(url: str, service: str, check_id: str) -> tuple[str, str]:
    checks = json.loads(call(url, f"GET /v1/health/checks/{service}?consistent").body)
    (check,) = (check for check in checks if check["CheckID"] == check_id)
    return check["Status"], check["Output"]


@pytest.mark.e2e
@in_snapshot_and_log
def test_another_spelling_joins_the_stored_instance(url: str, place: str) -> None:
    name = f"spelled-{place}"
    register(url, f"{name}-9", "FD00::000A")

    found = send(url, f"GET /instances/{name}-9").json
    assert (found["host"], found["status"]) == ("fd00::a", "draining")
    assert found["registrations"] == 3
    assert len(instances(url, name, query="?status=all")) == 3


@pytest.mark.e2e
@in_snapshot_and_log
@pytest.mark.parametrize("pattern", ["consul-{}-full", "eureka-{}~full"])
def test_a_stored_registration_becomes_an_instance_of_its_own(
    url: str, place: str, pattern: str
) -> None:
    path = f"GET /instances/{pattern.format(place)}"
    stored = send(url, path).json
    name, host, port = (stored[key] for key in ("service_name", "host", "port"))
    register(url, f"{name}-9", host, port=port)
    send(url, f"POST /heartbeat/{name}-9", status="unhealthy")

    def is_split() -> bool:
        found = send(url, path).json
        return (found["registrations"], found["status"]) == (1, "healthy")

    wait_until(is_split, "an instance of its own")
    assert send(url, f"GET /instances/{name}-9")["status"] == "unhealthy"


@pytest.mark.e2e
@in_snapshot_and_log
def test_a_stored_check_takes_reports_and_keeps_its_ttl(url: str, place: str) -> None:
    name = f"consul-{place}"
    for check in ("db", "silent"):
        assert call(url, f"PUT /v1/agent/check/pass/{name}-{check}").status == 200

    expired = ("critical", "no report for 1 s")
    wait_until(lambda: check_of(url, name, f"{name}-silent") == expired, "expiry")
    assert check_of(url, name, f"{name}-db") == ("passing", "")


@pytest.mark.e2e
@in_snapshot_and_log
def test_a_replaced_consul_client_cannot_end_its_successor(
    url: str, place: str
) -> None:
    request = f"PUT /v1/agent/service/deregister/consul-{place}-moved"

    assert call(url, request, FIRST).status == 404
    assert call(url, request, SECOND).status == 200


@pytest.mark.e2e
@in_snapshot_and_log
def test_a_consul_client_ends_its_stored_maintenance(url: str, place: str) -> None:
    resting = f"consul-{place}-resting"
    request = f"PUT /v1/agent/service/maintenance/{resting}?enable=false"

    assert call(url, request).status == 200
    assert send(url, f"GET /instances/{resting}")["status"] == "healthy"


@pytest.mark.e2e
@in_snapshot_and_log
def test_eureka_clients_renew_and_end_a_stored_override(url: str, place: str) -> None:
    app = f"/eureka/apps/eureka-{place}"
    for instance in ("full?lastDirtyTimestamp=1700000000000", "down@home", "resting"):
        assert call(url, f"PUT {app}/{instance}").status == 200

    assert call(url, f"DELETE {app}/resting/status").status == 200
    assert send(url, f"GET /instances/eureka-{place}~resting")["status"] == "healthy"


@pytest.mark.e2e
@since_0_3
def test_a_pod_logs_in_by_the_stored_keys_of_its_issuer(url: str, team: str) -> None:
    def is_issuer_away() -> bool:
        return b"issuer_keys_stale" in send(url, "GET /health").body

    wait_until(is_issuer_away, "a failed fetch of the keys")
    assert send(team, "GET /access")["register"] == ["team-*", "Case-*"]


@pytest.mark.e2e
@since_0_3
@in_snapshot_and_log
def test_clients_find_their_stored_substitutes(url: str, team: str, place: str) -> None:
    name = f"team-{place}"
    for request in (
        f"PUT /v1/agent/check/pass/service:wanted-{place}",
        f"PUT /eureka/apps/{name}/wanted",
        f"PUT /v1/agent/service/deregister/wanted-{place}",
        f"DELETE /eureka/apps/{name}/wanted",
    ):
        assert call(team, request).status == 200, request

    assert [one["service_id"] for one in instances(url, name)] == [f"reused-{place}"]
    first = send(url, f"GET /services/first-{place}/registrations")["registrations"]
    assert len(first) == 2


@pytest.mark.e2e
@since_0_3
@in_snapshot_and_log
def test_a_sync_goes_on_in_its_stored_term(url: str, team: str, place: str) -> None:
    sync, name = f"/syncs/pods-{place}", f"team-copied-{place}"
    term = send(team, f"PUT {sync}", **later_features.REPORT)["term"]
    change = {"put": [later_features.copy(name, 2)], "remove": [f"{name}-1"]}

    late = call(team, f"POST {sync}/copies", term=term, step=2, **change)
    assert late["code"] == "sync_held"
    send(team, f"POST {sync}/copies", term=term, step=4, **change)
    assert [one["service_id"] for one in instances(url, name)] == [f"{name}-2"]


@pytest.mark.e2e
@since_0_3
@in_snapshot_and_log
def test_a_team_ends_the_stored_maintenance_of_its_machine(
    url: str, team: str, place: str
) -> None:
    assert send(team, f"DELETE /machines/resting.{place}/maintenance")["ended"] == 1
    assert len(instances(url, f"team-resting-{place}")) == 1


@pytest.mark.e2e
@since_0_3
@in_snapshot_and_log
def test_a_replaced_service_returns_with_its_stored_maintenance(
    url: str, place: str
) -> None:
    send(url, f"POST /heartbeat/replaced-{place}-1")

    assert send(url, f"GET /instances/replaced-{place}-1")["status"] == "draining"
    assert len(instances(url, f"exclusive-{place}")) == 1


@pytest.mark.e2e
@since_0_3
@in_snapshot_and_log
def test_stored_outages_and_dismissals_end_with_an_instance(
    url: str, place: str
) -> None:
    for name, state in (("crashed", "down"), ("dismissed", "dismissed")):
        request = f"GET /services/{name}-{place}/callers"
        assert send(url, request)["state"] == state
        register(url, f"{name}-{place}-2", "10.0.10.2")
        assert send(url, request)["state"] == "up"


@pytest.mark.e2e
@since_0_3
@in_snapshot_and_log
def test_stored_outages_follow_the_new_rules(url: str, place: str) -> None:
    def said(name: str) -> list[str]:
        state = send(url, f"GET /services/{name}-{place}/state").json
        return [state["health"], *(problem["code"] for problem in state["problems"])]

    assert said("team-crashed") == said("expired") == ["down", "lost"]
    assert said("missed") == ["down", "missed"]
    assert said("retired") == ["dismissed"]

    send(url, f"PUT /services/missed-{place}/expectation", instances=0)
    assert said("missed") == ["idle"]

    # The stored outage is the first of three.
    name = f"expired-{place}"
    for status in ("healthy", "unhealthy", "healthy", "unhealthy"):
        register(url, f"{name}-2", "10.0.10.2")
        send(url, f"POST /heartbeat/{name}-2", status=status)
    assert said("expired") == ["down", "crashing"]

    send(url, f"POST /instances/{name}-2/drain", reason="new disk")
    assert said("expired") == ["idle"]


@pytest.mark.e2e
@since_0_4
@in_snapshot_and_log
def test_a_stored_session_keeps_its_key_until_it_releases_it(
    team: str, place: str
) -> None:
    key = f"/v1/kv/team/{place}/held"
    (pair,) = json.loads(send(team, f"GET {key}").body)
    rival = send(team, "PUT /v1/session/create")["ID"]
    send(team, f"PUT /v1/session/renew/{pair['Session']}")

    assert send(team, f"PUT {key}?acquire={rival}").body == b"false"
    assert send(team, f"PUT {key}?release={pair['Session']}").body == b"true"
    assert send(team, f"PUT {key}?acquire={rival}").body == b"true"


@pytest.mark.e2e
@since_0_4
@in_snapshot_and_log
def test_a_stored_session_ends_with_its_check(team: str, place: str) -> None:
    read = f"GET /v1/kv/team/{place}/tied"
    assert call(team, read).status == 200

    send(team, f"PUT /v1/agent/check/fail/team-tied-{place}")
    wait_until(lambda: call(team, read).status == 404, "the end of the session's key")


@pytest.mark.e2e
@since_0_4
@in_snapshot_and_log
def test_a_link_goes_on_in_its_stored_term(url: str, place: str) -> None:
    link, name = f"/syncs/@{place}", f"far-{place}"
    term = send(url, f"PUT {link}", **features_of_0_4.LINK)["term"]
    send(
        url,
        f"POST {link}/copies",
        term=term,
        step=2,
        put=[features_of_0_4.remote_copy(name, 2, place)],
    )

    assert len(instances(url, name)) == 2


@pytest.mark.e2e
@since_0_4
@in_snapshot_and_log
def test_a_stored_copy_returns_when_its_instance_deregisters(
    team: str, place: str
) -> None:
    name = f"team-reserved-{place}"
    send(team, f"PUT /syncs/spaces-{place}", **later_features.REPORT)
    send(team, f"DELETE /deregister/{name}-own")

    assert [one["service_id"] for one in instances(team, name)] == [f"{name}-6"]


@pytest.mark.e2e
@since_0_4
@in_snapshot_and_log
def test_a_stored_canary_is_promoted(url: str, place: str) -> None:
    name = f"canary-running-{place}"
    send(url, f"POST /services/{name}/canary/promote")

    promoted = send(url, f"GET /services/canary-promote-{place}/policy")["routes"]
    assert send(url, f"GET /services/{name}/policy")["routes"] == promoted


@pytest.mark.e2e
@since_0_5
@in_snapshot_and_log
def test_stored_tokens_keep_their_permissions(url: str, place: str) -> None:
    def status(token: str, path: str) -> int:
        return call(with_token(url, token), f"GET {path}").status

    assert features_of_0_5.last_use(url, f"imported-{place}")
    key = f"/v1/kv/{place}/raw"
    assert status(f"imported-{place}", key) == 200
    for kind, expected in (
        ("rotated", (200, 200)),
        ("successor", (200, 200)),
        ("narrowed", (200, 403)),
        ("removed", (401, 403)),
        ("expired", (401, 403)),
    ):
        token = features_of_0_5.secret(f"{kind}-{place}")
        assert (status(token, "/services"), status(token, key)) == expected, kind


@pytest.mark.e2e
@since_0_5
@in_snapshot_and_log
def test_a_removed_secret_cannot_be_added_again(url: str, place: str) -> None:
    secret = features_of_0_5.secret(f"removed-{place}")
    reply = call(url, "POST /tokens", name="again", secret=secret, discover=["*"])

    assert reply["code"] == "token_conflict"


@pytest.mark.e2e
@since_0_5
def test_restored_tokens_still_await_their_review(url: str) -> None:
    assert send(url, "GET /tokens")["needs_review"]
    send(url, "POST /tokens/review")
    assert not send(url, "GET /tokens")["needs_review"]


@pytest.mark.e2e
@since_0_5
@in_snapshot_and_log
def test_a_stored_session_ends_with_its_node(url: str, place: str) -> None:
    read = f"GET /v1/kv/team/{place}/of-node"
    assert call(url, read).status == 200

    send(url, f"PUT /v1/agent/force-leave/vm-{place}")
    assert call(url, read).status == 404


@pytest.mark.e2e
@since_0_5
@in_snapshot_and_log
def test_a_version_stays_unlisted_until_its_next_release(url: str, place: str) -> None:
    name = f"unlisted-{place}"
    register(url, f"{name}-3", "10.0.16.3", version="v2")
    assert len(instances(url, name)) == 1

    send(url, f"PUT /services/{name}/canary", version="v2", pct=10)
    assert len(instances(url, name)) == 3


@pytest.mark.e2e
@since_0_5
@in_snapshot_and_log
def test_a_failover_avoids_a_stored_address_until_it_is_freed(
    url: str, place: str
) -> None:
    name = f"far-vacated-{place}"
    assert {one["host"] for one in instances(url, name)} == {"10.0.9.7"}

    register(url, f"{name}-1", "10.0.9.1", port=80)
    send(url, f"DELETE /deregister/{name}-1")
    assert {one["host"] for one in instances(url, name)} == {"10.0.9.1", "10.0.9.7"}


@pytest.mark.e2e
@since_0_5
@in_snapshot_and_log
def test_stored_flaps_show_as_crashing(url: str, place: str) -> None:
    state: Any = send(url, f"GET /services/unsteady-{place}/state").json

    assert [problem["code"] for problem in state["problems"]] == ["crashing"]


@pytest.mark.e2e
@since_0_6
@in_snapshot_and_log
def test_a_stored_applied_route_waits_for_its_policy(url: str, place: str) -> None:
    name = f"unrouted-{place}"
    send(url, f"PUT /services/{name}/policy", timeout_ms=500)

    policies: Any = send(url, "GET /policies")["policies"]
    applied = {one["service_name"]: one.get("applied") for one in policies}
    assert applied[name] == {}
    assert applied[f"timed-{place}"] == features_of_0_6.default_route("v1")
