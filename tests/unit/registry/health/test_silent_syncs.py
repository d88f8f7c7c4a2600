"""Copies that die together with their sync leave the lists, and no others do."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from cluster.status import Role
from registry.health import second_opinion
from registry.health.guarded_prober import GuardedProber
from registry.health.open_ports import TIMEOUT_S, OpenPorts
from registry.health.second_opinion import OpinionGiver
from registry.health.silent_syncs import HOLD_S, SilentSyncs
from registry.model import Check, Copy, Status
from registry.ports import ProbeResult
from registry.state.catalog.commands import (
    SCHEMA,
    Drain,
    Register,
    ReportSync,
    SyncReport,
)
from registry.state.catalog.records import POSITION_BITS
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import HOST, REFUSED, FakeProber, World

TIMED_OUT = ProbeResult(passed=False, cause="timed out after 2 s")


class Platform(World):
    """Three replicas, and syncs that report until they are silenced."""

    def __init__(self, others=("b", "c"), schema=SCHEMA):
        super().__init__(others=others, schema=schema)
        self.leader = "a"
        self.probers = {name: FakeProber() for name in self.members}
        self.reporting = {}
        self.are_leases_held = False
        self._reported_s = {}
        self._replicas = {}
        self._leadership = None

    @asynccontextmanager
    async def running(self):
        reports = asyncio.create_task(self._report_all())
        for name in self.members:
            self.start(name)
        self.lead("a")
        try:
            yield self
        finally:
            tasks = [reports, self._leadership]
            tasks += [task for _, _, task in self._replicas.values()]
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def start(self, name):
        """Start a replica, or start it again without its memory."""
        if name in self._replicas:
            self.stop(name)

        def view():
            role = Role.LEADER if name == self.leader else Role.FOLLOWER
            return replace(self.view(), node_id=name, role=role, leader=self.leader)

        context, prober = replace(self.context, view=view), self.probers[name]
        prober = GuardedProber(prober, context.clock)
        ports = OpenPorts(context, prober, 64)
        giver = OpinionGiver(context, prober, self.settings, ports)
        duty = SilentSyncs(
            context, ports, 256, since_s=self._since_s,
            are_leases_held=lambda: self.are_leases_held,
        )  # fmt: skip
        self._replicas[name] = (ports, duty, asyncio.gather(ports.run(), giver.run()))

    def stop(self, name):
        self._replicas[name][2].cancel()

    def lead(self, name):
        if self._leadership:
            self._leadership.cancel()
        self.leader, self.duty = name, self._replicas[name][1]
        self._leadership = asyncio.create_task(self.duty.run())

    def restart_all(self):
        """Every report seems to be new then."""
        self._reported_s = dict.fromkeys(self._reported_s, self.clock.now_s())
        for name in self.members:
            self.start(name)
        self.lead("a")

    def _since_s(self, position):
        return self.clock.now_s() - self._reported_s[position >> POSITION_BITS]

    async def report(self, sync, **fields):
        record = self.machine.catalog.syncs.records.get(sync)
        fields = {"kind": "docker", "holder": "1", "ttl_seconds": 3600.0} | fields
        expected = record.position if record else 0
        report = SyncReport(**fields)
        applied = await self.propose(
            ReportSync(name=sync, report=report, expected=expected, at_ms=0)
        )
        self._reported_s[applied.index] = self.clock.now_s()
        return applied.outcome.generation

    async def _report_all(self):
        while True:
            await asyncio.sleep(5.0)
            for sync, fields in list(self.reporting.items()):
                await self.report(sync, **fields)

    async def copies(self, sync, *ports, machine=(HOST,), **more):
        self.reporting[sync] = {}
        term = await self.report(sync)
        for port in ports:
            command = Register(
                "web", HOST, port, service_id=f"id-{port}", at_ms=0, ttl_seconds=0.0,
                is_separate=True, machine=machine, copy=Copy(sync, "c", "1", ""),
                fence=(term, 1), **more,
            )  # fmt: skip
            await self.propose(command)
        await asyncio.sleep(12.0)

    def close(self, *ports, at=None, result=TIMED_OUT):
        for name in at or self.members:
            for port in ports:
                self.probers[name].answers[port] = result
                self.probers[name].delays_s[port] = TIMEOUT_S * (result is TIMED_OUT)

    def open(self, *ports, at=None):
        for name in at or self.members:
            for port in ports:
                del self.probers[name].answers[port], self.probers[name].delays_s[port]

    def lose_power(self, sync, *ports):
        del self.reporting[sync]
        self.close(*ports)

    def listed(self):
        service = self.machine.catalog.instances.service("web")
        return {k[2] for k, i in service.shown.items() if i.status is Status.HEALTHY}


@pytest.mark.parametrize("others", [(), ("b", "c")])
@virtually
async def test_the_copies_of_a_machine_without_power_leave_within_a_minute(others):
    async with Platform(others).running() as p:
        await p.copies("one", *range(1, 101))
        await p.copies("two", 200)
        p.lose_power("one", *range(1, 101))

        await asyncio.sleep(15.0)
        assert len(p.listed()) == 101
        await asyncio.sleep(30.0)

        assert p.listed() == {200}
        cause = "port_closed: timed out after 2 s, and the sync one is silent"
        assert p.shown(1) == (Status.UNHEALTHY, cause)


@virtually
async def test_they_also_leave_if_the_leader_was_on_that_machine():
    async with Platform().running() as p:
        await p.copies("one", 80)
        p.lose_power("one", 80)
        p.stop("a")
        p.lead("b")

        await asyncio.sleep(55.0)

        assert p.listed() == set()


@virtually
async def test_a_port_is_probed_once_while_its_sync_reports():
    async with Platform().running() as p:
        await p.copies("one", 80)
        p.close(80)

        await asyncio.sleep(600.0)

        assert p.listed() == {80}
        assert [len(prober.asked) for prober in p.probers.values()] == [1, 1, 1]


@virtually
async def test_silence_alone_unlists_nothing():
    async with Platform().running() as p:
        p.close(81)  # It speaks UDP, or no replica may connect there.
        await p.copies("one", 80, 81)
        await p.copies("one", 82, machine=())
        await p.copies("one", 83, check=Check(kind="tcp"))
        p.lose_power("one", 82, 83)

        await asyncio.sleep(600.0)

        assert p.listed() == {80, 81, 82, 83}
        assert {port for _, port in p.probers["a"].asked} == {80, 81}


@virtually
async def test_a_port_that_opens_late_is_learned():
    async with Platform().running() as p:
        p.close(80)
        await p.copies("one", 80)
        p.open(80)
        await asyncio.sleep(30.0)
        p.lose_power("one", 80)

        await asyncio.sleep(55.0)

        assert p.listed() == set()


@virtually
async def test_a_copy_stays_if_only_the_leader_cannot_reach_it():
    async with Platform().running() as p:
        await p.copies("one", 80)
        del p.reporting["one"]
        p.close(80, at="a")

        await asyncio.sleep(300.0)

        assert p.listed() == {80}


@virtually
async def test_a_replica_that_never_reached_a_port_has_no_vote():
    async with Platform().running() as p:
        p.close(80, at="b")
        await p.copies("one", 80)
        del p.reporting["one"]
        p.close(80, at="a")

        await asyncio.sleep(300.0)

        assert p.listed() == {80}


@virtually
async def test_the_others_decide_if_the_leader_never_reached_a_port():
    async with Platform().running() as p:
        p.close(80, at="a")
        await p.copies("one", 80)
        p.lose_power("one", 80)

        await asyncio.sleep(55.0)
        assert p.listed() == set()
        p.open(80, at="bc")
        await asyncio.sleep(40.0)

        assert p.listed() == {80}


@virtually
async def test_one_failed_probe_of_the_others_unlists_nothing():
    async with Platform().running() as p:
        p.close(80, at="a")
        await p.copies("one", 80)
        del p.reporting["one"]
        p.close(80, at="bc", result=REFUSED)
        for _ in range(600):
            if len(p.probers["b"].asked) < 2:
                await asyncio.sleep(0.1)

        p.open(80, at="bc")
        await asyncio.sleep(5.0)

        assert p.listed() == {80}


@pytest.fixture
def few_questions(monkeypatch):
    monkeypatch.setattr(second_opinion, "LEAST_OPEN", 4)
    monkeypatch.setattr(second_opinion, "MAX_ITEMS", 4)


@pytest.mark.usefixtures("few_questions")
@virtually
async def test_each_port_that_the_leader_may_not_probe_gets_its_turn():
    async with Platform().running() as p:
        ports = range(1, 21)
        p.close(*ports, at="a", result=REFUSED)
        await p.copies("one", *ports)
        del p.reporting["one"]
        p.close(*ports, at="bc")

        await asyncio.sleep(55.0)

        assert p.listed() == set()


@pytest.mark.usefixtures("few_questions")
@virtually
async def test_hanging_ports_and_hanging_checks_do_not_block_each_others_verdicts():
    async with Platform().running() as p:
        ports, checked = range(1, 31), range(31, 61)
        check = Check(kind="tcp", interval_seconds=10.0, timeout_seconds=5.0)
        await p.copies("one", *ports)
        await p.copies("one", *checked, check=check)
        p.lose_power("one", *ports, *checked)
        p.prober.answers = p.probers["a"].answers
        for name in "bc":
            p.probers[name].delays_s |= dict.fromkeys(checked, 5.0)
        monitor = asyncio.create_task(p.monitor.run())

        await asyncio.sleep(90.0)
        monitor.cancel()

        assert p.listed() == set()


@virtually
async def test_a_sync_that_cannot_read_its_source_counts_as_silent():
    async with Platform().running() as p:
        await p.copies("one", 80, 81)
        p.reporting["one"] = {"source_error": "no engine", "source_age_s": 30.0}
        p.close(80, result=REFUSED)

        await asyncio.sleep(30.0)
        assert p.listed() == {81}
        # Its process starts again.
        p.reporting["one"] = {"source_error": "no engine"}
        await asyncio.sleep(30.0)

        assert p.listed() == {81}


@virtually
async def test_copies_of_a_single_run_are_not_probed_again():
    async with Platform().running() as p:
        await p.copies("one", 80)
        await p.report("one", ttl_seconds=0.0, is_stopping=True)
        p.lose_power("one", 80)

        await asyncio.sleep(300.0)

        assert p.listed() == {80}


@virtually
async def test_a_copy_returns_when_its_port_answers_or_its_sync_is_back():
    async with Platform().running() as p:
        await p.copies("one", 80, 81)
        p.lose_power("one", 80, 81)
        await asyncio.sleep(60.0)

        p.open(80)
        await asyncio.sleep(12.0)
        assert p.listed() == {80}
        await p.report("one")
        await asyncio.sleep(3.0)
        assert p.listed() == {80}, "the sync gets the time to end dead copies"
        p.reporting["one"] = {}
        await asyncio.sleep(12.0)

        assert p.listed() == {80, 81}


@pytest.mark.parametrize("others", [(), ("b", "c")])
@virtually
async def test_a_restart_of_all_replicas_lists_no_dead_copy_again(others):
    async with Platform(others).running() as p:
        await p.copies("one", 80)
        p.lose_power("one", 80)
        await asyncio.sleep(60.0)
        p.restart_all()

        for _ in range(120):
            await asyncio.sleep(1.0)
            assert p.listed() == set()
        p.reporting["one"] = {}
        await asyncio.sleep(15.0)

        assert p.listed() == {80}


async def three_machines(p):
    for number, sync in enumerate(("one", "two", "three")):
        await p.copies(sync, *range(10 * number + 1, 10 * number + 4))
    return p.listed()


@virtually
async def test_a_broken_network_unlists_nothing_for_five_minutes():
    async with Platform().running() as p:
        everything = await three_machines(p)
        p.close(*everything, result=REFUSED)
        for sync in list(p.reporting):
            del p.reporting[sync]
            await asyncio.sleep(2.0)

        await asyncio.sleep(HOLD_S)
        assert (p.listed(), p.duty.held) == (everything, 9)
        await asyncio.sleep(60.0)

        assert (p.listed(), p.duty.held) == (set(), None)


@virtually
async def test_the_hold_ends_when_most_are_back():
    async with Platform().running() as p:
        p.close(*await three_machines(p))
        p.reporting.clear()
        await asyncio.sleep(60.0)

        p.reporting["one"] = {}
        p.open(11, 12, 13)
        await asyncio.sleep(40.0)

        assert (p.listed(), p.duty.held) == ({1, 2, 3, 11, 12, 13}, None)


@virtually
async def test_a_hold_on_leases_holds_copies_back_too():
    async with Platform().running() as p:
        await three_machines(p)
        p.are_leases_held = True
        p.lose_power("one", 1)
        await asyncio.sleep(100.0)
        assert 1 in p.listed()

        p.are_leases_held = False
        await asyncio.sleep(25.0)

        assert 1 not in p.listed()


@virtually
async def test_drained_machines_that_are_switched_off_cause_no_hold():
    async with Platform().running() as p:
        ports = sorted(await three_machines(p))
        keys = tuple(("web", HOST, port) for port in ports[:6])
        await p.propose(Drain(keys=keys, reason="", at_ms=0))
        p.lose_power("one", *ports[:3])
        p.lose_power("two", *ports[3:6])

        await asyncio.sleep(60.0)

        assert p.duty.held is None


@virtually
async def test_nothing_is_unlisted_before_the_upgrade_is_finalized():
    async with Platform(schema=11).running() as p:
        await p.copies("one", 80)
        p.lose_power("one", 80)

        await asyncio.sleep(100.0)

        assert p.listed() == {80}
