"""The workload of named checks: that of leases, and services that report their checks.

Half as many services live by leases, and those with a check have two named probes. The
reporters pass, warn, fail, fall silent, begin maintenance, and register again.
"""

import asyncio
from dataclasses import replace
from random import Random

from registry.model import (
    REPORTED_KIND,
    CheckFinding,
    CheckState,
    NamedCheck,
    ServiceId,
    ServiceName,
    Status,
)
from registry.state.catalog.commands import (
    AnyCommand,
    Deregister,
    Register,
    SetMaintenance,
)
from registry.state.catalog.outcomes import Code
from tests.programs.simulation.check_judge import REPORTER, CheckJudge
from tests.programs.simulation.clients import Caller
from tests.programs.simulation.lease_calm import replica_of
from tests.programs.simulation.lease_clients import SERVICES, LeaseWorkload
from tests.programs.simulation.services import RETRY_S, Traits, draw_traits
from tests.support.simulation.node import SimNode

REPORTERS = 6
TTLS_S = (2.0, 3.0, 4.0)
REMOVED_AFTER_S = (0.0, 2.0, 5.0)
MEAN_SPELL_S = 4.0
# None: it is silent.
MOODS = (*[CheckState.PASSING] * 3, CheckState.WARNING, CheckState.FAILING, None, None)
# A report may be held back for a second TTL (mass expiry), and then its time to be
# removed begins.
SETTLES_S = 2 * max(TTLS_S) + max(REMOVED_AFTER_S) + 5.0
POLL_S = 0.2
# The last one is also what the catalog shows before the first report.
NOTES = ("", "said so", "no report yet")


class Reporter:
    """One service with reported checks; ``moods`` is what it says of each."""

    def __init__(self, number: int, workload: CheckWorkload, random: Random) -> None:
        self.service_id = ServiceId(f"{REPORTER}{number}")
        self.checks = tuple(
            NamedCheck(
                REPORTED_KIND,
                id=f"check-{place}",
                ttl_seconds=random.choice(TTLS_S),
                remove_after_seconds=random.choice(REMOVED_AFTER_S),
                initial_state=random.choice((CheckState.FAILING, CheckState.PASSING)),
            )
            for place in range(random.choice((1, 1, 2)))
        )
        self.moods: dict[str, CheckState | None] = {
            check.id: CheckState.PASSING for check in self.checks
        }
        self._register = Register(
            service_id=self.service_id,
            name=ServiceName("reporters"),
            host="10.9.0.1",
            port=9000 + number,
            at_ms=0,
            ttl_seconds=0.0,
            checks=self.checks,
        )
        self._workload = workload
        self._random = random

    @property
    def is_well(self) -> bool:
        return not {None, CheckState.FAILING} & set(self.moods.values())

    async def live(self, calm: asyncio.Event) -> None:
        random, write = self._random, self._workload.write
        while not calm.is_set():
            draw = random.random()
            if draw < 0.15:
                await write(self._register)
            elif draw < 0.2:
                await write(Deregister(service_id=self.service_id, at_ms=0))
            elif draw < 0.35:
                await write(self._maintenance(is_on=random.random() < 0.5))
            else:
                self.moods[random.choice(self.checks).id] = random.choice(MOODS)
            pause_s = min(random.expovariate(1 / MEAN_SPELL_S), MEAN_SPELL_S)
            await asyncio.sleep(pause_s)
        while await write(self._maintenance(is_on=False)) is None:
            await asyncio.sleep(RETRY_S)

    def _maintenance(self, *, is_on: bool) -> SetMaintenance:
        return SetMaintenance(service_id=self.service_id, is_on=is_on, at_ms=0)

    async def report(self, check: NamedCheck) -> None:
        """Report for ever. A service that is well registers when it is not known."""
        while True:
            pause_s = check.ttl_seconds / 3 * self._random.uniform(0.8, 1.0)
            if (mood := self.moods[check.id]) is not None:
                finding = CheckFinding(check.id, mood, self._random.choice(NOTES))
                code = await self._workload.report(self.service_id, finding)
                if code is Code.UNKNOWN_SERVICE_ID and self.is_well:
                    await self._workload.write(self._register)
                if code is not Code.OK:
                    pause_s = RETRY_S
            await asyncio.sleep(pause_s)

    def wrong(self, node: SimNode) -> str:
        """Return what a replica shows that is not the truth; empty: nothing."""
        instance = replica_of(node).catalog.instance(self.service_id)
        is_listed = instance is not None and instance.status is Status.HEALTHY
        must_go = any(
            check.remove_after_seconds
            and self.moods[check.id] in (None, CheckState.FAILING)
            for check in self.checks
        )
        if is_listed == self.is_well and not (must_go and instance is not None):
            return ""
        return f"{node.node_id} shows {instance}, but it says {self.moods}"


class CheckWorkload(LeaseWorkload):
    def __init__(self, caller: Caller) -> None:
        super().__init__(
            caller, make_judge=CheckJudge, draw=_with_named_probes, count=SERVICES // 2
        )
        self._reporters = [
            Reporter(number, self, Random(self._random.getrandbits(64)))
            for number in range(REPORTERS)
        ]

    async def write(self, command: AnyCommand) -> Code | None:
        """Propose at any replica; None if there is no outcome."""
        return await self._write(self.caller.some_node(), command)

    async def report(self, service_id: ServiceId, finding: CheckFinding) -> Code | None:
        """Report a check at any replica; None if there is no outcome."""
        return await self._ask(
            self.caller.some_node(),
            lambda at, by_s: at.report(service_id, finding, deadline_s=by_s),
        )

    async def live(self, *, ends_s: float) -> None:
        for reporter in self._reporters:
            self._go_on(reporter.live(self._is_calm))
            for check in reporter.checks:
                self._go_on(reporter.report(check))
        await super().live(ends_s=ends_s)

    async def calm(self, nodes: list[SimNode]) -> None:
        self._is_calm.set()
        ends_s = self.caller.now_s() + MEAN_SPELL_S + SETTLES_S
        await asyncio.sleep(MEAN_SPELL_S)
        while self._wrongs(nodes) and self.caller.now_s() < ends_s:
            await asyncio.sleep(POLL_S)
        for wrong in self._wrongs(nodes):
            self.caller.judge.violated(wrong)
        await super().calm(nodes)

    def check_end(self, nodes: list[SimNode]) -> None:
        super().check_end(nodes)
        for service in self.services:
            instance = replica_of(nodes[0]).catalog.instance(service.service_id)
            if instance is None or instance.status is not Status.HEALTHY:
                continue
            if any(r.state is CheckState.FAILING for r in instance.results):
                self.caller.judge.violated(f"healthy with a failing probe: {instance}")

    def _wrongs(self, nodes: list[SimNode]) -> list[str]:
        found = (r.wrong(node) for r in self._reporters for node in nodes)
        return list(filter(None, found))


def _with_named_probes(number: int, random: Random) -> Traits:
    return replace(draw_traits(number, random), has_named_probes=True)
