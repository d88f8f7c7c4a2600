"""Each verb for processes and disks does to real containers what its name says."""

import time
from functools import partial
from pathlib import Path

import pytest

from bench.launchers.deadlines import expect_within
from bench.launchers.http import metric, try_ask
from bench.launchers.waiting import wait_until
from tests.programs.chaos.bed import BedFailed
from tests.programs.chaos.beds import container_engine
from tests.programs.chaos.beds.container_ground import RUNS_AS
from tests.programs.chaos.beds.containers import ContainerBed, container_bed
from tests.support.bed_questions import leader_of, others, write
from tests.support.container_asking import (
    SERVICE,
    keep,
    leads_among,
)
from tests.support.processes.background import Background
from tests.support.processes.duties import listed, register, wait_listed
from tests.support.services.small import SmallServices

pytestmark = [
    pytest.mark.docker,
    pytest.mark.tools,
    pytest.mark.usefixtures("healed"),
]


def test_killed_replica_restarts_with_its_data(bed: ContainerBed) -> None:
    victim = leader_of(bed)
    rest = others(bed, victim)
    before = keep(bed, victim)

    bed.kill(victim)
    bed.kill(victim)

    assert try_ask(bed.url(victim), "/health") is None
    meanwhile = keep(bed, rest[0])
    bed.start(victim)
    bed.start(victim)
    bed.wait_ready()
    assert {before, meanwhile} <= listed(bed.url(victim), SERVICE)


@pytest.mark.realtime
def test_stopped_leader_hands_over_and_exits(bed: ContainerBed) -> None:
    victim = leader_of(bed)
    began_s = time.monotonic()

    bed.stop(victim)

    expect_within(10.0, time.monotonic() - began_s, "the stop")
    bed.nodes[victim].container.reload()
    assert bed.nodes[victim].container.attrs["State"]["ExitCode"] == 0
    assert b'"Stopped"' in bed.nodes[victim].logs


def test_paused_replica_answers_after_it_is_resumed(bed: ContainerBed) -> None:
    victim = leader_of(bed)
    rest = others(bed, victim)

    bed.pause(victim)
    bed.pause(victim)

    assert try_ask(bed.url(victim), "/health", timeout_s=0.5) is None
    wait_until(lambda: leads_among(bed, rest), "another leader")
    bed.resume(victim)
    bed.wait_ready()
    assert try_ask(bed.url(victim), "/health") is not None


def test_paused_replica_can_be_killed(bed: ContainerBed) -> None:
    bed.pause("b")
    bed.kill("b")

    assert bed.nodes["b"].has_ended


class Reads(Background):
    """Keeps a replica busy."""

    def __init__(self, url: str) -> None:
        super().__init__("reads")
        self._url = url

    def run(self) -> None:
        """See Background."""
        while not self.is_over:
            try_ask(self._url, "/services", timeout_s=5.0)


def processor_share(url: str, *, seconds: float) -> float:
    """Return what part of a processor a busy replica gets."""
    used = partial(metric, url, "process_cpu_seconds_total")
    with Reads(url), Reads(url):
        began_s, before_s = time.monotonic(), used()
        wait_until(lambda: time.monotonic() - began_s > seconds, "time")
        return (used() - before_s) / (time.monotonic() - began_s)


def test_starved_replica_gets_little_processor_time(bed: ContainerBed) -> None:
    victim = others(bed, leader_of(bed))[0]

    bed.starve(victim)

    assert processor_share(bed.url(victim), seconds=2.0) < 0.08
    bed.feed(victim)
    wait_until(lambda: processor_share(bed.url(victim), seconds=0.5) > 0.1, "a share")


def test_a_full_disk_takes_no_more_writes_until_it_is_mended(
    bed: ContainerBed,
) -> None:
    victim = leader_of(bed)
    rest = others(bed, victim)

    bed.fill_disk(victim)

    wait_until(lambda: leads_among(bed, rest), "another leader")
    wait_until(lambda: write(bed, victim).status == 503, "a refusal")
    assert write(bed, victim)["code"] == "disk_low"
    keep(bed, rest[0])
    bed.mend_disk(victim)
    wait_until(lambda: write(bed, victim).status == 200, "a write")


def test_wiped_replica_gets_its_data_from_the_others(bed: ContainerBed) -> None:
    victim = leader_of(bed)
    written = keep(bed, victim)
    with pytest.raises(BedFailed):
        bed.wipe(victim)
    bed.kill(victim)

    bed.wipe(victim)

    assert bed.nodes[victim].ground.run("ls", "-A", "/data", user=RUNS_AS) == ""
    bed.start(victim)
    bed.wait_ready()
    assert written in listed(bed.url(victim), SERVICE)


def test_replicas_reach_services_on_this_machine(bed: ContainerBed) -> None:
    urls = [bed.url(node_id) for node_id in bed.node_ids]
    with SmallServices(bed.service_host) as services:
        host, port = services[0].host, services[0].port
        check = {"kind": "http", "interval_seconds": 1, "failures": 1}
        checked = register(urls[0], "checked", host, port, check=check)
        wait_until(lambda: services[0].probes > 1, "probes")
        wait_listed(urls, "checked", {checked})

        services[0].status = 500

        wait_listed(urls, "checked", set())


def test_nothing_is_left_behind(tmp_path: Path) -> None:
    client = container_engine.connect()
    made: dict[str, list[str]] = {}

    def break_off() -> None:
        with container_bed(tmp_path) as bed:
            made[bed.run] = container_engine.names(client, bed.run)
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        break_off()

    ((run, names),) = made.items()
    assert len(names) == 3 * (2 + 1) + 2 + 1
    assert container_engine.names(client, run) == []
    assert {path.name for path in tmp_path.iterdir()} == {"a.log", "b.log", "c.log"}
    client.close()


def test_what_is_old_is_taken_away(bed: ContainerBed) -> None:
    client = container_engine.connect()
    made_s = time.time() - container_engine.LEFT_BEHIND_S - 60.0
    old = {"labels": container_engine.labels("old", made_s=made_s)}
    client.volumes.create("registry-old-volume", **old)
    client.networks.create("registry-old-network", **old)
    own = container_engine.names(client, bed.run)

    container_engine.reap(client)

    assert container_engine.names(client, "old") == []
    assert container_engine.names(client, bed.run) == own
    client.close()
