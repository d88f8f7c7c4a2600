"""Long reads of all protocols at once stay within the replica's one budget."""

import asyncio
from collections import Counter

from registry.limits.budgets.pacer import GRACE_S, TURN_S, Pacer
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.protocols.xds.frontend import XdsFrontend
from tests.support.api.harness import running

STEP_S = TURN_S / 20
PATHS = (
    "/sd/prometheus",
    "/v1/health/state/any",
    "/v1/agent/services",
    "/eureka/apps",
)


async def test_long_reads_of_different_protocols_share_one_budget() -> None:
    steps: Counter[int] = Counter()
    turn = 0

    def now_s() -> float:  # A job looks at the clock once for each step.
        steps[turn] += 1
        return steps.total() * STEP_S

    async with running(
        protocols=[ConsulFrontend, EurekaFrontend, XdsFrontend],
        parts=lambda _: {"pacer": Pacer(now_s)},
    ) as api:
        for port in range(1, 401):
            await api.cases.register(f"web-{port}", port)
        background = [asyncio.create_task(each.run()) for each in api.frontends]
        reads = asyncio.gather(
            api.request("POST", "/v3/discovery:clusters", body={"node": {"id": "a"}}),
            *map(api.get, PATHS),
        )
        while not reads.done():
            await asyncio.sleep(0)
            turn += 1
        for task in background:
            task.cancel()
        await asyncio.wait(background)

    assert {answer.status for answer in reads.result()} == {200}
    busy_s = [count * STEP_S for count in steps.values()]
    # Jobs that begin or end may lengthen a turn. Separate budgets would take 12 ms.
    assert TURN_S <= max(busy_s) <= 2 * TURN_S + len(PATHS) * 2 * GRACE_S
