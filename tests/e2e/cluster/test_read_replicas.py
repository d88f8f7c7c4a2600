"""Read replicas of a real cluster with tokens and TLS."""

import signal
import threading
import time
from contextlib import closing, contextmanager

import pytest

from bench.launchers.certificates import Authority
from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import ReservedPorts
from bench.launchers.readers import KEY_FILE, feeder_of, read_replicas, wait_ready
from bench.launchers.replica import COMMAND
from bench.launchers.waiting import wait_until
from cluster.members import READER_ID
from tests.e2e.loadtest.own_cluster import frozen, run
from tests.support.processes.releasing import secured_cluster
from tests.support.registrations import registration


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("readers")
    with (
        pytest.MonkeyPatch.context() as patch,
        secured_cluster(folder, patch, (), {"backup": "backup = true"}) as cluster,
        read_replicas(cluster, 2) as readers,
    ):
        yield cluster, *readers


def send(replica, path, body=None, method=None, token="ops"):
    method = method or ("GET" if body is None else "POST")
    headers = {"Authorization": f"Bearer {token}"}
    return ask(replica.url, path, method=method, body=body, headers=headers)


def write_at(replica, name, port=80):
    return send(replica, "/register", registration(name, port=port))


def ports_at(replica, name, query=""):
    return {
        one["port"] for one in send(replica, f"/services/{name}?{query}")["instances"]
    }


@contextmanager
def writing(reader, name):
    """Register one instance after another; yield the status of each by its port."""
    statuses, is_over = {}, threading.Event()

    def write():
        while not is_over.is_set():
            port = len(statuses) + 1
            statuses[port] = write_at(reader, name, port).status

    thread = threading.Thread(target=write)
    thread.start()
    try:
        wait_until(lambda: statuses, "a first write", deadline_s=30)
        yield statuses
        before = len(statuses)
        wait_until(lambda: len(statuses) > before + 3, "more writes", deadline_s=30)
    finally:
        is_over.set()
        thread.join()


def test_a_write_is_read_at_once_here_and_consistently_elsewhere(site):
    cluster, first, second = site
    for port in range(1, 11):
        assert write_at(first, "own", port).status == 200
        assert port in ports_at(first, "own")
        assert port in ports_at(second, "own", "consistent=true")

    assert feeder_of(first) != cluster.leader().node_id
    assert len(cluster.leader().told("members")) == 3


def test_a_read_replica_speaks_the_other_protocols(site):
    _, first, second = site
    service = {"Name": "by-consul", "Address": "10.0.0.2", "Port": 81}

    assert send(first, "/v1/agent/service/register", service, "PUT").status == 200
    assert send(first, "/v1/kv/readers", "value", "PUT").body.strip() == b"true"

    assert b"10.0.0.2" in send(second, "/v1/health/service/by-consul?consistent").body
    assert send(second, "/v1/kv/readers?raw&consistent").body == b'"value"'
    assert b"10.0.0.2" in send(second, "/eureka/apps/BY-CONSUL").body
    assert send(second, "/v1/agent/self")["Member"]["Status"] == 1


def test_the_failure_of_a_pick_may_be_reported_at_any_replica(site):
    cluster, first, second = site
    write_at(first, "picked")
    picks = [send(first, "/route/picked?lease_ms=60000") for _ in range(2)]

    assert picks[0]["report_to"] == f"{first.url}/report"
    for pick, replica in zip(picks, (second, cluster.leader()), strict=True):
        report = {"pick": pick["pick"], "outcome": "error"}
        assert send(replica, "/report", report)["forwarded"] == 1


def test_the_audit_covers_all_read_replicas(site):
    cluster, first, second = site
    write_at(second, "audited")

    for asked in (first, cluster.leader()):
        audit = send(asked, "/audit?kind=write")
        covered = [one["node_id"] for one in audit["replicas"]]
        assert covered == ["a", "b", "c", "r1", "r2"]
        assert audit["records"][0]["node_id"] == "r2"


def test_a_revoked_token_stops_working_or_the_replica_is_named(site):
    cluster, first, second = site
    entry = {"name": "leaked", "discover": ["*"]}
    secret = send(first, "/tokens", entry)["secret"]
    assert send(second, "/services", token=secret).status == 200

    assert (
        send(cluster.leader(), "/tokens/leaked", method="DELETE")["unconfirmed"] == []
    )
    assert send(second, "/services", token=secret).status == 401
    with frozen(second):
        assert send(first, "/tokens/leaked", method="DELETE")["unconfirmed"] == ["r2"]


def test_only_members_give_second_opinions(site):
    cluster, first, _ = site
    with closing(ReservedPorts()) as ports:
        check = {"health_endpoint": "/", "check": {"interval_seconds": 1}}
        dead = {"name": "dead", "host": "127.0.0.1", "port": ports.take(), **check}
        assert send(first, "/register", dead).status == 200
        wait_until(lambda: not ports_at(first, "dead"), "a verdict", deadline_s=30)

    given = b'registry_opinions_total{result="given"} 1'
    assert given in send(cluster[feeder_of(first)], "/metrics").body
    assert given not in send(first, "/metrics").body


def test_a_backup_from_a_read_replica_counts_at_the_members(site, tmp_path):
    cluster, first, _ = site
    write_at(first, "saved")

    code, said = run([first.url], "snapshot", "save", tmp_path / "file", token="ops")

    assert code == 0, said
    assert run([], "snapshot", "inspect", tmp_path / "file")[0] == 0
    never = b"\nregistry_snapshot_saved_timestamp_seconds 0.0"
    metrics = send(cluster.leader(), "/metrics").body
    assert (never[:-3] in metrics, never in metrics) == (True, False)


def test_a_read_replica_cannot_be_added_as_a_member(site):
    cluster, first, _ = site

    refusal = send(cluster.leader(), f"/cluster/members/{first.node_id}", method="PUT")

    assert refusal.status == 409
    assert "r1 is a read replica" in refusal["detail"]


def test_members_with_tokens_refuse_a_read_replica_without_them(site):
    cluster, *_ = site
    open_to_all = {"SERVICE_REGISTRY_TOKENS_FILE": ""}
    with read_replicas(cluster, 1, open_to_all, first=3, start=False) as (reader,):
        reader.start()
        wait_until(reader.state, "a listening read replica", deadline_s=30)
        refused = "A member refuses this read replica"
        wait_until(lambda: len(reader.logged(refused)) == 3, "refusals", deadline_s=30)

        assert (
            "set SERVICE_REGISTRY_TOKENS_FILE"
            in ask(reader.url, "/ready").body.decode()
        )
        assert ask(reader.url, "/services/own").status == 503


def test_a_feeder_that_stops_fails_no_write(site):
    cluster, first, _ = site
    feeder = cluster[feeder_of(first)]
    with writing(first, "stopped") as statuses:
        feeder.send(signal.SIGTERM)
        assert feeder.wait() == 0
    cluster.start()

    assert set(statuses.values()) == {200}
    assert ports_at(cluster.leader(), "stopped", "consistent=true") == set(statuses)


def test_no_acknowledged_write_is_lost_when_the_feeder_and_the_leader_die(site):
    cluster, first, _ = site
    with writing(first, "killed") as statuses:
        cluster[feeder_of(first)].kill()
        cluster.start()
        cluster.leader().kill()
    cluster.start()

    acknowledged = {port for port, status in statuses.items() if status == 200}
    assert len(statuses) - len(acknowledged) <= 2
    assert ports_at(first, "killed") >= acknowledged
    assert ports_at(cluster.leader(), "killed", "consistent=true") >= acknowledged
    assert len(first.logged("Listening")) == 1


@pytest.mark.realtime
def test_without_members_it_stays_ready_and_tells_its_age(site):
    cluster, first, _ = site
    write_at(first, "aged")
    for member in cluster:
        member.kill()
    killed_s = time.monotonic()

    def age_ms():
        return int(send(first, "/services/aged").headers.get("X-Registry-Age-Ms", 0))

    wait_until(age_ms, "an age", deadline_s=30)
    assert 1000 * (time.monotonic() - killed_s) <= age_ms()
    assert first.is_ready
    assert send(first, "/ready?leader=1").status == 503
    cluster.start()
    assert write_at(first, "aged", 81).status == 200


def test_a_read_replica_refuses_the_raft_key_and_a_member_the_read_key(tmp_path):
    with (
        process_cluster(tmp_path, with_key=True, start=False) as cluster,
        read_replicas(cluster, start=False) as (reader,),
    ):
        member = cluster["a"]
        keys = member.settings[KEY_FILE], reader.settings[KEY_FILE]
        reader.settings[KEY_FILE], member.settings[KEY_FILE] = keys
        for replica in (reader, member):
            replica.start()

        assert (reader.wait(), member.wait()) == (1, 1)
        assert "keygen --read-replicas" in reader.log.read_text()
        assert "a member needs the Raft key" in member.log.read_text()


def certificate_settings(authority, name):
    files = authority.issue(name, dns=(name,))
    return {
        "SERVICE_REGISTRY_RAFT_TLS_CERT_FILE": str(files.cert_file),
        "SERVICE_REGISTRY_RAFT_TLS_KEY_FILE": str(files.key_file),
        "SERVICE_REGISTRY_RAFT_TLS_CA_FILE": str(files.ca_file),
    }


def test_it_logs_in_by_certificate_and_starts_over_in_a_new_cluster(tmp_path):
    authority = Authority(tmp_path)
    own = certificate_settings(authority, READER_ID)
    own["SERVICE_REGISTRY_DATA_DIR"] = "/proc/no-disk"
    with (
        process_cluster(
            tmp_path, settings=lambda name: certificate_settings(authority, name)
        ) as cluster,
        read_replicas(cluster, 1, own, start=False) as (reader,),
    ):
        reader.command = (COMMAND[0], "-B", *COMMAND[1:])  # Not as a fork.
        reader.start()
        wait_ready(reader)
        assert write_at(reader, "former").status == 200
        for member in cluster:
            member.kill()
            member.settings["SERVICE_REGISTRY_DATA_DIR"] += "-new"
        cluster.start()
        write_at(cluster.leader(), "present")

        def is_of_new_cluster():
            cluster_id = reader.state().get("cluster_id")
            return cluster_id == cluster.leader().told("cluster_id") and reader.is_ready

        wait_until(is_of_new_cluster, "a new start", deadline_s=60)
        assert ports_at(reader, "present") == {80}
        assert ports_at(reader, "former") == set()
