"""What is checked once all is healed: one cluster again, all alike, a valid history."""

import asyncio
from collections.abc import Hashable

from cluster.status import ClusterView, Role
from tests.programs.simulation.clients import Workload
from tests.programs.simulation.judge import Judge, place, shown
from tests.programs.simulation.versions import FIRST
from tests.programs.simulation.watched_machine import WatchedMachine
from tests.support.oracles.history import History
from tests.support.oracles.wgl import Step, check
from tests.support.simulation.node import SimNode

POLL_S = 0.05


async def converge(
    nodes: list[SimNode],
    workload: Workload,
    judge: Judge,
    *,
    within_s: float,
    schema: int = FIRST,
    at_rest: bool = True,
    may_sync: bool = False,
) -> None:
    """Wait until all replicas agree and each takes a write, or call it a violation.

    Each is connected with every other one by then, also followers, of which one may
    lead next. Each member lists all read replicas, and a follower feeds these.

    They also agree on ``schema`` at least, as soon as all replicas understand it. If
    they are not ``at_rest``, writes go on and each may be at another one of them.
    With ``may_sync``, entries may be under way even so: throttled disks are never idle.
    """
    try:
        async with asyncio.timeout(within_s):
            for node in nodes:
                while not await workload.probe(node):
                    await asyncio.sleep(POLL_S)
            while not (
                _agree([n.status() for n in nodes], at_rest=at_rest, may_sync=may_sync)
                and _know(nodes, schema)
            ):
                await asyncio.sleep(POLL_S)
    except TimeoutError:
        for node in nodes:
            judge.say(f"{node.node_id}: {describe(node.status())}")
        judge.violated(f"the cluster is not one again within {within_s:.0f} s")


def check_end(nodes: list[SimNode], workload: Workload, judge: Judge) -> None:
    """Compare all replicas, and everything that clients were told."""
    machines = [m for m in (n.machine for n in nodes) if isinstance(m, WatchedMachine)]
    contents = [machine.inner.content() for machine in machines]
    if any(content != contents[0] for content in contents):
        judge.violated("the final states differ")
    for command in judge.refused:
        position = judge.position_of(command)
        if position is not None:
            judge.violated(
                f"refused, but in the log at {place(position)}: {shown(command)}"
            )
    workload.check_end(nodes)


def check_history(
    history: History, step: Step, judge: Judge, *, initial: Hashable
) -> None:
    """Demand that each key's history is linearizable."""
    for finding in check(history, step, initial=initial):
        if finding.gave_up:
            judge.counts["unchecked keys"] += 1
        else:
            judge.violated(f"not linearizable: {finding.key}: {finding.stuck}")


def describe(status: ClusterView | None) -> str:
    """Render one replica's view for the timeline."""
    if status is None:
        return "does not serve"
    return (
        f"{status.role} of term {status.term}, leader {status.leader}, applied "
        f"{status.applied_index}, committed {status.commit_index}, log to "
        f"{status.last_index}, caught up: {status.caught_up} {status.waiting_for} "
        f"{' '.join(status.degraded)}" + f" feeder: {status.feeder}" * status.is_reader
    )


def _know(nodes: list[SimNode], schema: int) -> bool:
    replicas = [node.replica for node in nodes]
    return all(r is not None and r.schema >= schema for r in replicas)


def _is_fed(reader: ClusterView, views: list[ClusterView]) -> bool:
    return reader.feeder not in ("", reader.leader) and all(
        any(one.node_id == reader.node_id for one in view.readers) for view in views
    )


def _agree(
    views: list[ClusterView | None], *, at_rest: bool, may_sync: bool = False
) -> bool:
    known = [view for view in views if view is not None and view.caught_up]
    return (
        len(known) == len(views)
        and [view.role for view in known].count(Role.LEADER) == 1
        and len({(view.term, view.leader) for view in known}) == 1
        and len({view.epoch for view in known if not view.is_reader}) == 1
        and all(member.connected for view in known for member in view.members)
        and all(_is_fed(view, known) for view in known if view.is_reader)
        and not (at_rest and len({view.applied_index for view in known}) > 1)
        and (
            may_sync
            or not at_rest
            or all(v.applied_index == v.last_index for v in known)
        )
    )
