"""The probes of strict checks, and the judge of their pace and their thresholds."""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from itertools import takewhile
from random import Random
from typing import TYPE_CHECKING

from registry.model import CheckState, NamedCheck
from registry.ports import ProbeResult, ProbeTarget
from registry.state.catalog.instances.named_checks import NOT_PROBED
from registry.state.catalog.views import Catalog
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.lease_judge import ROUNDING_S, Decision
from tests.support.simulation.network import SimNetwork

if TYPE_CHECKING:
    from tests.programs.simulation.instance_judge import InstanceJudge

BODY = "pool exhausted"
TAKES_S = (0.001, 0.02)
# To join a group, a check may begin earlier by this share of its interval.
EARLY_SHARE = 1 / 90


@dataclass(slots=True)
class Series:
    """The probes of one check by one leader."""

    term: int
    # When each began, and the generation and kind of its registration at that time.
    starts: list[tuple[float, object]] = field(default_factory=list)
    # When each ended, and whether it passed.
    results: list[tuple[float, bool]] = field(default_factory=list)
    # Whether the check passed in the catalog when the last one began; None: neither.
    stored: bool | None = None

    def is_overdue(self, check: NamedCheck) -> bool:
        """True if the last probe called for a change, which may have been lost."""
        seen = [passed for _, passed in self.results]
        if not seen or seen[-1] == self.stored:
            return False
        return _in_a_row(seen, seen[-1]) >= _threshold(check, seen[-1])


def _in_a_row(seen: list[bool], passed: bool) -> int:
    return len(list(takewhile(lambda each: each == passed, reversed(seen))))


def _threshold(check: NamedCheck, passed: bool) -> int:
    return check.successes if passed else check.failures


class ProbeJudge:
    """``passes`` is the truth, by the ids of the registration and of the check."""

    def __init__(self, judge: Judge, now_s: Callable[[], float]) -> None:
        self.passes: Mapping[str, Mapping[str, bool]] = {}
        self._judge = judge
        self.now_s = now_s
        self._series: dict[tuple[str, str, str], Series] = {}
        self._really_failed: set[tuple[str, str]] = set()
        # The replicas that could not reach each check.
        self._blind: dict[tuple[str, str], set[str]] = {}

    def begins(
        self, node_id: str, term: int, check: NamedCheck, life: object | None
    ) -> Series:
        """A leader probes. A revival or a split is a new ``life``, probed at once."""
        key, now_s = (node_id, check.path, check.id), self.now_s()
        series = self._series.get(key)
        if series is None or series.term != term:
            series = self._series[key] = Series(term)
        # Two, as the monitor follows the catalog a moment later.
        is_same = [former for _, former in series.starts[-2:]] == [life, life]
        if life and is_same and not series.is_overdue(check):
            self._judge.counts["intervals judged"] += 1
            gap_s = now_s - series.starts[-1][0]
            early_s = max(ROUNDING_S, check.interval_seconds * EARLY_SHARE)
            if gap_s < check.interval_seconds - early_s:
                self._judge.violated(
                    f"PROBED TOO SOON: {node_id} probes {check.path} {check.id} after "
                    f"{gap_s:.3f} s; its interval is {check.interval_seconds:g} s"
                )
        series.starts.append((now_s, life))
        return series

    def really_failed(self, check: NamedCheck) -> None:
        """A probe has reached the service, and failed."""
        self._really_failed.add((check.path, check.id))

    def not_reached(self, node_id: str, check: NamedCheck) -> None:
        """Two replicas that are blind one after the other can be a majority."""
        blind = self._blind.setdefault((check.path, check.id), set())
        blind.add(node_id)
        if len(blind) > 1:
            self.really_failed(check)

    def changes(
        self, check: NamedCheck, decision: Decision, *, to_passing: bool, is_alone: bool
    ) -> None:
        """A leader stores that a check passes or fails, which it did not before."""
        node_id = decision.node_id
        series = self._series.get((node_id, check.path, check.id), Series(0))
        seen = [passed for at_s, passed in series.results if at_s <= decision.at_s]
        if to_passing and seen and not seen[-1]:
            self._judge.counts["passed by second opinion"] += 1
            return
        self._judge.counts["thresholds judged"] += 1
        in_a_row, needed = _in_a_row(seen, to_passing), _threshold(check, to_passing)
        what = f"{check.path} {check.id} {'passing' if to_passing else 'failing'}"
        if in_a_row < needed:
            self._judge.violated(
                f"BEFORE ITS THRESHOLD: {node_id} calls {what} after {in_a_row} of "
                f"{needed} probes"
            )
        is_founded = (check.path, check.id) in self._really_failed
        if not (to_passing or is_founded or is_alone):
            self._judge.violated(f"{node_id} calls {what}, as it cannot reach it")


class CheckProber:
    """One replica's way to the checks. A path is ``/SERVICE_ID/SERIAL``."""

    def __init__(
        self,
        node_id: str,
        net: SimNetwork,
        random: Random,
        judge: InstanceJudge,
        leads_term: Callable[[], int | None],
        catalog: Catalog,
    ) -> None:
        self._node_id = node_id
        self._net = net
        self._random = random
        self._probes = judge.probes
        self._leads_term = leads_term
        self._catalog = catalog

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        check, term, series = target.check, self._leads_term(), None
        service_id = check.path.split("/")[1]
        if term is not None:
            own = self._catalog.registration(service_id)
            life = own.generation if own and own.is_separate else None
            series = self._probes.begins(self._node_id, term, check, life)
            series.stored = self._stored(service_id, check)
        result = await self._answer(service_id, check, target.timeout_s)
        if series is not None:
            series.results.append((self._probes.now_s(), result.passed))
        return result

    def _stored(self, service_id: str, check: NamedCheck) -> bool | None:
        for result in self._catalog.results.of(service_id):
            if result.check_id == check.id and result.output != NOT_PROBED:
                if result.state is CheckState.FAILING:
                    return False
                return None if self._catalog.lease(service_id).expired else True
        return None

    async def _answer(
        self, service_id: str, check: NamedCheck, timeout_s: float
    ) -> ProbeResult:
        await asyncio.sleep(self._random.uniform(*TAKES_S))
        if self._net.is_blind(self._node_id):
            self._probes.not_reached(self._node_id, check)
        else:
            if self._probes.passes[service_id][check.id]:
                return ProbeResult(passed=True, cause="200")
            self._probes.really_failed(check)
            if self._random.random() < 0.5:
                return ProbeResult(passed=False, cause="503", body=BODY)
        if self._random.random() < 0.7:
            return ProbeResult(passed=False, cause="refused", is_unreachable=True)
        await asyncio.sleep(timeout_s - 2 * TAKES_S[1])
        return ProbeResult(passed=False, cause="timed out")
