"""Keeps failures of the registry itself from counting against an instance.

- A probe that does not end is cancelled, and counts as a failure of the instance.
- A probe that raises an unexpected exception is logged, and is inconclusive.
- A failed probe is inconclusive if this process was stalled past the timeout: the
  response may have arrived while the process could not read it.

Each process that probes wraps its prober in a ``GuardedProber``.
"""

import asyncio
from collections.abc import Coroutine

import structlog
from msgspec.structs import replace

from registry.health.deadlines import Deadline, Deadlines
from registry.ports import Clock, Prober, ProbeResult, ProbeTarget
from registry.state.catalog.limits import MAX_CAUSE_LENGTH

# A probe that exceeds its own timeout by this much is cancelled.
GRACE_S = 1.0
# A failed probe that returns more than this long after its timeout shows that this
# process was stalled. The failure then does not count against the instance.
STOOD_STILL_S = 0.1
LOGGED_EACH_S = 10.0

TIMED_OUT = ProbeResult(passed=False, cause="timed out")
DEFECT = ProbeResult(
    passed=False, cause="a defect of the registry", is_inconclusive=True
)
STOOD_STILL = "the registry stood still"

log = structlog.get_logger()


class GuardedProber:
    """A ``Prober`` that never raises."""

    def __init__(self, prober: Prober, clock: Clock) -> None:
        self._prober = prober
        self._clock = clock
        self._deadlines = Deadlines()
        self._logged_s = -LOGGED_EACH_S

    def probe(self, target: ProbeTarget) -> Coroutine[None, None, ProbeResult]:
        """Probe a target once. Probe its ``alternative``, if any, concurrently."""
        if target.alternative is not None:
            return self._probe_either(target, target.alternative)
        return self._probe_one(target)

    async def _probe_either(self, own: ProbeTarget, other: ProbeTarget) -> ProbeResult:
        """Probe both targets, and return the better result.

        If both fail, the result names both causes, beginning with that of ``other``.
        """
        there, here = await asyncio.gather(*map(self._probe_one, (other, own)))
        best = max(there, here, key=lambda one: (one.passed, one.is_inconclusive))
        if best.passed or best.is_inconclusive:
            return best
        cause = f"{there.cause} at port {other.port}, {here.cause} at port {own.port}"
        return replace(best, cause=cause[: MAX_CAUSE_LENGTH // 2])

    async def _probe_one(self, target: ProbeTarget) -> ProbeResult:
        """Probe once, for at most the target's timeout plus ``GRACE_S``."""
        ends_s = self._clock.now_s() + target.timeout_s
        try:
            with Deadline(self._deadlines, target.timeout_s + GRACE_S):
                result = await self._prober.probe(target)
        except TimeoutError:
            ends_s += GRACE_S
            result = TIMED_OUT
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                raise
            # The CancelledError came from inside the probe; this task was not
            # cancelled.
            return self._defect(target)
        except Exception:
            return self._defect(target)
        if not result.passed and self._clock.now_s() > ends_s + STOOD_STILL_S:
            return replace(
                result, cause=STOOD_STILL, is_inconclusive=True, stood_still=True
            )
        return result

    def _defect(self, target: ProbeTarget) -> ProbeResult:
        now_s = self._clock.now_s()
        if now_s - self._logged_s >= LOGGED_EACH_S:
            self._logged_s = now_s
            log.exception("Health check raised an exception", kind=target.kind)
        return DEFECT
