"""Replicas with tokens and TLS stay within their memory, whatever clients invent.

In the long tests, the kernel enforces the chart's limit. With ``-s`` they print their
measurements.
"""

import signal
import sys
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import pairwise

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask, metric
from bench.launchers.ports import LOOPBACK, until_exit
from bench.launchers.waiting import wait_until
from registry.http.access import token_file
from registry.state.catalog.limits import MAX_GONE
from registry.support.certificates import authority
from tests.programs import churn
from tests.support.machine.memory_limit import MOUNT, memory_limit, memory_mib

pytestmark = pytest.mark.e2e

LIMIT_MIB, WELL_WITHIN_MIB = 512, 450
# Beyond this, a replica reports `memory_low`.
WARNING_MIB = 460
# A full state must leave room for the reserve, and for 1,000 TLS connections.
FULL_MIB = LIMIT_MIB - 26 - 60
DNS = "SERVICE_REGISTRY_DNS_BIND"


@pytest.fixture
def replicas(tmp_path, monkeypatch):
    token, digest = token_file.mint()
    tokens = tmp_path / "tokens.toml"
    tokens.write_text(token_file.entry("test", {}, admin=True, backup=True) % digest)
    tls = authority.issue(authority.new_authority("test"), "replica", ["localhost"])
    for file, content in tls.items():
        (tmp_path / file).write_bytes(content)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / authority.AUTHORITY))

    @contextmanager
    def running(size=1, setting_mib=0):
        def settings(_):
            return {
                "SERVICE_REGISTRY_TOKENS_FILE": str(tokens),
                "SERVICE_REGISTRY_TLS_CERT_FILE": str(tmp_path / authority.CERTIFICATE),
                "SERVICE_REGISTRY_TLS_KEY_FILE": str(tmp_path / authority.KEY),
                "SERVICE_REGISTRY_MEMORY_LIMIT_MIB": str(setting_mib),
                "SERVICE_REGISTRY_LOG_LEVEL": "warning",
                DNS: f"{LOOPBACK}:{until_exit.take_with_udp()}",
            }

        with (
            ExitStack() as limits,
            process_cluster(
                tmp_path, size=size, settings=settings, start=False
            ) as ours,
        ):
            for replica in ours:
                port = replica.url.rpartition(":")[2]
                replica.url = f"https://{token}@localhost:{port}"
                if not setting_mib:
                    limited = limits.enter_context(memory_limit(LIMIT_MIB))
                    replica.command = (*limited, *replica.command)
            ours.start()
            yield ours

    return running


def show(*words):
    sys.stdout.write(" ".join(map(str, words)) + "\n")


def play(replica, story, numbers, **options):
    dns_port = int(replica.settings[DNS].rpartition(":")[2])
    churn.play(story, numbers, replica.url, dns_port, **options)
    show(f"{story.__name__} {numbers.stop}: {memory_mib(replica.pid):.0f} MiB")


def assert_plateau(replica, story, count, max_mib=WELL_WITHIN_MIB):
    """The last fifth of the stories may add a fiftieth of the limit."""
    peaks_mib, step = [], count // 10
    for start in range(0, count, step):
        play(replica, story, range(start, start + step))
        peaks_mib.append(memory_mib(replica.pid, "VmHWM"))
    show("peaks:", *map(round, peaks_mib))
    assert peaks_mib[-1] <= max_mib
    assert peaks_mib[-1] - peaks_mib[-3] <= LIMIT_MIB / 50


def test_a_replica_without_free_memory_says_so_and_answers_rightly(replicas):
    with replicas(setting_mib=64) as (replica,):
        play(replica, churn.every_name, range(60), clients=5)

        url = replica.url
        wait_until(lambda: metric(url, "registry_memory_held_bytes") < 2**21, "room")
        assert metric(url, "registry_memory_evictions_total") > 100
        assert metric(url, "registry_memory_limit_bytes") == 64 * 2**20
        health = ask(url, "/health")
        assert health.status == 200
        assert b"memory_low" in health.body
        wait_until(lambda: replica.logged("Memory is low"), "a warning")


@pytest.mark.before_release
def test_memory_high_bounds_the_caches_but_not_the_keys(tmp_path):
    # Only the replica sees these files, in its own mount namespace.
    unit = (
        "mount -t tmpfs none $0 && echo $1 > $0/memory.high"
        ' && echo $2 > $0/memory.max && shift 2 && exec "$@"'
    )
    private = ("unshare", "--map-root-user", "--mount", "sh", "-c", unit, str(MOUNT))
    with process_cluster(tmp_path, size=1, start=False) as ours:
        (replica,) = ours
        replica.command = (*private, str(512 << 20), str(1280 << 20), *replica.command)
        ours.start()

        assert metric(replica.url, "registry_memory_limit_bytes") == 512 << 20
        assert metric(replica.url, "registry_keys_limit_bytes") == 256 << 20


@pytest.mark.soak
def test_short_lived_services_reach_a_plateau(replicas):
    with replicas() as (replica,):
        assert_plateau(replica, churn.short_lived_service, 150_000)


@pytest.mark.soak
def test_short_lived_services_fit_beside_a_full_store(replicas):
    with replicas() as (replica,):
        play(replica, churn.add_key, range(60_000))
        assert_plateau(replica, churn.short_lived_service, 150_000)


@pytest.mark.soak
def test_every_kind_of_name_reaches_a_plateau(replicas):
    """This fills all replicated records of the past, so the leader trims them."""
    with replicas() as (replica,):
        remembered = partial(metric, replica.url, "registry_registrations_gone")
        # Live registrations take room from the records. So the last ones come in small
        # batches, or the leader would start to trim before all have expired.
        ends = range(MAX_GONE * 9 // 10, MAX_GONE + 1, 500)
        for start, end in pairwise((0, *ends)):
            play(replica, churn.expiring_service, range(start, end))
            wait_until(lambda n=end: remembered() == n, "all expiries", deadline_s=60)
        assert_plateau(replica, churn.every_name, 40_000, max_mib=WARNING_MIB)

        show(f"remembered: {remembered():.0f}")
        assert memory_mib(replica.pid, "VmHWM") <= WARNING_MIB
        assert not replica.logged("Memory is low")


@pytest.mark.soak
@pytest.mark.parametrize("sessions", [0, 100_000])
def test_a_follower_that_served_reads_has_room_for_a_snapshot(replicas, sessions):
    with replicas(size=3) as cluster:
        leader = cluster.leader()
        play(leader, churn.add_instance, range(20_000))
        play(leader, churn.add_key, range(59_000))
        play(leader, churn.add_session, range(sessions))
        leader = cluster.leader()
        follower = cluster.others(leader)[0]
        cluster.wait_caught_up()
        play(follower, churn.read_steady_service, range(4_000))
        installed = metric(follower.url, "registry_raft_snapshots_installed_total")

        follower.send(signal.SIGSTOP)
        for _ in range(2):  # That is more log than the leader keeps.
            play(leader, churn.add_key, range(59_000))
        follower.send(signal.SIGCONT)
        index = leader.told("index")
        wait_until(lambda: follower.told("index") >= index, "the end", deadline_s=120)
        play(follower, churn.read_steady_service, range(4_000))

        peaks_mib = [memory_mib(each.pid, "VmHWM") for each in (follower, leader)]
        show("peaks:", *map(round, peaks_mib))
        assert (
            metric(follower.url, "registry_raft_snapshots_installed_total") > installed
        )
        assert max(peaks_mib) <= (WARNING_MIB if sessions else WELL_WITHIN_MIB)


def fill(replica, story):
    accepted = churn.fill(story, replica.url)
    peak_mib = memory_mib(replica.pid, "VmHWM")
    show(f"{story.__name__}: {len(accepted)} accepted, peak {peak_mib:.0f} MiB")
    return accepted


@pytest.mark.soak
@pytest.mark.parametrize(
    ("story", "at_least"),
    [
        (churn.leak_small, 170_000),
        (churn.leak_service, 80_000),
        (churn.leak_large, 22_000),
        (churn.leak_many_values, 18_000),
        (churn.leak_checked, 40_000),
    ],
)
def test_a_full_replica_has_room_left_and_restarts(replicas, story, at_least):
    with replicas() as cluster:
        (replica,) = cluster
        accepted = fill(replica, story)
        assert len(accepted) >= at_least
        assert memory_mib(replica.pid, "VmHWM") <= FULL_MIB

        replica.kill()
        replica.start()
        cluster.wait_ready(deadline_s=120)
        assert metric(replica.url, "registry_registrations") == len(accepted)
        show(f"after a restart: {memory_mib(replica.pid, 'VmHWM'):.0f} MiB")
        assert memory_mib(replica.pid, "VmHWM") <= FULL_MIB


@pytest.mark.soak
def test_a_full_follower_installs_a_snapshot_of_another_full_state(replicas):
    with replicas(size=3) as cluster:
        leader = cluster.leader()
        accepted = fill(leader, churn.leak_large)
        leader = cluster.leader()
        follower = cluster.others(leader)[0]
        cluster.wait_caught_up()

        follower.send(signal.SIGSTOP)
        churn.play(churn.remove_leak, accepted, leader.url)
        assert len(fill(leader, churn.leak_large)) >= 0.99 * len(accepted)
        follower.send(signal.SIGCONT)
        index = leader.told("index")
        wait_until(lambda: follower.told("index") >= index, "the end", deadline_s=120)

        peaks_mib = [memory_mib(each.pid, "VmHWM") for each in (follower, leader)]
        show("peaks:", *map(round, peaks_mib))
        assert follower.logged("Pausing to install a snapshot, as memory is short")
        assert max(peaks_mib) <= WARNING_MIB


@pytest.mark.soak
def test_large_tombstones_neither_fill_nor_kill_a_replica(replicas):
    with replicas() as (replica,):
        play(replica, churn.expiring_large_instance, range(40_000))
        wait_until(lambda: not metric(replica.url, "registry_registrations"), "expiry")

        assert len(fill(replica, churn.leak_large)) >= 22_000
        assert memory_mib(replica.pid, "VmHWM") <= WELL_WITHIN_MIB


@pytest.mark.soak
def test_the_memory_of_a_removed_leak_serves_another_kind(replicas):
    with replicas() as (replica,):
        for story in (churn.leak_many_values, churn.leak_large):
            churn.play(churn.remove_leak, fill(replica, story), replica.url)

        assert memory_mib(replica.pid, "VmHWM") <= WARNING_MIB


@pytest.mark.soak
def test_waves_of_keys_beside_short_connections_reach_a_plateau(replicas):
    with replicas() as (replica,):
        sizes_mib = []
        for _ in range(120):
            play(replica, churn.add_key, range(1_100))
            for _ in range(100):
                ask(replica.url, "/cluster")
            ask(replica.url, "/v1/kv/steady/?recurse", method="DELETE")
            for _ in range(100):
                ask(replica.url, "/cluster")
            sizes_mib.append(memory_mib(replica.pid))

        assert max(sizes_mib) - max(sizes_mib[:80]) < 5
