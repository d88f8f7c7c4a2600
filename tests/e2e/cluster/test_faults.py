"""Replicas behind bad links, on bad disks and with wrong clocks.

All tests share one cluster: each repairs what it broke.
"""

from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from bench.launchers.deadlines import expect_within
from bench.launchers.http import ask, instances, try_ask
from bench.launchers.load import Load
from bench.launchers.waiting import wait_until
from tests.programs.chaos.beds.processes import SHIM_VERBS, ProcessBed, process_bed
from tests.support.bed_questions import (
    TRIED,
    fastest_write_s,
    judge,
    leader_of,
    others,
    urls,
    write,
)
from tests.support.processes.duties import listed, register

pytestmark = [pytest.mark.e2e, pytest.mark.realtime, pytest.mark.real_disk]

EXIT_FATAL = 70
# Short, as some wait for its end; an election on a busy machine is shorter.
DEADLINE_S = 4.0
HOURS_S = 3 * 3600.0
HASTY = {"SERVICE_REGISTRY_REQUEST_DEADLINE": f"{DEADLINE_S}"}


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessBed]:
    """Run three replicas; they do not wait for each other long."""
    folder = tmp_path_factory.mktemp("bed")
    with process_bed(folder, settings=lambda _: HASTY) as bed:
        yield bed


@pytest.fixture
def bed(running: ProcessBed) -> Iterator[ProcessBed]:
    """Return the cluster, and repair it afterwards."""
    yield running
    running.heal()
    for node_id in running.node_ids:
        running.resume(node_id)
        if running.verbs >= SHIM_VERBS:
            running.mend_disk(node_id)
            running.step_clock(node_id, seconds=0.0)
        running.start(node_id)
    running.wait_ready()


@pytest.fixture
def disks(bed: ProcessBed) -> ProcessBed:
    """Return the cluster, with faults of disks and clocks."""
    if not bed.verbs >= SHIM_VERBS:
        pytest.skip("there is no C compiler")  # under CI the bed raises
    return bed


def test_a_leader_cut_off_refuses_writes_and_the_others_go_on(bed: ProcessBed) -> None:
    cut = leader_of(bed)
    survivors = others(bed, cut)
    assert write(bed, cut).status == 200
    with Load(urls(bed, survivors), leave_each=3) as load:
        load.wait_acknowledged(50)
        bed.partition(cut, survivors)
        load.wait_acknowledged(300)
        refused = write(bed, cut)
        local = ask(bed.url(cut), "/services/tried")
        new = {bed[n].told("leader") for n in survivors}
    assert refused.status in (503, 504)
    assert TRIED.encode() in local.body
    assert len(new) == 1
    assert cut not in new
    bed.heal()
    judge(load, bed)


def test_a_power_cut_of_all_loses_nothing_acknowledged(disks: ProcessBed) -> None:
    for _ in range(2):
        with Load(urls(disks, disks.node_ids), leave_each=3) as load:
            load.wait_acknowledged(300)
            for node_id in disks.node_ids:
                disks.kill(node_id)
            for node_id in disks.node_ids:
                disks.power_cut(node_id)
        for node_id in disks.node_ids:
            disks.start(node_id)
        judge(load, disks)


def test_writes_do_not_wait_for_the_slowest_disk(disks: ProcessBed) -> None:
    leader = leader_of(disks)
    slow, other = others(disks, leader)
    disks.slow_disk(slow, sync_ms=200.0)
    expect_within(0.2, fastest_write_s(disks, leader), "the fastest write")
    disks.slow_disk(other, sync_ms=200.0)
    assert fastest_write_s(disks, leader) >= 0.2
    for node_id in (slow, other):
        disks.mend_disk(node_id)
    expect_within(0.2, fastest_write_s(disks, leader), "the fastest write")


@pytest.mark.parametrize("by_quota", [False, True], ids=["full", "quota"])
def test_replica_with_a_full_disk_answers_reads_until_there_is_room(
    disks: ProcessBed, by_quota: bool
) -> None:
    """With a quota used up, the file system still says that it has room."""
    full = leader_of(disks)
    assert write(disks, full).status == 200
    pid = disks[full].pid

    def says(code: str) -> bool:
        health = try_ask(disks.url(full), "/health")
        return health is not None and code.encode() in health.body

    with Load(urls(disks, others(disks, full))) as load:
        load.wait_acknowledged(50)
        disks.fill_disk(full, by_quota=by_quota)
        wait_until(lambda: says("disk_low") and says("disk_full"), "its report")
        load.wait_acknowledged(100)
        refused = write(disks, full)
        assert (refused.status, refused["code"]) == (503, "disk_low")
        assert TRIED.encode() in ask(disks.url(full), "/services/tried").body
        assert leader_of(disks) != full
    disks.mend_disk(full)
    wait_until(lambda: write(disks, full).status == 200, "a write")
    load.verify(disks.url(full))

    assert disks[full].pid == pid


def test_stepped_clock_evicts_no_instance(disks: ProcessBed) -> None:
    leader = leader_of(disks)
    kept = {register(disks.url(leader), "kept", "10.1.1.1", 80, ttl_seconds=60)}
    for seconds in (HOURS_S, -HOURS_S):
        disks.step_clock(leader, seconds=seconds)
        name = "ahead" if seconds > 0 else "behind"
        register(disks.url(leader), name, "10.1.1.2", 80, ttl_seconds=60)
        with Load(urls(disks, disks.node_ids)) as load:
            load.wait_acknowledged(200)
        assert load.failures == []
        for node_id in disks.node_ids:
            assert listed(disks.url(node_id), "kept") == kept
        (late,) = instances(disks.url(leader), name)
        at = datetime.fromisoformat(str(late["last_heartbeat"]))
        off_s = (at - datetime.now(UTC)).total_seconds()
        assert off_s == pytest.approx(seconds, abs=60.0)
