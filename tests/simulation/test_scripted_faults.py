"""Rare situations of a simulated cluster, which the judges and the nemesis must know.

Each script asserts that it has reached its situation, so it works with any seed.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from itertools import permutations
from random import Random
from unittest.mock import patch

import pytest
import structlog

from cluster.raft import library
from cluster.raft.compaction import Compaction
from cluster.raft.questions import ANSWER_WITHIN_S
from cluster.readers.reader import KEEP_ALIVE_S
from registry.http.access.entries import TOKEN_PREFIX
from registry.model import Check
from registry.state.catalog.commands import SCHEMA
from tests.programs.simulation.call_calm import CallCalm
from tests.programs.simulation.call_stage import CallStage
from tests.programs.simulation.lease_calm import assumes_slow_disks
from tests.programs.simulation.lease_clients import LeaseWorkload
from tests.programs.simulation.lease_stage import LeaseStage
from tests.programs.simulation.means import SURELY_SYNCED_S
from tests.programs.simulation.seeds import WORKLOADS, Seed, Stage, make_world
from tests.programs.simulation.services import Mood, Traits
from tests.programs.simulation.token_clients import TokenWorkload
from tests.programs.simulation.token_replica import TokenReplica
from tests.programs.simulation.verdict import converge
from tests.programs.simulation.world import World
from tests.programs.tokens.clients import Order
from tests.programs.tokens.judge import Result, Token
from tests.support.registrations import register_command
from tests.support.seeds import policy_seed, run_seed
from tests.support.simulation.node import SimNode

# In virtual time.
DEADLINE_S = 60.0


@pytest.fixture(autouse=True)
def restore_globals():
    logs = structlog.get_config()
    yield
    structlog.configure(**logs)
    library.install()


def play(script, stage: Stage, seed: int, *, readers: int = 0) -> None:
    """Found a cluster of three, and run the script with the leader as first node.

    The read replicas come last.
    """
    world = make_world(Seed(seed, "calm", nodes=3, readers=readers), stage)
    nodes, judge = [*world.nodes, *world.readers], world.judge

    async def story() -> None:
        for node in nodes:
            node.start()
        await converge(
            nodes, world.workload, judge, within_s=DEADLINE_S, schema=world.schema
        )
        leader = nodes[0].status().leader
        async with asyncio.timeout(DEADLINE_S):
            await script(world, *sorted(nodes, key=lambda n: n.node_id != leader))

    result = world.run(story())
    assert result.violation is None, "\n".join(result.timeline)


def with_duties(**parts) -> Stage:
    made = LeaseStage(**parts)
    return Stage(made.machine, made.workload, made.replica, SCHEMA)


async def reach(condition: Callable[[], object]) -> None:
    while not condition():
        await asyncio.sleep(0.05)


def partition(world: World, node: SimNode) -> None:
    for pair in permutations((one.node_id for one in world.nodes), 2):
        if node.node_id in pair:
            world.net.cut(*pair)


async def remove(world: World, leader: SimNode, node: SimNode) -> None:
    world.judge.leaving.add(node.node_id)
    ends_s = leader.now_s() + DEADLINE_S
    await leader.call(lambda own: own.remove_member(node.node_id, deadline_s=ends_s))


def listed_by(node: SimNode) -> set[str]:
    return {one.node_id for one in node.status().members}


def test_a_cluster_that_shrank_to_one_needs_no_second_opinion():
    check = Check(path="/", interval_seconds=1.0, timeout_seconds=0.5, failures=2)
    traits = Traits("web", "web-1", 80, ttl_s=0.0, beats=False, check=check)

    async def script(world, leader, *others):
        world.workload.services[0].change(Mood.UP)
        command = register_command("id", *traits.key, check=check)
        assert await world.workload.register(command)
        for node in others:
            await remove(world, leader, node)

        world.net.blind(leader.node_id)

        await reach(lambda: world.judge.counts["checked:unhealthy"])

    workload = partial(LeaseWorkload, draw=lambda *_: traits, count=1)
    play(script, with_duties(make_workload=workload), policy_seed())


def test_leases_end_on_time_again_after_a_spell_of_slow_commits():
    traits = Traits("web", "web-1", 80, ttl_s=2.0, beats=True, check=None)

    async def script(world, *nodes):
        await world.workload.live(ends_s=0.0)
        while not all(map(assumes_slow_disks, nodes)):
            for node in nodes:
                node.stall_disk(1.1)
            await asyncio.sleep(2.0)

        await world.workload.calm(list(nodes))

        assert world.workload.services[0].mood is Mood.DOWN

    workload = partial(LeaseWorkload, draw=lambda *_: traits, count=1)
    play(script, with_duties(make_workload=workload), run_seed())


def test_a_replica_lists_the_new_members_when_it_confirms_a_change():
    """`registry member list` comes next, and its peers go into the settings."""

    async def script(world, leader, asked, _):
        ends_s = asked.now_s() + DEADLINE_S
        asked.stall_disk(0.3)
        await asked.call(lambda own: own.add_member("d", deadline_s=ends_s))
        assert "d" in listed_by(asked)

        asked.stall_disk(0.3)
        await asked.call(lambda own: own.remove_member("d", deadline_s=ends_s))
        assert "d" not in listed_by(asked)

    play(script, WORKLOADS["lists"](), run_seed())


def test_a_replica_that_dies_while_it_loads_a_snapshot_learns_its_members():
    async def script(world, leader, _, away):
        away.kill()
        ends_s = leader.now_s() + DEADLINE_S
        await leader.call(lambda own: own.add_member("d", deadline_s=ends_s))
        added = leader.status()
        while leader.replica._running().journal.log[0][1] <= added.applied_index:
            await world.workload.probe(leader)
        received = []
        with patch.object(Compaction, "install", lambda _, one: received.append(one)):
            away.start()
            await reach(lambda: received)
            away.kill()

        away.start()

        await reach(lambda: (view := away.status()) and view.caught_up)
        await reach(lambda: "d" in listed_by(away))

    play(script, WORKLOADS["lists"](), run_seed())


def test_only_a_removed_member_is_excused_from_the_first_import():
    token = Token("imported", TOKEN_PREFIX + "x" * 43)

    async def script(world, leader, member, removed):
        tokens = world.workload
        partition(world, removed)
        await remove(world, leader, removed)

        assert await tokens.manage(leader.node_id, Order("import", token))

        assert await removed.call(lambda own: own.use(token, "read")) is Result.UNKNOWN
        assert await tokens.use(removed.node_id, token, "read") is None
        answer = await tokens.use(member.node_id, token, "read")
        assert answer.result is Result.ADMITTED

    stage = with_duties(make_workload=TokenWorkload, make_replica=TokenReplica)
    play(script, stage, run_seed())


def test_entries_for_groups_outlast_a_partition_and_the_death_of_all_replicas():
    async def script(world, leader, member, away):
        for group in ("shop", "pay"):
            await member.call(lambda own, group=group: own.admit_group(group))
        partition(world, away)
        await leader.call(lambda own: own.remove_group("pay"))
        for node in world.nodes:
            node.kill("all die")
        world.net.heal_all()
        for node in world.nodes:
            node.start()

        await converge(world.nodes, world.workload, world.judge, within_s=DEADLINE_S)
        for node in world.nodes:
            assert node.replica.entries_for("shop", "pay") == ["shop"]

    stage = with_duties(make_workload=TokenWorkload, make_replica=TokenReplica)
    play(script, stage, run_seed())


def test_a_read_replica_with_an_old_status_names_the_others_as_unanswered():
    """Otherwise a revocation would seem confirmed by a replica that nobody asked."""

    async def script(world, *nodes):
        *members, asking, other = nodes
        # Any member may become its last feeder, so it must have polled each of them
        # since the other read replica connected.
        await asyncio.sleep(2 * KEEP_ALIVE_S)
        for member in members:
            world.net.cut(member.node_id, asking.node_id)
        await reach(lambda: not any(m.condition for m in asking.status().members))

        ends_s = asking.now_s() + 0.5
        answers = await asking.call(lambda own: own.ask("any", b"", deadline_s=ends_s))

        assert [answers[one.node_id] for one in (*members, other)] == [None] * 4

    play(script, WORKLOADS["lists"](), run_seed(), readers=2)


@pytest.mark.parametrize("does_member_ask", [False, True])
def test_a_late_answer_from_before_a_restart_is_ignored(does_member_ask):
    """Between a member and a read replica. It could confirm the wrong revocation."""

    async def script(world, *nodes):
        asking, asked = (nodes[1], nodes[-1])[:: 1 if does_member_ask else -1]
        heard = []

        async def echo(body):
            heard.append(body)
            await reach(lambda: b"new" in heard)
            await asyncio.sleep(1 if body == b"new" else 0)
            return body

        def ask(body):
            ends_s = asking.now_s() + ANSWER_WITHIN_S
            return asking.call(lambda own: own.ask("echo", body, deadline_s=ends_s))

        asked.replica.answer("echo", echo)
        old = ask(b"old")
        await reach(lambda: heard)
        asking.kill()
        await asyncio.gather(old, return_exceptions=True)
        asking.start()
        await converge(list(nodes), world.workload, world.judge, within_s=8.0)

        assert (await ask(b"new"))[asked.node_id] == b"new"

    play(script, WORKLOADS["lists"](), run_seed(), readers=1)


def test_read_replicas_follow_members_that_move_faster_than_their_names():
    """As in a rolling update of pods, behind a DNS cache."""

    async def script(world, *nodes):
        for member in world.nodes[:2]:
            member.kill("its host is replaced")
            world.net.move(member.node_id, cached_s=2 * DEADLINE_S)
            member.start()

            await converge(list(nodes), world.workload, world.judge, within_s=10.0)

    play(script, WORKLOADS["lists"](), run_seed(), readers=1)


def test_no_second_disk_is_lost_before_the_first_replica_votes_again():
    async def script(world, _leader, _other, wiped):
        observe, is_stalled = wiped.after_turn, asyncio.Event()

        def stall_once_caught_up(node):
            observe(node)
            if node.replica.glance().caught_up and not is_stalled.is_set():
                # It must store that it is a member before it votes.
                node.stall_disk(SURELY_SYNCED_S + 2)
                is_stalled.set()

        wiped.after_turn = stall_once_caught_up
        world.nemesis._wipe(wiped, away_s=0.1)
        await is_stalled.wait()

        for wait_s in (0, SURELY_SYNCED_S + 1):
            await asyncio.sleep(wait_s)
            assert "joining" in wiped.status().degraded
            assert not world.nemesis.wipe()
        await reach(world.nemesis.wipe)

    play(script, WORKLOADS["lists"](), run_seed())


@pytest.mark.parametrize("size", [1, 3, 5])
def test_no_request_to_a_new_cluster_meets_an_old_schema(size):
    stage = with_duties()
    world, met = make_world(Seed(run_seed(), "calm", nodes=size), stage), []

    async def ready(replica):
        while not replica.status().caught_up:
            await asyncio.sleep(0.0005)
        met.append(replica.status().written_schema)

    async def barrier(replica):
        await replica.barrier(deadline_s=asyncio.get_running_loop().time() + DEADLINE_S)
        met.append(replica.status().written_schema)

    async def first_requests(node):
        node.start()
        while not node.serving:
            await asyncio.sleep(0.0005)
        await asyncio.gather(node.call(ready), node.call(barrier))

    async def story():
        async with asyncio.timeout(DEADLINE_S):
            await asyncio.gather(*map(first_requests, world.nodes))

    assert world.run(story()).violation is None
    assert met == [SCHEMA] * 2 * size


def test_late_first_policy_does_not_replace_the_policy_of_the_judge():
    async def script(world: World, leader: SimNode, *_: SimNode) -> None:
        workload = world.workload
        calm = CallCalm(workload, world.nodes, Random(0))
        beginning = asyncio.create_task(calm._begin())
        await asyncio.sleep(5)
        for name in workload.names:
            await workload.operators.set_first_policy(name)
        await beginning

        in_force = leader.replica.catalog.policies.in_force
        for name in workload.names:
            assert in_force(name).breaker == calm._policies[name].breaker

    made = CallStage()
    stage = Stage(made.machine, made.workload, made.replica, SCHEMA)
    play(script, stage, policy_seed())
