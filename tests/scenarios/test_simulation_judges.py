"""The simulation's judges in situations that seeds reach only by chance."""

import asyncio
from dataclasses import replace
from random import Random
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from bench.fakes.catalog import AgreedMachine
from cluster.config import ClusterConfig
from cluster.describe import before_start
from cluster.status import ClusterView, MemberView, Role
from cluster.upgrade import NONE_YET
from registry.state.catalog.commands import Renew
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.lease_clients import CANARY, REQUEST_S, LeaseWorkload
from tests.programs.simulation.lease_judge import LeaseJudge
from tests.programs.simulation.operators import Operators
from tests.programs.simulation.timeline import Timeline
from tests.support.simulation.virtual import virtually


def _some(**fields: object) -> Any:
    return SimpleNamespace(**fields)


def _view(node_id: str, **fields: Any) -> ClusterView:
    empty = before_start(ClusterConfig(node_id, (node_id,)), stopping=False)
    return replace(empty, term=1, caught_up=True, **fields)


def _now_s() -> float:
    return asyncio.get_running_loop().time()


def _judge() -> Judge:
    return Judge(Timeline(_now_s, None), lambda: None)


class OneHostWrites(LeaseWorkload):
    """Writes at host a are committed at once; those at the others wait in vain."""

    def __init__(self) -> None:
        nodes = [_some(node_id=name, serving=True) for name in "abcde"]
        self.caller = _some(nodes=nodes)
        self.lease_judge = LeaseJudge(_judge(), _now_s)
        self._background = set()
        self._position = 0

    async def _canary(self, node: Any) -> bool:
        if node.node_id != "a":
            await asyncio.sleep(REQUEST_S)
            return False
        self._position += 1
        command = msgspec.msgpack.encode(Renew(service_ids=(CANARY,), at_ms=0))
        signed = self.lease_judge.sign("a", 1, command)
        machine = AgreedMachine()
        outcome = machine.apply(self._position, command)
        self.lease_judge.applied(machine, self._position, signed, outcome)
        return True


@virtually
async def test_hosts_outside_the_cluster_do_not_stop_the_time_of_leases() -> None:
    workload = OneHostWrites()
    workload._go_on(workload._sing())
    await asyncio.sleep(10.0)

    assert workload.lease_judge.able_s() == pytest.approx(10.0)


class UnderWrites(Operators):
    """Leader a always has an entry that it has not applied yet. Host b is outside."""

    def __init__(self) -> None:
        self.voters = ["a"]
        nodes = [
            _some(node_id="a", lives=1, is_reader=False, status=self._leaders_view),
            _some(
                node_id="b",
                lives=1,
                is_reader=False,
                status=lambda: None,
                start=lambda: None,
            ),
        ]
        conditions = _some(settle_s=10.0, images=False)
        super().__init__(conditions, nodes, _some(), Random(0), _judge())

    def _leaders_view(self) -> ClusterView:
        index = int(_now_s() * 100)
        members = tuple(MemberView(name, "", True, index, 0.0) for name in self.voters)
        return _view(
            "a",
            role=Role.LEADER,
            applied_index=index,
            last_index=index + 1,
            members=members,
        )

    async def _ask(self, _asked: Any, node: Any, *, add: bool) -> None:
        assert add
        self.voters.append(node.node_id)


@virtually
async def test_operators_add_a_host_though_the_log_never_rests() -> None:
    operators = UnderWrites()
    await operators.bring_all_in()

    assert operators._judge.violation is None
    assert operators.voters == ["a", "b"]


@virtually
async def test_ready_means_near_the_leader() -> None:
    judge = _judge()
    for index in (100, 200, 300):
        judge.on_status(1, _view("a", role=Role.LEADER, applied_index=index))
        await asyncio.sleep(0.75 * judge.near_s)

    judge.on_status(1, _view("b", applied_index=200))
    assert judge.violation is None
    judge.on_status(1, _view("c", applied_index=199))
    assert "c is ready at 199" in str(judge.violation)


@pytest.mark.parametrize(
    ("schema", "age_s", "is_right"),
    [
        (NONE_YET, 3.0, True),
        (NONE_YET, 0.0, False),
        (NONE_YET, 2.2, False),
        (NONE_YET + 1, 3.0, False),
    ],
)
@virtually
async def test_leader_is_lost_during_the_wait_for_the_first_schema(
    schema: int, age_s: float, is_right: bool
) -> None:
    judge = _judge()
    judge.on_status(1, _view("a", role=Role.LEADER, applied_index=12))
    await asyncio.sleep(0.5)
    judge.on_status(1, _view("a", role=Role.LEADER, applied_index=30))
    await asyncio.sleep(2.5)

    ready = _view("b", applied_index=12, written_schema=schema, contact_age_s=age_s)
    judge.on_status(1, ready)

    assert judge.violation is None if is_right else "ready at 12" in judge.violation


@virtually
async def test_read_replica_is_excused_only_as_long_as_its_feeder() -> None:
    """A paused leader wakes up, takes old acknowledgements for new, and then feeds."""
    judge = _judge()
    reader = _view("r", applied_index=171, is_reader=True, contact_age_s=0.0)
    judge.on_status(1, _view("b", role=Role.LEADER, applied_index=172))
    judge.on_status(1, replace(reader, feeder="a"))
    await asyncio.sleep(0.9 * judge.near_s)
    judge.on_status(1, _view("c", applied_index=171))

    await asyncio.sleep(0.9 * judge.near_s)
    judge.on_status(1, replace(reader, feeder="c"))
    assert judge.violation is None

    await asyncio.sleep(0.2 * judge.near_s)
    judge.on_status(1, replace(reader, feeder="c"))
    assert "OLD ANSWER: r" in str(judge.violation)
