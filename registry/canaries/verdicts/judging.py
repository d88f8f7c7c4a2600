"""Tells whether a version does worse than the others of its service. Pure.

The verdict is asked for again and again while calls arrive, and an ordinary test would
then find a difference by chance sooner or later. So "worse" rests on an e-value, which
stays valid however often it is looked at (Ramdas, Grünwald, Vovk and Shafer,
"Game-theoretic statistics and safe anytime-valid inference", 2023):

1. Calls of the same few seconds form a stratum. If a version fails at most TOLERATED
   times as often as the others, each failure of a stratum falls on it with a chance of
   at most q, which follows from the numbers of calls. So a fault that hits all versions
   blames none, even while the shares change.
2. If it fails t times as often as that, the likelihood of a stratum is higher by
   t ** own failures / (1 + q * (t - 1)) ** all failures. The product over the strata,
   averaged over some t, is the e-value. With the mean of q in its place, the product is
   no larger (Jensen's inequality), so a few sums are all that must be kept.
3. For an equal version, the chance that an e-value ever reaches PROOF is at most
   1 / PROOF (Ville's inequality). One begins in each period, so that a long good past
   does not hide a new fault.

"Good" needs its own proof: a confidence interval must rule out a large difference.
Slow calls are judged like failures. Latencies are samples with weights, so they count
by their effective number (Kish).
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from heapq import nlargest
from itertools import accumulate
from math import hypot, log, log1p, sqrt
from typing import NamedTuple

from registry.catalog.commands import VersionCounts
from registry.traffic.latencies import BUCKET_FACTOR, add_latencies, percentile_ms
from registry.wire.traffic import VersionVerdict

# The e-value that proves a version worse, and the one that keeps it from being good.
PROOF, SUSPICION = 10_000.0, 50.0
TOLERATED = 1.2
FACTORS = (1.5, 2.0, 4.0, 10.0, 50.0, 1_000.0)
# The fewest calls, of the version and of the others, for "worse" and for "good".
MIN_CALLS_WORSE, MIN_CALLS_GOOD = 20, 100
# A smaller difference in the share of failed calls, or of slow ones, does not matter.
ERRORS_MARGIN, SLOW_MARGIN = 0.005, 0.05
# "Good" rules out so many more failures than the others have, plus half of theirs.
GOOD_MARGIN, MAX_GOOD_MARGIN = 0.04, 0.10
# The standard deviations of the confidence interval.
Z = 2.0
# A call is slow if it exceeds the others' 90th percentile by this factor and this time.
SLOW_FACTOR, SLOW_MS = 2.0, 25.0
# With this share of failed calls a version is never good.
FAILING_SHARE = 0.5
# The failed calls of an instance that is killed fall into so many calendar minutes.
CRASH_MINUTES = 2


class Evidence(NamedTuple):
    """The calls of one version beside those of the others. All fields are sums."""

    calls: float = 0.0
    bad: float = 0.0
    other_calls: float = 0.0
    other_bad: float = 0.0
    # How many of all bad calls would fall on a version that is just tolerated.
    expected: float = 0.0

    def plus(self, other: "Evidence") -> "Evidence":
        """Return the evidence of both."""
        return Evidence(*[a + b for a, b in zip(self, other, strict=True)])

    @property
    def share(self) -> float:
        """The share of the version's calls that are bad."""
        return self.bad / self.calls

    @property
    def other_share(self) -> float:
        """The same for the other versions together."""
        return self.other_bad / self.other_calls


NO_EVIDENCE = Evidence()


@dataclass(slots=True)
class Period:
    """The calls of a service within one minute and one step of a release."""

    minute: int
    step_ms: int
    # The versions that have just got their first calls, and may be slow for that.
    cold: frozenset[str]
    counts: dict[str, VersionCounts] = field(default_factory=dict)
    failures: dict[str, Evidence] = field(default_factory=dict)


class Judgement(NamedTuple):
    """A verdict, its reason in words, and the version's calls in all periods."""

    verdict: VersionVerdict
    reason: str
    counts: VersionCounts


def add_counts(total: VersionCounts, counts: VersionCounts) -> None:
    """Add calls to a sum."""
    total.calls += counts.calls
    total.errors += counts.errors
    total.squares += counts.squares
    add_latencies(total.latencies, counts.latencies)


def stratum(calls: float, bad: float, other_calls: float, other_bad: float) -> Evidence:
    """Return the evidence of calls that were made at the same time."""
    if not calls or not other_calls:
        return NO_EVIDENCE
    chance = TOLERATED * calls / (TOLERATED * calls + other_calls)
    return Evidence(calls, bad, other_calls, other_bad, chance * (bad + other_bad))


def judge(
    version: str,
    periods: Sequence[Period],
    *,
    step_ms: int | None,
    is_new: Callable[[], bool],
) -> Judgement:
    """Judge one version by its periods, oldest first.

    With ``step_ms``, only the calls of that step make it good. Only a new version is
    judged by its latency: those that have long run side by side may do different work.
    And only a new one is blamed for a short fault, such as the crash of an instance.
    """
    total = _sum(version, (p.counts[version] for p in periods if version in p.counts))
    failures = _since_each([p.failures.get(version, NO_EVIDENCE) for p in periods])
    proof = _longest(failures, PROOF, ERRORS_MARGIN)
    if proof and (_is_lasting(version, periods) or is_new()):
        return Judgement(VersionVerdict.WORSE, _of_failures(proof), total)
    slow, limit_ms = _slowness(version, periods)
    warm = _since_each([one for period, one in slow if version not in period.cold])
    if (proof := _longest(warm, PROOF, SLOW_MARGIN)) and is_new():
        return Judgement(VersionVerdict.WORSE, _of_slowness(proof, limit_ms), total)
    # Ignore the warm-up once there are enough calls after it.
    is_warm = warm[-1].calls >= MIN_CALLS_GOOD
    telling = warm if is_warm else [_together(one for _, one in slow)]
    doubt = "it may still fail more often than the others"
    is_suspect = _longest(failures, SUSPICION, ERRORS_MARGIN) is not None
    if (hint := _longest(telling, SUSPICION, SLOW_MARGIN)) and is_new():
        why = "that is no proof yet" if is_warm else "it may still be warming up"
        doubt, is_suspect = f"{_of_slowness(hint, limit_ms)}, but {why}", True
    of_step = _together(
        period.failures.get(version, NO_EVIDENCE)
        for period in periods
        if step_ms in (None, period.step_ms)
    )
    has_others = any(v != version for period in periods for v in period.counts)
    if total.calls and not has_others:
        return Judgement(VersionVerdict.ALONE, ALONE_REASON, total)
    verdict, reason = _without_proof(of_step, doubt, is_suspect=is_suspect)
    if verdict is VersionVerdict.GOOD:
        calls, errors = _latest(version, periods)
        if errors >= FAILING_SHARE * calls > 0:
            reason = f"{_pct(errors / calls)} of its last {calls:,} calls failed"
            return Judgement(VersionVerdict.FAILING, reason, total)
    has_earlier = of_step.calls < failures[-1].calls
    return Judgement(
        verdict, f"in this step, {reason}" if has_earlier else reason, total
    )


ALONE_REASON = "no other version gets calls, so there is nothing to compare with"


def _without_proof(
    found: Evidence, doubt: str, *, is_suspect: bool
) -> tuple[VersionVerdict, str]:
    if min(found.calls, found.other_calls) < MIN_CALLS_GOOD:
        whose = "it has" if found.calls < MIN_CALLS_GOOD else "the other versions have"
        count = found.calls if found.calls < MIN_CALLS_GOOD else found.other_calls
        reason = (
            f"{whose} {count:.0f} of the {MIN_CALLS_GOOD} calls that a verdict needs"
        )
        return VersionVerdict.TOO_FEW_CALLS, reason
    if found.share >= FAILING_SHARE:
        return VersionVerdict.FAILING, _of_failures(found)
    margin = min(MAX_GOOD_MARGIN, GOOD_MARGIN + found.other_share / 2)
    if is_suspect or _largest_difference(found) >= margin:
        return VersionVerdict.TOO_FEW_CALLS, f"after {found.calls:,.0f} calls {doubt}"
    return VersionVerdict.GOOD, _of_failures(found)


def _since_each(each: Sequence[Evidence]) -> list[Evidence]:
    """Return the evidence of no period, of the last one, of the last two, and so on."""
    return list(accumulate(reversed(each), Evidence.plus, initial=NO_EVIDENCE))


def _longest(
    sums: Sequence[Evidence], e_value: float, margin: float
) -> Evidence | None:
    return next((e for e in reversed(sums) if _reaches(e, e_value, margin)), None)


def _is_lasting(version: str, periods: Sequence[Period]) -> bool:
    """True if its failures prove a version worse even without its worst minutes."""
    minutes: dict[int, Evidence] = defaultdict(Evidence)
    for one in periods:
        found = one.failures.get(version, NO_EVIDENCE)
        minutes[one.minute] = minutes[one.minute].plus(found)
    worst = nlargest(
        CRASH_MINUTES, minutes, lambda m: minutes[m].bad - minutes[m].expected
    )
    rest = [found for minute, found in minutes.items() if minute not in worst]
    return _longest(_since_each(rest), PROOF, ERRORS_MARGIN) is not None


def _latest(version: str, periods: Sequence[Period]) -> tuple[int, int]:
    """Return its last calls and errors, also if no other version had calls then."""
    calls = errors = 0
    for period in reversed(periods):
        if calls < MIN_CALLS_WORSE and (own := period.counts.get(version)):
            calls, errors = calls + own.calls, errors + own.errors
    return calls, errors


def _reaches(found: Evidence, e_value: float, margin: float) -> bool:
    """True if the version is worse by the margin, and its e-value is so large."""
    if min(found.calls, found.other_calls) < MIN_CALLS_WORSE:
        return False
    if found.share - found.other_share < margin:
        return False
    bad = found.bad + found.other_bad
    chance = found.expected / bad
    # The largest term alone is a lower bound of the average, and cannot overflow.
    best = max(found.bad * log(t) - bad * log1p(chance * (t - 1)) for t in FACTORS)
    return best >= log(e_value * len(FACTORS))


def _largest_difference(found: Evidence) -> float:
    """The upper end of Newcombe's interval for a difference of two shares (1998)."""
    above = _wilson(found.share, found.calls, Z) - found.share
    below = found.other_share - _wilson(found.other_share, found.other_calls, -Z)
    return found.share - found.other_share + hypot(above, below)


def _wilson(share: float, calls: float, z: float) -> float:
    spread = sqrt(share * (1 - share) / calls + z * z / (4 * calls * calls))
    return (share + z * z / (2 * calls) + z * spread) / (1 + z * z / calls)


def _slowness(
    version: str, periods: Sequence[Period]
) -> tuple[list[tuple[Period, Evidence]], float]:
    """Return the evidence of each period, and from when a call was slow in the last.

    A period with enough calls has a limit of its own. Otherwise one minute in which all
    versions were slow would raise the limit for the whole release.
    """
    each = [
        (period, _sum("", (c for v, c in period.counts.items() if v != version)))
        for period in periods
    ]
    limit_ms = overall_ms = _slow_from_ms(_sum("", (others for _, others in each)))
    found = []
    for period, others in each:
        if (own := period.counts.get(version)) is not None:
            has_enough = _slow_calls(others, overall_ms)[0] >= MIN_CALLS_GOOD
            limit_ms = _slow_from_ms(others) if has_enough else overall_ms
            one = stratum(*_slow_calls(own, limit_ms), *_slow_calls(others, limit_ms))
            found.append((period, one))
    return found, limit_ms


def _slow_from_ms(others: VersionCounts) -> float:
    usual_ms = percentile_ms(others.latencies, 0.9) or 0.0
    return max(SLOW_FACTOR * usual_ms, usual_ms + SLOW_MS)


def _slow_calls(counts: VersionCounts, limit_ms: float) -> tuple[float, float]:
    """Return the effective numbers of timed calls, and of slow ones."""
    if not counts.squares:
        return 0.0, 0.0
    first, timed = log(limit_ms, BUCKET_FACTOR), sum(counts.latencies.values())
    slow = sum(calls for bucket, calls in counts.latencies.items() if bucket > first)
    return timed * timed / counts.squares, slow * timed / counts.squares


def _sum(version: str, each: Iterable[VersionCounts]) -> VersionCounts:
    total = VersionCounts(version)
    for counts in each:
        add_counts(total, counts)
    return total


def _together(each: Iterable[Evidence]) -> Evidence:
    return Evidence(*map(sum, zip(NO_EVIDENCE, *each, strict=True)))


def _of_failures(found: Evidence) -> str:
    own, others = _pct(found.share), _pct(found.other_share)
    return f"{own} of {found.calls:,.0f} calls failed; of the others' calls {others}"


def _of_slowness(found: Evidence, limit_ms: float) -> str:
    own, others = _pct(found.share), _pct(found.other_share)
    slow = f"{own} of its calls took longer than {limit_ms:,.0f} ms"
    return f"{slow}; of the others' calls {others}"


def _pct(share: float) -> str:
    return f"{100 * share:.1f}".removesuffix(".0") + " %"
